import { every, type Timer } from '../base/clock.ts'
import { wallClock } from '../base/timers.ts'
import type { ServiceProcess } from '../erlang/process/service-process.ts'
import { type Atom, atom, isAtom, isTuple, type Term, tuple } from '../erlang/term/index.ts'
import { internalsOf, notifyPeer } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { ReadinessSource } from '../node/readiness.ts'
import type { EngineStatus, StoreEngine } from './engine/engine.ts'
import {
  ANNOUNCEMENT,
  describeCopy,
  describeMismatch,
  EMBEDDED_IDENTITY,
  type EngineIdentity,
  isMismatch,
  packIdentity,
  STORE_TAG,
  unpackIdentity,
} from './engine/engine-identity.ts'

/** How often the store checks whether its server's id has changed, as it does when the server is wiped. */
const IDENTITY_CHECK_INTERVAL_MS = 5000
/** Nodes that have just joined or reconnected can lack each other briefly, so a copy is reported after this many checks. */
const CHECKS_BEFORE_COPY = 3
const DOWN = atom('DOWN')

/** A connected node that may have the store open. */
interface PeerStore {
  /** Undefined until the peer has replied. */
  identity: EngineIdentity | undefined
  /** The mismatch that was logged last. */
  logged: string | undefined
  /** Whether the peer has said since the last check that its store lacks this node. */
  lacksThisNode: boolean
  /** How many checks have found that. It restarts when the peer is listed, or this node's store does not work. */
  checksApart: number
}

/**
 * Detects nodes of this cluster that keep a store of the same name somewhere else, which would silently divide its data.
 *
 * A store on a server engine takes the process name that the embedded engine would use, and announces its
 * {@link EngineIdentity} to that name on each peer. Another server store replies with its own identity. An embedded store
 * is recognized by its process, which exists but does not reply.
 *
 * A restored copy of a server has the same id, but each copy lists only its own nodes. A peer is also absent from the list
 * while it is loading, blocked or cut off from the server, so its absence counts only while it keeps saying that its own
 * store works and lacks this node.
 */
export class EngineGuard {
  readonly #host: LocalNode
  readonly #store: string
  readonly #engineName: string
  readonly #engine: StoreEngine
  readonly #processName: Atom
  readonly #process: ServiceProcess
  readonly #peers = new Map<string, PeerStore>()
  readonly #stopFollowing: () => void
  readonly #timer: Timer
  #identity: EngineIdentity

  /** Returns undefined if the engine is the embedded one, or wraps it. */
  static open(host: LocalNode, store: string, engineName: string, engine: StoreEngine): EngineGuard | undefined {
    const processName = `${store}.mesh`
    if (host.whereis(processName) !== undefined) return undefined
    return new EngineGuard(host, store, engineName, engine, atom(processName))
  }

  private constructor(host: LocalNode, store: string, engineName: string, engine: StoreEngine, processName: Atom) {
    const internals = internalsOf(host)
    this.#host = host
    this.#store = store
    this.#engineName = engineName
    this.#engine = engine
    this.#processName = processName
    this.#identity = this.#readIdentity()

    this.#process = internals.serve(processName.name, { binaries: 'bytes' }, (message, peer) => {
      this.#receive(message, peer)
    })

    this.#stopFollowing = internals.followCluster({
      joined: ({ name }) => this.#peers.has(name) || this.#probe(name),
      left: ({ name }) => this.#peers.delete(name),
    })

    const refresh = (): void => this.#refreshIdentity()
    this.#timer = every(IDENTITY_CHECK_INTERVAL_MS, host.clock, () => {
      refresh()
      // Only a server that keeps sessions lists its nodes.
      if (engine.session !== undefined) this.#findCopies(engine.session.isValid)
    })
    engine.ready({ timeout: Number.POSITIVE_INFINITY }).then(refresh, () => {})
  }

  /** The peers that do not share the store with this node, each with the reason. */
  get excluded(): NonNullable<EngineStatus['excluded']> {
    return [...this.#peers].flatMap(([node, { identity, checksApart }]) => {
      if (identity === undefined) return []
      const copy = checksApart >= CHECKS_BEFORE_COPY ? describeCopy(this.#identity, identity) : undefined
      const reason = describeMismatch(this.#identity, identity) ?? copy
      return reason === undefined ? [] : [{ node, reason }]
    })
  }

  close(): void {
    this.#timer.cancel()
    this.#stopFollowing()
    this.#peers.clear()
    this.#process.end(atom('shutdown'))
  }

  #readIdentity(): EngineIdentity {
    const { server } = this.#engine.status()
    return { engine: this.#engineName, server: server?.address, serverId: server?.id }
  }

  #refreshIdentity(): void {
    const identity = this.#readIdentity()
    if (identity.serverId === this.#identity.serverId) return

    this.#identity = identity
    internalsOf(this.#host).groups.setStoreId(this.#store, identity.serverId)
    for (const peer of this.#peers.keys()) this.#announce(peer)
    this.#logMismatches()
  }

  #findCopies(isWorking: boolean): void {
    const listed = new Set(this.#engine.status().nodes)
    for (const [node, peer] of this.#peers) {
      const isAbsent = isWorking && peer.identity?.serverId === this.#identity.serverId && !listed.has(node)
      peer.checksApart = isAbsent ? peer.checksApart + Number(peer.lacksThisNode) : 0
      peer.lacksThisNode = false
      if (isAbsent) this.#announce(node, { ...this.#identity, lacksReceiver: true })
    }
    this.#logMismatches()
  }

  /** Announces this store to a peer, and tracks the peer's store for as long as that is open. */
  #probe(node: string): PeerStore {
    const peer: PeerStore = { identity: undefined, logged: undefined, lacksThisNode: false, checksApart: 0 }
    this.#peers.set(node, peer)
    this.#process.monitor({ name: this.#processName.name, node })
    this.#announce(node)

    // The peer handles signals in order, so its reply or the monitor's DOWN arrives before the pong.
    const classify = (result: 'pong' | 'pang'): void => {
      if (result === 'pong') peer.identity ??= EMBEDDED_IDENTITY
      this.#logMismatches()
    }
    this.#host.ping(node, { timeout: Number.POSITIVE_INFINITY }).then(classify, () => {})
    return peer
  }

  #receive(message: Term, sender: Atom | undefined): void {
    if (!isTuple(message)) return
    const [tag, kind, payload, monitored] = message
    if (tag === DOWN && isTuple(monitored) && isAtom(monitored[1])) this.#peers.delete(monitored[1].name)
    if (tag !== STORE_TAG || sender === undefined || !internalsOf(this.#host).clusters.shares(sender.name)) return

    const identity = kind === ANNOUNCEMENT ? unpackIdentity(payload) : EMBEDDED_IDENTITY
    if (identity === undefined) return

    const peer = this.#peers.get(sender.name) ?? this.#probe(sender.name)
    peer.identity = identity
    peer.lacksThisNode = identity.lacksReceiver === true
    this.#logMismatches()
  }

  #announce(node: string, identity = this.#identity): void {
    const message = tuple(STORE_TAG, ANNOUNCEMENT, packIdentity(identity))
    notifyPeer(internalsOf(this.#host), this.#process.pid, node, this.#processName, message)
  }

  #logMismatches(): void {
    for (const { node, reason } of this.excluded) {
      const peer = this.#peers.get(node) as PeerStore
      if (peer.logged === reason) continue

      peer.logged = reason
      const store = this.#store
      this.#host.logger.error({ store, node }, `store ${store}: ${node} cannot share this store: ${reason}`)
    }
  }
}

/**
 * Keeps this node unready while a peer keeps the store somewhere else and was ready first, so that a rollout with the
 * wrong setting stops. A peer whose store has never been ready has no data, and holds up no other node. Returns a
 * function that ends the check.
 */
export function yieldToEarlierEngines(
  host: LocalNode,
  store: string,
  engine: StoreEngine,
  guard: EngineGuard | undefined,
): () => void {
  const { groups, readiness } = internalsOf(host)
  let readyAt = Number.POSITIVE_INFINITY
  const isEarlier = (node: string): boolean => {
    const time = groups.storeReadyTime(node, store)
    return time !== undefined && (time === readyAt ? node < host.name : time < readyAt)
  }

  const source: ReadinessSource = {
    description: `store ${store}`,
    needsQuorum: false,
    hasCaughtUp: true,
    get problem() {
      const { excluded = [] } = guard ?? engine.status()
      const earlier = excluded.find(({ node, reason }) => isMismatch(reason) && isEarlier(node))
      return earlier && `${earlier.node} opened it first, and cannot share it: ${earlier.reason}`
    },
  }
  readiness.add(source)

  const declare = (): void => {
    if (!readiness.has(source)) return
    const timesOf = (nodes: readonly string[]): number[] =>
      nodes.flatMap((it) => groups.storeReadyTime(it, store) ?? [])
    // A clock that is behind must not make this node look earlier than a peer that it already knows to be ready.
    const now = Math.max(wallClock(), ...timesOf(host.nodes()).map((time) => time + 1))
    // A node that joins a store takes over its age, or the right nodes would yield to a wrong one as they restart.
    readyAt = Math.min(now, ...timesOf(engine.status().nodes))
    groups.setStoreReadyTime(store, readyAt)
  }
  engine.ready({ timeout: Number.POSITIVE_INFINITY }).then(declare, () => {})

  return () => {
    readiness.delete(source)
    groups.setStoreReadyTime(store, undefined)
  }
}
