import { afterAll, afterEach, beforeAll, beforeEach, vi } from 'vitest'
import { startEpmd as startEmbeddedEpmd } from '../../src/erlang/epmd/server.ts'
import type { Process, SpawnOptions } from '../../src/erlang/process/process.ts'
import type { LocalNode } from '../../src/node/local-node.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import { startNode } from '../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { LogBook } from '../erlang/process/network.ts'
import { type Epmd, type OtpNode, type OtpOptions, startElixir, startEpmd, startErl } from './otp.ts'
import type { Release } from './releases.ts'
import { hasTool } from './tools.ts'

type ErlOptions = Omit<Extract<OtpOptions, { epmdPort: number | false }>, 'epmdPort' | 'release'> & {
  readonly epmdPort?: number | false
}

/** A Tsunagi node and its log. */
export type TestNode = TsunagiNode & { readonly log: LogBook }

let scenes = 0

/**
 * A test cluster of Tsunagi and BEAM nodes that share one EPMD, which is Erlang's if that is installed. The cookie
 * defaults to `secret`, and node names are unique in every run. Disposing of the scene stops the nodes in reverse start order.
 */
export class Scene implements AsyncDisposable {
  readonly release: Release | undefined
  readonly cookie = 'secret'
  readonly #owned: AsyncDisposable[] = []
  readonly #number = ++scenes
  #names = 0
  #epmd: Epmd | { readonly port: number } | undefined

  private constructor(release: Release | undefined) {
    this.release = release
  }

  static async open(release?: Release, { address = '127.0.0.1' } = {}): Promise<Scene> {
    const scene = new Scene(release)
    await scene.#open(address)
    return scene
  }

  /** One scene shared by all tests in a block. It opens before the block's own `beforeAll` hooks run. */
  static forAll(release?: Release): Scene {
    const scene = new Scene(release)
    beforeAll(() => scene.#open())
    afterAll(() => scene[Symbol.asyncDispose]())
    return scene
  }

  /** Like {@link Scene.forAll}, but the scene is closed and reopened between tests. */
  static forEach(release?: Release): Scene {
    const scene = new Scene(release)
    beforeEach(() => scene.#open())
    afterEach(() => scene[Symbol.asyncDispose]())
    return scene
  }

  async #open(address = '127.0.0.1'): Promise<void> {
    const started = hasTool('epmd')
      ? startEpmd(undefined, { address })
      : startEmbeddedEpmd({ port: 0, address: [address] })
    this.#epmd = this.own(await started)
  }

  get epmd(): Epmd {
    if (this.#epmd === undefined || !('process' in this.#epmd))
      throw new Error("the scene is not running Erlang's EPMD")
    return this.#epmd
  }

  get epmdPort(): number {
    if (this.#epmd === undefined) throw new Error('the scene is not open yet')
    return this.#epmd.port
  }

  /** Returns an unused node name. */
  name(prefix: string, host = '127.0.0.1'): string {
    return `${prefix}${this.#number}n${++this.#names}@${host}`
  }

  /** Starts a Tsunagi node in this process. */
  async node(options: StartOptions = {}): Promise<TestNode> {
    const log = new LogBook()
    const named = 'name' in options || 'sname' in options ? {} : { name: this.name('ts') }
    const epmd = { port: this.epmdPort, serve: false }
    const node = await startNode({ cookie: this.cookie, epmd, logger: log, ...named, ...options })
    return this.own(Object.assign(node, { log }))
  }

  /** Starts `erl`. */
  async erl(options: ErlOptions = {}): Promise<OtpNode> {
    return this.own(await startErl(this.#complete('erl', options)))
  }

  /** Starts `elixir`. */
  async elixir(options: ErlOptions = {}): Promise<OtpNode> {
    return this.own(await startElixir(this.#complete('ex', options)))
  }

  /** Starts an OTP node and a Tsunagi node, and connects them. */
  async connected(program: 'erl' | 'elixir', options?: StartOptions): Promise<[OtpNode, TestNode]> {
    const otp = await this[program]()
    const node = await this.node(options)
    await node.connect(otp.name)
    return [otp, node]
  }

  /** Registers a resource to be disposed of with the scene. */
  own<T extends AsyncDisposable>(disposable: T): T {
    this.#owned.push(disposable)
    return disposable
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const owned of this.#owned.splice(0).reverse()) await owned[Symbol.asyncDispose]()
  }

  #complete(prefix: string, options: ErlOptions): OtpOptions {
    const named = options.name === undefined && options.sname === undefined ? { name: this.name(prefix) } : {}
    const release = this.release === undefined ? {} : { release: this.release }
    return { epmdPort: this.epmdPort, ...release, ...named, ...options }
  }
}

/** An idle process on a Tsunagi node. The test sends and receives on its behalf. */
export async function openProcess(node: LocalNode, options?: SpawnOptions): Promise<Process> {
  return await new Promise((resolve) => {
    node.spawn(async (self) => {
      resolve(self)
      await new Promise((end) => self.signal.addEventListener('abort', end))
    }, options)
  })
}

/** Polls until an expression has this value. Use it for changes on other nodes that emit no event. */
export async function sees(otp: OtpNode, expression: string, value: string | RegExp): Promise<void> {
  const check = async (): Promise<void> => {
    const answer = await otp.eval(expression)
    if (typeof value === 'string' ? answer !== value : !value.test(answer)) {
      throw new Error(`${otp.name}: ${expression} is ${answer}, not ${value}`)
    }
  }
  await vi.waitFor(check, { timeout: 25_000, interval: 20 })
}
