import { fileURLToPath } from 'node:url'
import type { atom, StartOptions, TsunagiNode, tuple } from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import type { StoreOptions } from '../../src/store/store-options.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import type { Place } from './static-nodes.ts'

const fixture = fileURLToPath(new URL('fixtures/store-node.mjs', import.meta.url))

/** Only meant to catch hangs, and generous because the machine may have just one free core. */
const TIMEOUT_MS = 60_000

/** The context passed to functions that run in a {@link StoreNode}'s process. */
export interface StoreScene {
  readonly node: TsunagiNode
  readonly store: Store
  /** State shared with functions that run later. */
  // biome-ignore lint/suspicious/noExplicitAny: each test decides what it stores here.
  readonly kept: Record<string, any>
  /** Prints a line. */
  readonly say: (line: string) => void
  readonly atom: typeof atom
  readonly tuple: typeof tuple
}

/** An error thrown by a function in another process. */
export interface Failure {
  readonly name: string
  readonly message: string
  readonly code?: string
}

/** A store node in a separate process. */
export class StoreNode {
  readonly name: string
  readonly process: OsProcess
  #asked = 0

  constructor(name: string, process: OsProcess) {
    this.name = name
    this.process = process
  }

  /**
   * Runs a function in the node's process. The function is sent as source, so it cannot use its enclosing scope. The
   * arguments and result are sent as JSON.
   *
   * @throws Error with the name, message and code of the remote error
   */
  async run<A extends readonly unknown[], R>(
    fn: (scene: StoreScene, ...args: A) => R,
    ...args: A
  ): Promise<Awaited<R>> {
    const id = ++this.#asked
    const from = this.process.output.length
    this.process.writeLine(JSON.stringify({ id, text: String(fn), args }))
    const prefix = `answer ${id} `
    const line = await this.process.waitForOutput(new RegExp(`^${prefix}`), { from, timeout: TIMEOUT_MS })
    const said = JSON.parse(line.slice(prefix.length)) as { value?: Awaited<R>; error?: Failure }
    if (said.error === undefined) return said.value as Awaited<R>
    throw Object.assign(new Error(said.error.message), said.error)
  }
}

/** A group of nodes that open the same store, each configured with the names of all nodes. */
export class StoreNodes implements AsyncDisposable {
  readonly #names: readonly string[]
  readonly #nodeOptions: StartOptions
  readonly #storeOptions: StoreOptions
  /** A group may outlive a test, and a node that restarts must find its directory. */
  readonly #env = { XDG_STATE_HOME: process.env.XDG_STATE_HOME as string }
  readonly #nodes = new Map<string, StoreNode>()

  private constructor(names: readonly string[], nodeOptions: StartOptions, storeOptions: StoreOptions) {
    this.#names = names
    this.#nodeOptions = { cookie: 'secret', connectTo: [...names], ...nodeOptions }
    this.#storeOptions = storeOptions
  }

  /** Starts all nodes, and waits until they all see each other. */
  static async start(
    places: readonly Place[],
    storeOptions: StoreOptions,
    nodeOptions: StartOptions = {},
  ): Promise<StoreNodes> {
    const epmd = { port: await freePort() }
    const nodes = new StoreNodes(
      places.map(({ name }) => name),
      { epmd, ...nodeOptions },
      storeOptions,
    )
    try {
      await Promise.all(places.map((place) => nodes.start(place)))
      await Promise.all(nodes.all.map((node) => node.run(ready, places.length - 1)))
      return nodes
    } catch (error) {
      await nodes[Symbol.asyncDispose]()
      throw error
    }
  }

  get all(): readonly StoreNode[] {
    return [...this.#nodes.values()]
  }

  /** Starts or restarts one node. */
  async start({ name, within = [] }: Place, storeOptions: StoreOptions = {}): Promise<StoreNode> {
    const options = { name, ...this.#nodeOptions, connectTo: this.#names.filter((other) => other !== name) }
    const args = [fixture, JSON.stringify(options), JSON.stringify({ ...this.#storeOptions, ...storeOptions })]
    const node = new StoreNode(name, startNodeProcess(args, { within, env: this.#env }))
    this.#nodes.set(name, node)
    await node.process.waitForOutput(/^started$/, { timeout: TIMEOUT_MS })
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.all.map(({ process }) => process[Symbol.asyncDispose]()))
  }
}

/** Runs on a node: resolves when the store is ready with the given number of nodes. */
export async function ready({ store }: StoreScene, nodes: number): Promise<void> {
  await store.ready({ nodes, timeout: 60_000 })
}
