import { onTestFinished } from 'vitest'
import type { ActorClasses, HostActorsOptions } from '../../src/actors/host/host-options.ts'
import { createLogger } from '../../src/base/logger.ts'
import { yieldToEventLoop } from '../../src/base/timers.ts'
import { startCluster, type TestClusterOptions } from '../../src/testing/cluster.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

/** Starts one host whose warnings about actors are collected, and whose time passes only on request. */
export async function startObservedHost(
  classes: ActorClasses,
  options: HostActorsOptions = {},
  more: TestClusterOptions = {},
) {
  const logged: string[] = []
  const clock = more.clock instanceof FakeClock ? more.clock : new FakeClock()
  const logger = createLogger(
    (level, data, message) => level !== 'debug' && ('actor' in data || 'cutShort' in data) && logged.push(message),
  )

  async function pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 50) {
      await yieldToEventLoop()
      clock.advance(50)
    }
  }

  /** Lets time pass until the promise settles. */
  async function passUntil<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    promise.finally(() => (isSettled = true)).catch(() => {})
    while (!isSettled) await pass(50)
    return promise
  }

  const cluster = await startCluster(1, { clock, logger, ...more })
  onTestFinished(() => passUntil(cluster.close()))
  const [node] = cluster.nodes
  await passUntil(node.hostActors(classes, options))
  return { cluster, node, logged, pass, passUntil }
}

export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const collected: T[] = []
  for await (const item of items) collected.push(item)
  return collected
}
