import { fileURLToPath } from 'node:url'
import type { StartOptions } from '../../src/start/start-options.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'

const fixture = fileURLToPath(new URL('fixtures/static-node.mjs', import.meta.url))

/** Only meant to catch hangs, and generous because the machine may have just one free core. */
const TIMEOUT_MS = 90_000

/** Where one of the nodes runs. */
export interface Place {
  readonly name: string
  /** The command prefix. */
  readonly within?: readonly string[]
}

/** Nodes in separate processes, each configured with the names of all nodes. */
export class StaticNodes implements AsyncDisposable {
  readonly processes: readonly OsProcess[]

  private constructor(processes: readonly OsProcess[]) {
    this.processes = processes
  }

  static async start(places: readonly Place[], options: StartOptions): Promise<StaticNodes> {
    const names = JSON.stringify(places.map(({ name }) => name))
    const launch = ({ name, within = [] }: Place): OsProcess =>
      startNodeProcess([fixture, JSON.stringify({ name, ...options }), names], { within })
    const nodes = new StaticNodes(places.map(launch))
    try {
      await Promise.all(nodes.processes.map((node) => node.waitForOutput(/^started$/, { timeout: TIMEOUT_MS })))
      return nodes
    } catch (error) {
      await nodes[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Resolves when each node's latest output reports `count` connected peers. */
  async see(count: number, of: readonly OsProcess[] = this.processes): Promise<void> {
    const looks = of.map((node) => {
      const last = () => (node.output.at(-1) === `connected ${count}` ? true : undefined)
      return node.waitUntil(last, `to be connected to ${count}`, TIMEOUT_MS)
    })
    await Promise.all(looks)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.processes.map((node) => node[Symbol.asyncDispose]()))
  }
}

/** The reasons why a node's links have gone down so far. */
export function disconnectReasons({ output }: OsProcess): string[] {
  return output.flatMap((line) => /^down \S+ (\S+)$/.exec(line)?.[1] ?? [])
}
