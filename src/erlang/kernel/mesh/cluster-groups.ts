// Calls, actors, services and adapters all find their peers through process groups. This file decides which members of
// those groups a node sees when they run in another cluster, so none of those layers needs its own rule.
import type { Timer } from '../../../base/clock.ts'
import { OptionError } from '../../../base/errors.ts'
import { Callbacks } from '../../../base/events.ts'
import { getOrAdd, setLatest } from '../../../base/maps.ts'
import { MAX_LINKED_CLUSTERS, tagsMatch } from '../../peers/cluster-links.ts'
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
/** Precedes the key of something that the receiver's cluster provides, or once provided. */
const ONCE_PROVIDED_PREFIX = 'once '
/** The key for this node's own cluster in maps that are keyed by cluster tag. */
const OWN = undefined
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
  /** Whether this node has discovered the running nodes in its cluster. */
  isDiscovered: () => boolean = () => true
  readonly #core: NodeCore
  readonly #own = new Map<string, string>()
  readonly #byPeer = new Map<string, Map<string, string>>()
  /**
   * What each cluster provides or has provided, by its tag. Every peer tells a new node about the node's own cluster, so
   * this knowledge survives rolling deploys, and a restart of the whole cluster while another one keeps running.
   */
  readonly #provided = new Map<string | undefined, Set<string>>()
  /**
   * The fallbacks of a node without `imports`. Each key is a module or actor class for which a call found no provider,
   * and its value is the tag of the other cluster that serves it, once one is chosen. That choice is final, because a
   * provider with the same name in yet another cluster may be unrelated.
   */
  readonly #fallbacks = new Map<string, string | undefined>()
  #timer: Timer | undefined

  constructor(core: NodeCore) {
    this.#core = core
    core.clusters.changed.add((peer) => {
      this.receive(peer, [...(this.#byPeer.get(peer) ?? [])])
      this.changed.call(peer)
    })
  }

  /** The facts to send to a new peer with this cluster tag. A peer without a tag is likely to join this cluster. */
  factsFor(tag: string | undefined): Fact[] {
    const isMember = tag === undefined || this.#core.clusters.links.includes(tag)
    const provided = this.#provided.get(isMember ? OWN : tag) ?? []
    return [...this.#own, ...Array.from(provided, (key): Fact => [ONCE_PROVIDED_PREFIX + key, ''])]
  }

  /**
   * Announces that this node provides something, or may take it over, with its state in `store`. @throws OptionError
   */
  provide(kind: ProviderKind, name: string, store = ''): void {
    const source = this.#core.options.imports?.get(name)
    if (kind === 'actor class' && source !== undefined) {
      throw new OptionError(`cluster.imports.${name}`, source, 'no import of an actor class that this node hosts')
    }
    if (kind !== 'service') this.#remember(OWN, `${kind}:${name}`)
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
  searchOtherClusters(kind: 'module' | 'actor class', name: string): void {
    const key = `${kind}:${name}`
    if (this.#core.options.imports !== undefined || this.#provided.get(OWN)?.has(key)) return
    if (this.#fallbacks.has(key) || this.#fallbacks.size >= MAX_FACTS) return
    this.#fallbacks.set(key, undefined)
    this.#chooseFallbacksSoon()
  }

  /** Explains why another cluster's provider is not used, as a clause to append. Empty if there is no such provider. */
  explainUnused(kind: ProviderKind, name: string): string {
    const source = kind === 'service' ? undefined : this.#core.options.imports?.get(name)
    if (source !== undefined) return `; it is imported from ${source}, which connectTo or a topology must reach`

    const peer = this.#foreignProviders(`${kind}:${name}`)[0]
    if (peer === undefined || this.uses(peer, kind, name)) return ''
    const hint = kind === 'service' ? '' : ' (see cluster.imports)'
    return `; ${peer} does not count, because it belongs to the cluster ${this.#core.clusters.describe(peer)}${hint}`
  }

  receive(peer: string, facts: readonly Fact[]): void {
    const { clusters } = this.#core
    const known = getOrAdd(this.#byPeer, peer, () => new Map())
    const isMember = clusters.shares(peer)
    for (const [key, value] of facts) {
      if (known.size < MAX_FACTS) known.set(key, value)
      const [, hearsay, provided] = /^(once )?((?:module|actor class):.*)$/s.exec(key) ?? []
      if (provided === undefined) continue

      if (hearsay === undefined) this.#remember(isMember ? OWN : this.#tagOf(peer), provided)
      else if (isMember || clusters.links.isNamed) this.#remember(OWN, provided)
    }
    this.#refresh()
  }

  disconnected(peer: string): void {
    if (this.#byPeer.delete(peer)) this.#refresh()
  }

  close(): void {
    this.#timer?.cancel()
    this.#fallbacks.clear()
  }

  /** Whether this node sees a peer's members of a group. The application's own groups span clusters, as in Erlang. */
  shows(peer: string, scope: string, group: Term): boolean {
    const name = isAtom(group) ? group.name : typeof group === 'string' ? group : ''
    const kind = PROVIDER_SCOPES.get(scope)
    // Groups that are named by tuples only hold metadata about actor hosts, so they need not be hidden.
    if (kind !== undefined) return (kind === 'actor class' && name === '') || this.uses(peer, kind, name)
    if (this.#core.clusters.shares(peer)) return true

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

  /** Whether to hide this node's members of a group from an outdated peer. Other peers filter what they receive. */
  conceals(peer: string, scope: string, group: Term): boolean {
    return this.#core.clusters.isOutdated(peer) && !this.shows(peer, scope, group)
  }

  /** Whether this node may send calls to a peer's module, actor class or service. */
  uses(peer: string, kind: ProviderKind, name: string): boolean {
    const { clusters, options } = this.#core
    const imported = kind === 'service' ? undefined : options.imports?.get(name)
    // An actor has one state, so its calls never go to two clusters.
    if (kind === 'actor class' && imported !== undefined) return this.#isInCluster(peer, imported)
    if (clusters.shares(peer)) return true

    const key = `${kind}:${name}`
    return this.#isInCluster(peer, imported ?? this.#fallbacks.get(key)) || this.#sharesState(peer, key)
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

  #remember(cluster: string | undefined, key: string): void {
    const keys = this.#provided.get(cluster) ?? new Set()
    if (keys.size < MAX_FACTS) setLatest(this.#provided, cluster, keys.add(key), MAX_LINKED_CLUSTERS)
    if (cluster === OWN) this.#fallbacks.delete(key)
  }

  /** The tag is empty for a peer without a cluster. */
  #tagOf(peer: string): string {
    return this.#core.clusters.links.peer(peer)?.affiliation.tags[0] ?? ''
  }

  /** `source` is a cluster's name or tag. In a test run, a name also matches that run's cluster. */
  #isInCluster(peer: string, source: string | undefined): boolean {
    if (source === undefined || this.#core.clusters.isOutdated(peer)) return false
    const { links } = this.#core.clusters
    const inOwnRun = (links.tags[0] ?? '').replace(/^[^/]*/, source)
    const tags = [this.#tagOf(peer), ...(links.peer(peer)?.affiliation.tags ?? [])]
    return tags.some((tag) => tag === source || tagsMatch(tag, inOwnRun))
  }

  #refresh(): void {
    for (const peer of [...this.#byPeer.keys()]) if (!this.#core.clusters.shares(peer)) this.changed.call(peer)
    this.#chooseFallbacksSoon()
  }

  /** The missing modules and actor classes that exactly one other cluster provides, each with that cluster's tag. */
  get #possibleFallbacks(): [key: string, tag: string][] {
    return [...this.#fallbacks].flatMap(([key, chosen]) => {
      const providers = chosen === undefined ? this.#foreignProviders(key) : []
      if (providers[0] === undefined) return []
      const tag = this.#tagOf(providers[0])
      return providers.every((peer) => this.#isInCluster(peer, tag) && !this.#sharesState(peer, key))
        ? [[key, tag]]
        : []
    })
  }

  #chooseFallbacksSoon(): void {
    if (this.#timer !== undefined || this.#possibleFallbacks.length === 0) return
    const { clock, logger } = this.#core.options
    this.#timer = clock.after(DISCOVERY_POLL_MS, () => {
      this.#timer = undefined
      if (!this.isDiscovered()) return this.#chooseFallbacksSoon()

      for (const [key, cluster] of this.#possibleFallbacks) {
        this.#fallbacks.set(key, cluster)
        logger.warn(
          { cluster },
          `this cluster does not provide the ${key.replace(':', ' ')}, so its calls go to the cluster ` +
            `${cluster || 'without a name'}. Set cluster.imports to confirm or prevent that`,
        )
      }
      this.#refresh()
    })
  }
}
