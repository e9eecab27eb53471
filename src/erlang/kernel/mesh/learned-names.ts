import type { Clock, Timer } from '../../../base/clock.ts'
import { hasCode } from '../../../base/errors.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { splitNodeName } from '../../../base/node-name.ts'
import { DFLAG } from '../../link/flags.ts'
import type { Link } from '../../link/link.ts'
import type { Peers } from '../../peers/peers.ts'
import { type Atom, atom, isAtom, isTuple, mapGet, type Term } from '../../term/index.ts'

/** Maximum number of names read from one list, and of names that one peer can make this node dial. */
export const MAX_NAMES = 10_000

/** An `active` node dials the nodes that its peers report. A `passive` node waits to be dialed. */
export type DialRole = 'active' | 'passive'

/** When two active nodes would dial each other, how long the node with the greater name waits to be dialed. */
export const DIAL_YIELD_MS = 1_000

/** For this long after a link comes up, the peer's reports name nodes that were there first. */
const FIRST_REPORTS_MS = 2_000

/** The owner name under which the mesh keeps peers connected. */
export const MESH_INTEREST = 'mesh'

/** The subset of {@link Peers} that `LearnedNames` uses, so that tests can stub it. */
export type LearnedPeers = Pick<Peers, 'allowsLearned' | 'connector' | 'find'>

/** A name that peers report. */
interface LearnedName {
  /** How many peers report it. */
  reporters: number
  /** Set while we wait for the other node to dial us. */
  timer?: Timer | undefined
  /** The node disconnected deliberately, so earlier reports are ignored. */
  departed: boolean
  /** A reporter has since lost the node. A new report therefore means that the node has restarted. */
  lost: boolean
}

/**
 * Tracks which peer reports which node names, and keeps a node connected while any connected peer reports it. A node
 * that disconnects deliberately is redialed only after it comes up again. When two nodes would dial each other, the
 * node with the lesser name goes first, because half of the dials would otherwise be wasted. But a node that has
 * only just met the reporter never waits, because the other node may not hear of it for several seconds.
 */
export class LearnedNames {
  readonly #self: string
  readonly #peers: LearnedPeers
  readonly #clock: Clock
  readonly #listening: boolean
  readonly #reports = new Map<string, Set<string>>()
  readonly #names = new Map<string, LearnedName>()

  /** @param listening whether other nodes can dial this one */
  constructor(self: string, peers: LearnedPeers, clock: Clock, listening: boolean) {
    this.#self = self
    this.#listening = listening
    this.#peers = peers
    this.#clock = clock
  }

  /** How many names are reported. */
  get size(): number {
    return this.#names.size
  }

  /** Whether we are still waiting for a reported node to dial us. */
  get isWaiting(): boolean {
    return [...this.#names.values()].some(({ timer }) => timer !== undefined)
  }

  /** Whether `reporter` reports `name` now. */
  has(reporter: string, name: string): boolean {
    return this.#reports.get(reporter)?.has(name) === true
  }

  add(reporter: string, name: string, role: DialRole): void {
    if (name === this.#self) return
    const reported = getOrAdd(this.#reports, reporter, () => new Set())
    if (reported.has(name) || reported.size >= MAX_NAMES) return
    reported.add(name)

    const learned = getOrAdd(this.#names, name, (): LearnedName => ({ reporters: 0, departed: false, lost: false }))
    learned.reporters++

    if (learned.reporters > 1 && !learned.lost) return
    learned.departed = false
    learned.lost = false
    const metAt = this.#peers.find(atom(reporter))?.upSince ?? Number.NEGATIVE_INFINITY
    this.#dial(learned, name, this.#clock.now() - metAt < FIRST_REPORTS_MS ? 'passive' : role)
  }

  remove(reporter: string, name: string): void {
    const reported = this.#reports.get(reporter)
    if (reported?.delete(name) !== true) return
    if (reported.size === 0) this.#reports.delete(reporter)
    this.#withdraw(name)
  }

  /** The reporter has disconnected: drops everything it reported. */
  forget(reporter: string): void {
    const reported = this.#reports.get(reporter)
    this.#reports.delete(reporter)
    for (const name of reported ?? []) this.#withdraw(name)
  }

  /** Records that a node has disconnected deliberately, or is about to. */
  departed(name: string): void {
    const learned = this.#names.get(name)
    if (learned === undefined) return
    learned.departed = true
    this.#unwant(learned, name)
  }

  close(): void {
    for (const [name, learned] of this.#names) this.#unwant(learned, name)
    this.#names.clear()
    this.#reports.clear()
  }

  #dial(learned: LearnedName, name: string, role: DialRole): void {
    if (!this.#peers.allowsLearned(name)) return
    learned.timer?.cancel()
    learned.timer = undefined

    const linked = this.#peers.find(atom(name))?.link !== undefined
    const isOurTurn = linked || role === 'passive' || !this.#listening || this.#self < name
    if (isOurTurn) return this.#want(name)
    learned.timer = this.#clock.after(DIAL_YIELD_MS, () => {
      learned.timer = undefined
      this.#want(name)
    })
  }

  /** Keeps a node connected. Redials even after a permanent failure. */
  #want(name: string): void {
    this.#peers.connector(name).want(MESH_INTEREST, 'learned')
  }

  #unwant(learned: LearnedName, name: string): void {
    learned.timer?.cancel()
    learned.timer = undefined
    this.#peers.find(atom(name))?.unwant(MESH_INTEREST)
  }

  #withdraw(name: string): void {
    const learned = this.#names.get(name)
    if (learned === undefined) return
    learned.reporters--
    if (learned.reporters === 0) {
      this.#names.delete(name)
      return this.#unwant(learned, name)
    }

    // An existing connection takes precedence over any report.
    const connector = this.#peers.find(atom(name))
    if (learned.departed || (connector?.link === undefined && connector?.lastError?.permanent === true))
      learned.lost = true
  }
}

/**
 * Delay between a nodeup and querying the peers. It batches nodes that connect together, and gives Tsunagi nodes time
 * to send their own reports.
 */
export const QUERY_DEBOUNCE_MS = 100

/** How long a peer that might be a Tsunagi node has to identify itself before it is queried as a BEAM node. */
export const HELLO_TIMEOUT_MS = 1_000

const QUERY_TIMEOUT_MS = 5_000

const VISIBLE = atom('visible')
const HIDDEN = atom('hidden')
const NODE_TYPE = atom('node_type')
const CONNECTION_ID = atom('connection_id')
/** A Map, because the node's `keys` option applies to plain objects. */
const INFO = new Map<Term, Term>([
  [NODE_TYPE, true],
  [CONNECTION_ID, true],
])

/** Calls a function in the `erlang` module on a connected node. */
export type ErlangCall = (node: Atom, name: string, args: readonly Term[], timeout: number) => Promise<Term>

interface PeerView {
  readonly hidden: boolean
  /** The connection ID. A change means that the node reconnected between two queries. */
  readonly connection: number | undefined
}

interface Neighbor {
  /** The earliest time at which the peer may be queried. */
  readonly from: number
  asking: boolean
  /** Whether the first query has completed or failed. */
  asked: boolean
  nodes: Map<string, PeerView>
}

/**
 * Queries connected BEAM nodes for the nodes they know: on connect, whenever any node connects, and periodically.
 * Visible nodes are always added to the mesh. Hidden nodes are added only if their host's EPMD marks them as Tsunagi
 * nodes, because shells and C nodes are hidden for a reason. If a query fails, the previous result stays valid.
 */
export class BeamPeerPoller {
  readonly #clock: Clock
  readonly #refreshMs: number
  readonly #ask: ErlangCall
  readonly #learned: LearnedNames
  readonly #marks: EpmdMarkCache
  readonly #neighbors = new Map<Atom, Neighbor>()
  #timer: Timer | undefined
  #dueInMs = Number.POSITIVE_INFINITY

  /** @param refresh milliseconds between requests; Infinity: only when a node connects */
  constructor(clock: Clock, refresh: number, ask: ErlangCall, learned: LearnedNames, marks: EpmdMarkCache) {
    this.#clock = clock
    this.#refreshMs = refresh
    this.#ask = ask
    this.#learned = learned
    this.#marks = marks
    marks.onOurs = (name) => this.#addMarked(name)
  }

  /**
   * Handles a new connection. Only peers that accept spawn requests are queried, because C and Java nodes do not reply.
   * `mayBeTsunagi` delays the query, so that a Tsunagi node can identify itself first.
   */
  up(link: Link, mayBeTsunagi: boolean): void {
    const from = this.#clock.now() + (mayBeTsunagi ? HELLO_TIMEOUT_MS : 0)
    if ((link.flags & DFLAG.SPAWN) !== 0n) {
      this.#neighbors.set(link.peer, { from, asking: false, asked: false, nodes: new Map() })
    }
    if (this.#neighbors.size > 0) this.#schedule(QUERY_DEBOUNCE_MS)
  }

  /** Whether we are waiting for a peer's first reply, or for an EPMD lookup of a node that it reported. */
  get isAsking(): boolean {
    return this.#marks.isAsking || [...this.#neighbors.values()].some(({ asked }) => !asked)
  }

  /** Stops querying a peer that has disconnected or turned out to be a Tsunagi node, which sends its own reports. */
  drop(peer: Atom): void {
    this.#neighbors.delete(peer)
    this.#prune()
    if (this.#neighbors.size === 0) this.#cancel()
  }

  /** Queries a peer immediately, because it knows a node that has just come up. */
  askNow(peer: Atom): void {
    const neighbor = this.#neighbors.get(peer)
    if (neighbor === undefined) return
    // The reply to the query in flight may be stale.
    if (neighbor.asking) this.#schedule(QUERY_DEBOUNCE_MS)
    else void this.#query(peer, neighbor)
  }

  close(): void {
    this.#cancel()
    this.#neighbors.clear()
    this.#marks.close()
  }

  #cancel(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#dueInMs = Number.POSITIVE_INFINITY
  }

  #schedule(ms: number): void {
    if (ms >= this.#dueInMs || ms === Number.POSITIVE_INFINITY) return
    this.#timer?.cancel()
    this.#dueInMs = ms
    this.#timer = this.#clock.after(ms, () => {
      this.#cancel()
      this.#schedule(this.#refreshMs)
      const now = this.#clock.now()
      for (const [peer, neighbor] of this.#neighbors) {
        if (now >= neighbor.from) void this.#query(peer, neighbor)
        else this.#schedule(neighbor.from - now)
      }
    })
  }

  async #query(peer: Atom, neighbor: Neighbor): Promise<void> {
    if (neighbor.asking) return
    neighbor.asking = true
    try {
      const seen = await this.#fetchNodes(peer)
      if (this.#neighbors.get(peer) === neighbor) this.#applyResult(peer, neighbor, seen)
    } catch {
      // The peer is down, busy or rejects the query. Its previous result stays valid until it disconnects.
    } finally {
      neighbor.asking = false
      neighbor.asked = true
    }
  }

  async #fetchNodes(peer: Atom): Promise<Map<string, PeerView>> {
    try {
      return readInfo(await this.#ask(peer, 'nodes', [[VISIBLE, HIDDEN], INFO], QUERY_TIMEOUT_MS))
    } catch (error) {
      // erlang:nodes/2 was added in OTP 25.1.
      if (!hasCode(error, 'ERR_RPC_UNDEF')) throw error
      const ask = async (kind: Atom): Promise<Term> => await this.#ask(peer, 'nodes', [kind], QUERY_TIMEOUT_MS)
      const [visible, hidden] = await Promise.all([ask(VISIBLE), ask(HIDDEN)])
      return new Map([...readNames(hidden, true), ...readNames(visible, false)])
    }
  }

  #applyResult({ name: reporter }: Atom, neighbor: Neighbor, seen: Map<string, PeerView>): void {
    const before = neighbor.nodes
    neighbor.nodes = seen

    for (const [name, { connection }] of before) {
      const now = seen.get(name)
      if (now === undefined || now.connection !== connection) this.#learned.remove(reporter, name)
    }

    for (const [name, { hidden }] of seen) {
      if (this.#learned.has(reporter, name)) continue
      if (!hidden) this.#learned.add(reporter, name, 'passive')
      else if (this.#marks.isOurs(name)) this.#learned.add(reporter, name, 'active')
    }
    this.#prune()
  }

  /** Adds a hidden node that turned out to be a Tsunagi node. */
  #addMarked(name: string): void {
    for (const [{ name: reporter }, { nodes }] of this.#neighbors) {
      if (nodes.get(name)?.hidden === true) this.#learned.add(reporter, name, 'active')
    }
  }

  #prune(): void {
    const neighbors = [...this.#neighbors.values()]
    this.#marks.keep((name) => neighbors.some(({ nodes }) => nodes.get(name)?.hidden === true))
  }
}

/** Parses the result of `erlang:nodes/2`: `[{Name, #{node_type => …, connection_id => …}}]`. */
function readInfo(answer: Term): Map<string, PeerView> {
  const seen = new Map<string, PeerView>()
  if (!Array.isArray(answer)) return seen
  for (const entry of answer.slice(0, MAX_NAMES) as Term[]) {
    const [name, info] = isTuple(entry) ? entry : []
    if (!isNodeName(name)) continue
    const hidden = readInfoField(info, NODE_TYPE) !== VISIBLE
    const connection = readInfoField(info, CONNECTION_ID)
    seen.set(name.name, { hidden, connection: typeof connection === 'number' ? connection : undefined })
  }
  return seen
}

/** Parses the result of `erlang:nodes/1`. */
function readNames(answer: Term, hidden: boolean): [string, PeerView][] {
  if (!Array.isArray(answer)) return []
  const names = (answer.slice(0, MAX_NAMES) as Term[]).filter(isNodeName)
  return names.map(({ name }) => [name, { hidden, connection: undefined }])
}

function isNodeName(name: Term): name is Atom {
  return isAtom(name) && splitNodeName(name.name) !== undefined
}

/** Reads a value from an atom-keyed map, whichever form the node's options decoded the map to. */
function readInfoField(info: Term, key: Atom): Term {
  if (info instanceof Map) return mapGet(info, key)
  if (typeof info !== 'object' || info === null || !Object.hasOwn(info, key.name)) return undefined
  return (info as Record<string, Term>)[key.name]
}

/** Maximum number of concurrent EPMD queries. */
const MAX_IN_FLIGHT = 8

/** A lookup that takes longer is probably for an unreachable host, such as a laptop with a remote shell. */
const SLOW_LOOKUP_MS = 2_000

/** Maximum backoff between queries for a name that is not marked as a Tsunagi node. */
export const MAX_BACKOFF_MS = 60_000

/** Asks the EPMD on a node's host whether the node is marked as a Tsunagi node. */
export type MarkLookup = (name: string, signal: AbortSignal) => Promise<boolean>

interface Mark {
  state: 'ours' | 'asking' | 'unknown'
  /** The earliest time for the next query. */
  next: number
  pause: number
}

/**
 * Caches which hidden nodes are Tsunagi nodes, according to their host's EPMD. Names that are unmarked or not found are
 * queried again with exponential backoff, because a different node can take over a name.
 */
export class EpmdMarkCache {
  /** Called once for each name that turns out to be a Tsunagi node, unless `isOurs` already returned true for it. */
  onOurs: (name: string) => void = () => {}
  readonly #clock: Clock
  readonly #ask: MarkLookup
  readonly #initialBackoffMs: number
  readonly #marks = new Map<string, Mark>()
  readonly #queue = new Set<string>()
  readonly #closing = new AbortController()
  #inFlight = 0
  #askedAt = 0

  constructor(clock: Clock, initialBackoffMs: number, ask: MarkLookup) {
    this.#clock = clock
    this.#initialBackoffMs = Math.min(initialBackoffMs, MAX_BACKOFF_MS)
    this.#ask = ask
  }

  /** Whether an answer is expected soon. */
  get isAsking(): boolean {
    return this.#inFlight > 0 && this.#clock.now() - this.#askedAt < SLOW_LOOKUP_MS
  }

  /** Whether a name is known to belong to a Tsunagi node. If not, queries its EPMD, subject to the backoff. */
  isOurs(name: string): boolean {
    const mark = getOrAdd(this.#marks, name, () => ({ state: 'unknown', next: 0, pause: this.#initialBackoffMs }))
    if (mark.state === 'unknown' && this.#clock.now() >= mark.next) {
      mark.state = 'asking'
      this.#queue.add(name)
      this.#pump()
    }
    return mark.state === 'ours'
  }

  /** Forgets the names that no peer reports any more. */
  keep(isReported: (name: string) => boolean): void {
    for (const name of this.#marks.keys()) {
      if (isReported(name)) continue
      this.#marks.delete(name)
      this.#queue.delete(name)
    }
  }

  close(): void {
    this.#closing.abort()
    this.#marks.clear()
    this.#queue.clear()
  }

  #pump(): void {
    for (const name of this.#queue) {
      if (this.#inFlight >= MAX_IN_FLIGHT) return
      this.#queue.delete(name)
      this.#inFlight++
      this.#askedAt = this.#clock.now()
      void this.#lookUp(name)
    }
  }

  async #lookUp(name: string): Promise<void> {
    // If the lookup fails, treat the name as unmarked.
    const ours = await this.#ask(name, this.#closing.signal).catch(() => false)
    this.#inFlight--

    const mark = this.#marks.get(name)
    if (mark?.state === 'asking' && !this.#queue.has(name)) {
      mark.state = ours ? 'ours' : 'unknown'
      mark.next = this.#clock.now() + mark.pause
      mark.pause = Math.min(mark.pause * 2, MAX_BACKOFF_MS)
      if (ours) this.onOurs(name)
    }
    this.#pump()
  }
}
