import { defaultLimits } from '../../../../src/base/limits.ts'
import { silentLogger } from '../../../../src/base/logger.ts'
import { type Global, GlobalImpl } from '../../../../src/erlang/kernel/global/global.ts'
import { NameServer } from '../../../../src/erlang/kernel/global/name-server.ts'
import { ExposedRegistry } from '../../../../src/erlang/kernel/rpc/exposed.ts'
import type { Rpc } from '../../../../src/erlang/kernel/rpc/rpc.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { resolveNodeOptions } from '../../../../src/erlang/peers/node-options.ts'
import { ProcessSystem } from '../../../../src/erlang/process/process-system.ts'
import { type Atom, atom, type Pid, type Term } from '../../../../src/erlang/term/index.ts'
import { BucketClock } from '../../../scale/bucket-clock.ts'
import { Random } from '../../../support/random.ts'
import { SimulatedLinks } from '../../../support/simulated-links.ts'
import { FakeRouter, type Signal } from '../../process/network.ts'

/** Dial timeout. */
const DIAL_TIMEOUT_MS = 5000

/** The part of a visible node that `global` needs, with its real processes and name server. */
export class SimulatedNode {
  readonly name: Atom
  readonly system: ProcessSystem
  readonly service: NameServer
  readonly global: Global
  readonly #cluster: GlobalSimulation
  readonly #exposed = new ExposedRegistry()
  readonly #links = new Map<Atom, Link>()
  /** Callbacks waiting for a dial. */
  readonly #waiting = new Map<Atom, { up: () => void; failed: () => void }[]>()

  constructor(text: string, cluster: GlobalSimulation) {
    this.#cluster = cluster
    this.name = atom(text)
    const { clock } = cluster
    const pass = (to: Atom, signal: Signal): boolean => {
      this.#reach(
        to,
        () => this.#send(to, signal),
        () => {},
      )
      return true
    }
    const router = new FakeRouter(this.name, pass, () => {})
    this.system = new ProcessSystem(router, { clock, logger: silentLogger, limits: defaultLimits })
    const options = { ...resolveNodeOptions({ sname: text, visible: true, logger: silentLogger }), clock }
    const connect = (to: Atom): Promise<void> => new Promise((up, failed) => this.#reach(to, up, failed))
    const peers = {
      links: { [Symbol.iterator]: () => this.#links.values() },
      linkTo: (node: Atom) => this.#links.get(node),
      allowed: { allows: () => true },
      find: () => undefined,
      hold: () => true,
      connector: (node: string) => ({ connect: () => connect(atom(node)) }),
    }
    const host = { self: this.name, creation: 7, options, peers, processes: this.system } as unknown as NodeCore
    const call = (node: string, module: string, fn: string, args: readonly Term[] = []): Promise<Term> =>
      this.#call(atom(node), module, fn, args)
    this.service = new NameServer(host, { exposed: this.#exposed, rpc: { call } as unknown as Rpc })
    this.global = new GlobalImpl(this.service)
  }

  get connected(): number {
    return this.#links.size
  }

  up(peer: Atom): void {
    const link = {
      peer,
      hidden: false,
      hasPeerFeatures: true,
      close: () => this.#cluster.links.flap(this.name.name, peer.name),
    }
    this.#links.set(peer, link as unknown as Link)
    for (const { up } of this.#take(peer)) up()
    this.service.up(link as never)
  }

  down(peer: Atom): void {
    const link = this.#links.get(peer)
    if (link === undefined) return
    this.#links.delete(peer)
    this.system.linkDown(peer)
    this.service.down(peer, link)
  }

  #send(to: Atom, signal: Signal): void {
    const inbound = this.#cluster.node(to).system.signalsFrom(this.name)
    this.#cluster.links.send(this.name.name, to.name, () => signal.act(inbound))
  }

  /** Calls `up` as soon as there is a link, or `failed`. */
  #reach(to: Atom, up: () => void, failed: () => void): void {
    if (this.#links.has(to)) return up()
    const waiting = this.#waiting.get(to)
    if (waiting !== undefined) return void waiting.push({ up, failed })
    const first = [{ up, failed }]
    this.#waiting.set(to, first)
    this.#cluster.links.connect(this.name.name, to.name)
    this.#cluster.clock.after(DIAL_TIMEOUT_MS, () => {
      if (this.#waiting.get(to) !== first) return
      this.#take(to)
      this.system.linkDown(to)
      for (const waiter of first) waiter.failed()
    })
  }

  #take(peer: Atom): { up: () => void; failed: () => void }[] {
    const waiting = this.#waiting.get(peer) ?? []
    this.#waiting.delete(peer)
    return waiting
  }

  /** Like `rpc:call`, over existing links. */
  #call(to: Atom, module: string, fn: string, args: readonly Term[]): Promise<Term> {
    const { links, clock } = this.#cluster
    return new Promise((resolve, reject) => {
      links.send(this.name.name, to.name, () => {
        const entry = this.#cluster.node(to).#exposed.find(atom(module), atom(fn), args.length)
        void Promise.resolve(entry?.call.apply(undefined as never, [...args] as never)).then((answer) =>
          links.send(to.name, this.name.name, () => resolve(answer as Term)),
        )
      })
      clock.after(DIAL_TIMEOUT_MS, () => reject(new Error('there is no connection')))
    })
  }
}

/** Visible nodes in simulated time, with links that fail, recover and delay messages. */
export class GlobalSimulation {
  readonly clock = new BucketClock()
  readonly random: Random
  readonly links: SimulatedLinks
  readonly nodes: readonly SimulatedNode[]

  constructor(size: number, seed: number) {
    this.random = new Random(seed)
    const { clock, random } = this
    const timeline = {
      get now() {
        return clock.now()
      },
      at: (delay: number, run: () => void) => void clock.after(delay, run),
    }
    const names = Array.from({ length: size }, (_, i) => `${String.fromCharCode(97 + i)}@h`)
    this.links = new SimulatedLinks({
      random,
      timeline,
      names: () => names,
      atEnd: (name) => (run) =>
        run({
          up: (peer) => this.node(atom(name)).up(atom(peer)),
          down: (peer) => this.node(atom(name)).down(atom(peer)),
        }),
    })
    this.nodes = names.map((name) => new SimulatedNode(name, this))
    this.links.unblockAll()
  }

  node(name: Atom): SimulatedNode {
    return this.nodes.find((node) => node.name === name) as SimulatedNode
  }

  /** Whether the process is alive, on any node. */
  isAlive(pid: Pid): boolean {
    return this.node(pid.nodeAtom).system.isAlive(pid)
  }
}
