import { setImmediate as nextTurn } from 'node:timers/promises'
import { defaultLimits } from '../../src/base/limits.ts'
import { splitNodeName } from '../../src/base/node-name.ts'
import { type Topology, TopologyImpl } from '../../src/cluster/topology.ts'
import type { TopologyOptions } from '../../src/cluster/topology-options.ts'
import type { TopologyEvent } from '../../src/cluster/topology-reports.ts'
import { ConnectError } from '../../src/erlang/link/errors.ts'
import { atom } from '../../src/erlang/term/index.ts'
import type { LinkObserver, LinkState, NodeInternals } from '../../src/node/node-internals.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { LogBook } from '../erlang/process/network.ts'

interface Peer {
  readonly owners: Set<string>
  port: number | undefined
  state: LinkState['state']
  error: ConnectError | undefined
  dials: number
}

/** A simulated node. It dials on request, and the test decides the result of each dial. */
export class FakeHost {
  readonly name = splitNodeName('self@127.0.0.1') as NonNullable<ReturnType<typeof splitNodeName>>
  readonly clock = new FakeClock()
  readonly logger = new LogBook()
  readonly cookie = 'a secret'
  readonly epmd = undefined
  readonly visible = false
  readonly limits = { ...defaultLimits }
  readonly initialDiscovery = { add() {}, setDiscovery() {}, announced() {} }
  /** Whether every dial succeeds immediately. */
  easy = true
  readonly peers = new Map<string, Peer>()
  readonly judges = new Map<string, (name: string) => boolean>()
  readonly #observers = new Set<LinkObserver>()

  want(name: string, owner: string, port?: number): void {
    const peer = this.#peer(name)
    peer.owners.add(owner)
    peer.port = port
    if (peer.state === 'idle') this.#dial(name)
  }

  retryNow(name: string): void {
    const { state } = this.#peer(name)
    if (state === 'waiting' || state === 'idle') this.#dial(name)
  }

  dialNow(name: string): void {
    this.retryNow(name)
  }

  unwant(name: string, owner: string): void {
    this.#peer(name).owners.delete(owner)
  }

  cut(name: string): 'cut' | 'wanted' | 'absent' {
    const peer = this.#peer(name)
    if (peer.state !== 'connected') return peer.state === 'connecting' ? 'wanted' : 'absent'
    if (peer.owners.size > 0) return 'wanted'
    this.down(name)
    return 'cut'
  }

  linkState(name: string): LinkState {
    const { state, error } = this.#peer(name)
    return { state, error }
  }

  filterLearned(owner: string, means: ((name: string) => boolean) | undefined): void {
    if (means === undefined) this.judges.delete(owner)
    else this.judges.set(owner, means)
  }

  follow(observer: LinkObserver): () => void {
    this.#observers.add(observer)
    return () => void this.#observers.delete(observer)
  }

  /** This object, cast to the type that topologies expect. */
  get host(): NodeInternals {
    return this as unknown as NodeInternals
  }

  /** Connects a peer, whichever side dialled. */
  up(name: string): void {
    Object.assign(this.#peer(name), { state: 'connected', error: undefined })
    for (const observer of this.#observers) observer.up?.(atom(name))
  }

  down(name: string): void {
    this.#peer(name).state = 'idle'
    const end = {
      reason: 'connection_closed',
      announced: false,
      ours: true,
      hidden: true,
      autoNamed: undefined,
    } as const
    for (const observer of this.#observers) observer.down?.(atom(name), end)
  }

  /** Makes the dial to a peer fail. The next attempt would follow later. */
  fail(name: string, error = new ConnectError('ERR_CONNECT_REFUSED', name, `${name}: refused`)): void {
    Object.assign(this.#peer(name), { state: 'waiting', error })
    for (const observer of this.#observers) observer.failed?.(atom(name), error)
  }

  /** The names that are wanted by any owner. */
  get wanted(): string[] {
    return [...this.peers].filter(([, { owners }]) => owners.size > 0).map(([name]) => name)
  }

  get connected(): string[] {
    return [...this.peers].filter(([, { state }]) => state === 'connected').map(([name]) => name)
  }

  dialsOf(name: string): number {
    return this.#peer(name).dials
  }

  /** The number of topologies that still observe its links. */
  get observers(): number {
    return this.#observers.size
  }

  #dial(name: string): void {
    const peer = this.#peer(name)
    peer.state = 'connecting'
    peer.dials++
    if (this.easy) this.up(name)
  }

  #peer(name: string): Peer {
    let peer = this.peers.get(name)
    if (peer === undefined) {
      peer = { owners: new Set(), port: undefined, state: 'idle', error: undefined, dials: 0 }
      this.peers.set(name, peer)
    }
    return peer
  }
}

/** A topology over a fake node, with all its events so far. */
export class Stage {
  readonly host: FakeHost
  readonly topology: Topology
  readonly events: TopologyEvent[] = []
  closed = false

  constructor(options: TopologyOptions, host = new FakeHost()) {
    this.host = host
    this.topology = new TopologyImpl('app', options, host.host, () => {
      this.closed = true
    })
    void this.#collect()
  }

  types(): string[] {
    return this.events.map(({ type }) => type)
  }

  count(type: TopologyEvent['type']): number {
    return this.events.filter((event) => event.type === type).length
  }

  last<T extends TopologyEvent['type']>(type: T): Extract<TopologyEvent, { type: T }> {
    const event = this.events.findLast((it) => it.type === type)
    if (event === undefined) throw new Error(`there was no ${type}, but ${this.types().join(', ')}`)
    return event as Extract<TopologyEvent, { type: T }>
  }

  /** Advances the clock, and then runs everything that is due. */
  async pass(ms: number): Promise<void> {
    this.host.clock.advance(ms)
    await settle()
  }

  async #collect(): Promise<void> {
    for await (const event of this.topology.events()) this.events.push(event)
  }
}

/** Runs all work that is waiting for the next event loop turn. */
export async function settle(): Promise<void> {
  for (let i = 0; i < 10; i++) await nextTurn()
}

/** A strategy whose answers the test provides at any time. */
export class Script {
  answers: unknown
  asked = 0
  readonly signals: AbortSignal[] = []
  /** Later lookups wait for this. */
  gate: Promise<void> | undefined

  constructor(...names: string[]) {
    this.answers = names
  }

  readonly strategy = {
    name: 'script',
    discover: async ({ signal }: { signal: AbortSignal }): Promise<never> => {
      this.asked++
      this.signals.push(signal)
      await this.gate
      if (this.answers instanceof Error) throw this.answers
      return this.answers as never
    },
  }
}
