import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { basename, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { TsunagiNode } from '../../../../src/index.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { StoreOptions } from '../../../../src/store/store-options.ts'
import { Cluster } from '../../../support/cluster.ts'

export const WAIT = { timeout: 30_000 }

/** Connected nodes, each with a store that it has started to open. */
export interface Workers extends AsyncDisposable {
  readonly cluster: Cluster
  readonly stores: [Store, ...Store[]]
}

/** Starts the nodes `a`, `b` and so on, one for each directory. */
export async function startWorkers(directories: readonly string[], options: StoreOptions = {}): Promise<Workers> {
  const cluster = await Cluster.create()
  const nodes: TsunagiNode[] = []
  for (const [i] of directories.entries()) {
    const node = await cluster.start(String.fromCharCode(97 + i))
    for (const peer of nodes) await node.connect(peer.name)
    nodes.push(node)
  }
  const stores = nodes.map((node, i) => node.store({ directory: directories[i] as string, ...options }))
  return { cluster, stores: stores as Workers['stores'], [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

export async function valuesOf(store: Store): Promise<Record<string, unknown>> {
  await store.ready(WAIT)
  return Object.fromEntries([...store.entries()].map(([key, { value }]) => [key, value]))
}

const isLock = (path: string): boolean => basename(path).startsWith('lock')

/** Copies a directory as it would be after all of its processes were killed, and their locks had expired. */
export function copyAsKilled(from: string, to: string): void {
  cpSync(from, to, { recursive: true, filter: (path) => !isLock(path) })
}

/** The contents of every file but the locks. */
export function filesOf(directory: string): Record<string, string> {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true }).filter((file) => file.isFile())
  const paths = files.map(({ name, parentPath }) => join(parentPath, name)).filter((path) => !isLock(path))
  return Object.fromEntries(paths.sort().map((path) => [relative(directory, path), readFileSync(path, 'latin1')]))
}

/** Restores a scenario of `test/released/record-directories.ts`, and returns the values that it must contain. */
export function restoreScenario(name: string, to: string): Record<string, Record<string, unknown>> {
  const from = fileURLToPath(new URL(`../../../released/fixtures/1.1.0/clusters/${name}`, import.meta.url))
  cpSync(from, to, { recursive: true })
  return JSON.parse(readFileSync(join(from, 'expected.json'), 'utf8'))
}
