// Calls, actors, services and adapters all find their peers through process groups. This file decides which members of
// those groups a node sees when they run in another cluster, so none of those layers has a rule of its own.
import type { Timer } from '../../../base/clock.ts'
import { Callbacks } from '../../../base/events.ts'
import { getOrAdd } from '../../../base/maps.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import { isAtom, type Term } from '../../term/index.ts'

/** A key and a value that a node announces to its Tsunagi peers. `docs/internals/formats.md` lists the keys. */
export type Fact = readonly [key: string, value: string]
type Facts = ReadonlyMap<string, string>

/** The maximum number of facts that are kept about one peer, and of names that are remembered as provided. */
const MAX_FACTS = 100_000

export type ProviderKind = 'module' | 'actor class' | 'service'

/** The adapters' default pub/subs, which unrelated applications use without having chosen the name. */
const DEFAULT_PUBSUB = /^(?:socket\.io|graphql|nestjs)$/
const PHOENIX_GROUP = /^Elixir\.(.+)\.Adapter(?:_\d+)?$/
/** Precedes the key of something that another node of the sender's cluster provides, or once provided. */
const HEARSAY = 'once '
const DISCOVERY_POLL_MS = 50

/** The scopes in which each group is named after something that its members provide. */
const PROVIDER_SCOPES: ReadonlyMap<string, ProviderKind> = new Map([
  ['tsunagi', 'module'],
  ['tsunagi_actor_hosts', 'actor class'],
  ['tsunagi_service', 'service'],
])

export class ClusterGroups {
  /** Called when {@link ClusterGroups.shows} may have a new answer for a peer. */
  readonly changed = new Callbacks<[peer: string]>()
  /** Called with facts that all peers must learn. */
  onDeclared: (facts: readonly Fact[]) => void = () => {}
  /** Whether this node has met the running nodes of its own cluster. */
  isDiscovered: () => boolean = () => true
  readonly #core: NodeCore
  readonly #own = new Map<string, string>()
  readonly #byPeer = new Map<string, Map<string, string>>()
  /** What this cluster provides or has provided. New nodes inherit the set, so it survives rolling deploys. */
  readonly #provided = new Set<string>()
  /** What this node has called without finding a provider, and the other cluster that it has settled on, if any. */
  readonly #lenders = new Map<string, string | undefined>()
  #timer: Timer | undefined

  constructor(core: NodeCore) {
    this.#core = core
    core.clusters.changed.add((peer) => {
      this.receive(peer, [...(this.#byPeer.get(peer) ?? [])])
      this.changed.call(peer)
    })
  }

  /** The facts for a peer that has just connected. */
  get facts(): Fact[] {
    const others = [...this.#provided].filter((key) => !this.#own.has(key))
    return [...this.#own, ...others.map((key): Fact => [HEARSAY + key, ''])]
  }

  /** Declares that this node provides something, or is a candidate to, with its state in `store`. */
  provide(kind: ProviderKind, name: string, store = ''): void {
    if (kind !== 'service') this.#remember(`${kind}:${name}`)
    this.#declare(`${kind}:${name}`, store)
  }

  /** Declares the id that a store has on its server. It is empty for an embedded store, and until it is known. */
  setStoreId(store: string, id = ''): void {
    this.#declare(`store:${store}`, id)
  }

  /** Declares the `location` of a store's engine. The empty name stands for all stores that are not open. */
  setStoreLocation(store: string, location: string | undefined): void {
    if (location !== undefined) this.#declare(`location:${store}`, location)
  }

  /** Called when a call finds no provider. Another cluster's providers may then appear in the group. */
  borrow(kind: 'module' | 'actor class', name: string): void {
    const key = `${kind}:${name}`
    if (this.#provided.has(key) || this.#lenders.has(key) || this.#lenders.size >= MAX_FACTS) return
    this.#lenders.set(key, undefined)
    this.#chooseLendersSoon()
  }

  /** Explains why another cluster's provider is not used, as a clause to append. Empty if there is no such provider. */
  explainUnused(kind: ProviderKind, name: string): string {
    const peer = this.#foreignProviders(`${kind}:${name}`)[0]
    if (peer === undefined || this.uses(peer, kind, name)) return ''
    return `; ${peer} does not count, because it belongs to the cluster ${this.#core.clusters.describe(peer)}`
  }

  receive(peer: string, facts: readonly Fact[]): void {
    const known = getOrAdd(this.#byPeer, peer, () => new Map())
    const isMember = this.#core.clusters.shares(peer)
    for (const [key, value] of facts) {
      if (known.size < MAX_FACTS) known.set(key, value)
      const [, provided] = /^(?:once )?((?:module|actor class):.*)$/s.exec(key) ?? []
      if (isMember && provided !== undefined) this.#remember(provided)
    }
    this.#refresh()
  }

  disconnected(peer: string): void {
    this.#byPeer.delete(peer)
  }

  close(): void {
    this.#timer?.cancel()
    this.#lenders.clear()
  }

  /** Whether this node sees a peer's members of a group. The application's own groups span clusters, as in Erlang. */
  shows(peer: string, scope: string, group: Term): boolean {
    if (this.#core.clusters.shares(peer)) return true

    const name = isAtom(group) ? group.name : typeof group === 'string' ? group : ''
    const kind = PROVIDER_SCOPES.get(scope)
    // Actor hosts also join groups named by tuples, which only say more about the hosts of a class.
    if (kind !== undefined) return (kind === 'actor class' && name === '') || this.uses(peer, kind, name)

    switch (scope) {
      case 'bullmq_workers':
        return this.#sharesStore(peer, 'bullmq')
      case 'bullmq_members':
        return false
      case 'pg':
        return !name.startsWith('nestjs:')
      case 'tsunagi.pubsub':
        return !DEFAULT_PUBSUB.test(name)
      case 'Elixir.Phoenix.PubSub':
        return !DEFAULT_PUBSUB.test(PHOENIX_GROUP.exec(name)?.[1] ?? '')
      default:
        return true
    }
  }

  /** Whether this node may send calls to a peer's module, actor class or service. */
  uses(peer: string, kind: ProviderKind, name: string): boolean {
    const { clusters } = this.#core
    if (clusters.shares(peer)) return true

    const key = `${kind}:${name}`
    const lender = this.#lenders.get(key)
    if (lender !== undefined && clusters.links.peer(peer)?.affiliation.tags.includes(lender)) return true
    return this.#sharesState(peer, key)
  }

  /** Whether a peer keeps an actor class or a service in the same store, on the same server, as this cluster does. */
  #sharesState(peer: string, key: string): boolean {
    const store = this.#byPeer.get(peer)?.get(key)
    if (!store || this.#members.some((facts) => (facts.get(key) ?? store) !== store)) return false
    return this.#sharesStore(peer, store)
  }

  /** Ids are compared where both sides have opened the store, because one server can have several addresses. */
  #sharesStore(peer: string, store: string): boolean {
    const theirs: Facts = this.#byPeer.get(peer) ?? new Map()
    const idOf = (facts: Facts): string | undefined => facts.get(`store:${store}`)
    const locationOf = (facts: Facts): string | undefined =>
      facts.get(`location:${idOf(facts) === undefined ? '' : store}`)

    const opened = this.#members.filter((facts) => idOf(facts) !== undefined)
    const identify = opened.length > 0 && idOf(theirs) !== undefined ? idOf : locationOf
    const identity = identify(theirs)
    return Boolean(identity) && (opened.length > 0 ? opened : this.#members).some((it) => identify(it) === identity)
  }

  /** The facts of the connected nodes in this cluster. */
  get #members(): Facts[] {
    const peers = [...this.#byPeer].filter(([peer]) => this.#core.clusters.shares(peer))
    return [this.#own, ...peers.map(([, facts]) => facts)]
  }

  #foreignProviders(key: string): string[] {
    const providers = [...this.#byPeer].filter(([peer, facts]) => facts.has(key) && this.#core.clusters.isForeign(peer))
    return providers.map(([peer]) => peer)
  }

  #declare(key: string, value: string): void {
    if (this.#own.get(key) === value || this.#own.size >= MAX_FACTS) return
    this.#own.set(key, value)
    this.onDeclared([[key, value]])
    this.#refresh()
  }

  #remember(key: string): void {
    if (this.#provided.size < MAX_FACTS) this.#provided.add(key)
    this.#lenders.delete(key)
  }

  #refresh(): void {
    for (const peer of [...this.#byPeer.keys()]) if (!this.#core.clusters.shares(peer)) this.changed.call(peer)
    this.#chooseLendersSoon()
  }

  /** The missing modules and actor classes that another cluster could provide. */
  get #borrowable(): string[] {
    const missing = [...this.#lenders].filter(([, lender]) => lender === undefined).map(([key]) => key)
    return missing.filter((key) => {
      const providers = this.#foreignProviders(key)
      return providers.length > 0 && !providers.some((peer) => this.#sharesState(peer, key))
    })
  }

  #chooseLendersSoon(): void {
    if (this.#timer !== undefined || this.#borrowable.length === 0) return
    this.#timer = this.#core.options.clock.after(DISCOVERY_POLL_MS, () => {
      this.#timer = undefined
      if (!this.isDiscovered()) return this.#chooseLendersSoon()
      for (const key of this.#borrowable) this.#chooseLender(key)
      this.#refresh()
    })
  }

  /** Settles on one cluster, the first by name, because each cluster's providers have their own state. */
  #chooseLender(key: string): void {
    const { clusters, options } = this.#core
    const [lender] = this.#foreignProviders(key)
      .map((peer) => clusters.links.peer(peer)?.affiliation.tags[0])
      .sort()
    this.#lenders.set(key, lender)

    const [own] = clusters.names
    options.logger.warn(
      { cluster: lender },
      `no node of the cluster ${own} has provided the ${key.replace(':', ' ')}, so its calls go to the cluster ` +
        `${lender}. If ${own} has its own, start its provider before its callers, or give it another name`,
    )
  }
}
