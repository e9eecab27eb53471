import { onTestFinished } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import type { StandardIssue, StandardSchemaV1 } from '../../src/erlang/kernel/rpc/schema.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { startCluster, type TestCluster, type TestClusterOptions } from '../../src/testing/cluster.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

/** Starts an in-memory cluster that closes with the test. */
export async function clusterOf<const Count extends number>(
  count: Count,
  options: TestClusterOptions = {},
): Promise<TestCluster<Count>> {
  const cluster = await startCluster(count, { logger: silentLogger, ...options })
  onTestFinished(() => cluster.close())
  return cluster
}

/** Starts a single node whose time passes only when the test says so. It closes with the test. */
export async function nodeOnFakeClock(
  options: TestClusterOptions = {},
): Promise<{ clock: FakeClock; node: TsunagiNode }> {
  const clock = new FakeClock()
  const [node] = (await clusterOf(1, { clock, ...options })).nodes
  return { clock, node }
}

/** Resolves when a node knows the modules that its peers have exposed so far. */
export async function knowsProviders(node: TsunagiNode): Promise<void> {
  await node.pg('tsunagi').ready()
  await roundTrip(node)
}

/** Resolves when every peer has handled what a node has sent, and the node has handled their immediate replies. */
export async function roundTrip(node: TsunagiNode): Promise<void> {
  await Promise.all(node.nodes().map((peer) => node.ping(peer)))
}

/** A schema that returns what `parse` returns, and reports an issue if that is undefined. */
export function schema<Output>(
  parse: (value: unknown) => Output | undefined,
  issue: StandardIssue = { message: 'invalid' },
): StandardSchemaV1<unknown, Output> {
  const validate = (given: unknown) => {
    const value = parse(given)
    return value === undefined ? { issues: [issue] } : { value }
  }
  return { '~standard': { version: 1, vendor: 'test', validate } }
}

export async function toArray<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const items: T[] = []
  for await (const item of stream) items.push(item)
  return items
}
