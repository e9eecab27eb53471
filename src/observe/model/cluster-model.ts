import { groupBy } from '../../base/maps.ts'
import { compareNames, isCliNode } from '../../base/node-name.ts'
import { SAME_DEPARTURE_WINDOW_MS } from '../report/absences.ts'
import type { DepartureReport } from '../schema/report.ts'
import type { OddPair } from '../schema/view.ts'
import { KnownNode } from './known-node.ts'

/** How long a node stays in the model after it goes down. */
const DOWN_NODE_TTL_MS = 10 * 60_000
const MAX_NODES = 500

/**
 * Every cluster node known to the local node. The views, the verdict and the charts are all derived from this model.
 */
export class ClusterModel {
  readonly self: KnownNode
  readonly #nodes = new Map<string, KnownNode>()
  readonly #isForeign: (name: string) => boolean
  #departures: ReadonlyMap<string, DepartureReport> = new Map()

  /** @param isForeign whether a node belongs to another cluster. BEAM nodes report such nodes among their peers */
  constructor(self: string, now: number, isForeign: (name: string) => boolean = () => false) {
    this.#isForeign = isForeign
    this.self = new KnownNode(self, true, now)
    this.self.state = 'self'
    this.#nodes.set(self, this.self)
  }

  get nodes(): Iterable<KnownNode> {
    return this.#nodes.values()
  }

  get size(): number {
    return this.#nodes.size
  }

  find(name: string): KnownNode | undefined {
    return this.#nodes.get(name)
  }

  /** This node first, then by name. */
  sorted(): KnownNode[] {
    return [...this.#nodes.values()].sort((a, b) => {
      return Number(b.isSelf) - Number(a.isSelf) || compareNames(a.name, b.name)
    })
  }

  /** Nodes with a current report, sorted. */
  reporting(): KnownNode[] {
    return this.sorted().filter((node) => node.sees !== undefined)
  }

  /** Returns the nodes that report a connection to the named node. */
  seenBy(name: string): string[] {
    return [...this.nodes].flatMap((node) => (node.sees?.has(name) ? node.name : [])).sort(compareNames)
  }

  /** Whether any node is connected to the named node. */
  isUp(name: string): boolean {
    const node = this.#nodes.get(name)
    return node !== undefined && (node.isSelf || node.state === 'connected' || node.state === 'remote')
  }

  /** The latest reported departure of each node that is not up. */
  get departures(): Iterable<DepartureReport> {
    return [...this.#departures.values()].filter(({ node }) => !this.isUp(node) && !this.#isForeign(node))
  }

  /** Derives the state of each node from the links that this node and the others report. */
  update(now: number): void {
    this.#departures = latestDepartures(this.#nodes.values())
    const own = new Map(this.self.links.map((link) => [link.to, link]))
    const seen = new Set<string>()
    for (const { answeredAt, sees = [] } of this.#nodes.values()) {
      // A stale report may still list a node that has gone down since the report was made.
      for (const name of sees) if ((this.#departures.get(name)?.at ?? 0) <= answeredAt) seen.add(name)
    }

    const wanted = this.#wanted()
    const lost = new Set<string>()
    for (const { left, node, ours } of this.#departures.values()) if (!left && ours) lost.add(node)
    this.#makeRoom(seen, lost)
    for (const name of [...seen, ...lost, ...wanted, ...own.keys()]) this.#add(name, now)
    for (const name of this.#nodes.keys()) if (this.#isForeign(name)) this.#nodes.delete(name)

    for (const node of [...this.#nodes.values()]) {
      if (node.isSelf) continue

      const link = own.get(node.name)
      if (link?.state === 'connected') {
        node.setState('connected', now)
        node.rtt = link.rtt ?? undefined
        if (this.self.reports.tsunagiPeers.has(node.name)) node.markAsTsunagi()
        continue
      }

      if (node.state === 'connected') node.disconnected()
      if (seen.has(node.name)) node.setState('remote', now)
      else if (link?.state === 'barred') node.setState('barred', now)
      else if (wanted.has(node.name)) node.setState('connecting', now)
      else node.setState('down', now)

      if (node.answer.state !== 'none') node.fail('none', 'it is not connected')
      const isForgotten = node.state === 'down' && now - node.since > DOWN_NODE_TTL_MS && !lost.has(node.name)
      if (isForgotten) this.#nodes.delete(node.name)
    }
  }

  /** Nodes that some node is trying to connect to. */
  #wanted(): Set<string> {
    const wanted = new Set<string>()
    for (const { links, sees } of this.#nodes.values()) {
      if (sees === undefined) continue
      for (const { state, to, wantedBy } of links) {
        if (wantedBy.length > 0 && state !== 'barred' && state !== 'connected') wanted.add(to)
      }
    }
    return wanted
  }

  /** Forgets nodes that have left, if they would keep running or lost nodes out of the model. */
  #makeRoom(seen: ReadonlySet<string>, lost: ReadonlySet<string>): void {
    const added = [...seen, ...lost].filter((name) => !this.#nodes.has(name) && !isCliNode(name)).length
    for (const { isSelf, name, state } of this.#nodes.values()) {
      if (this.#nodes.size + added <= MAX_NODES) return
      if (!isSelf && state === 'down' && !seen.has(name) && !lost.has(name)) this.#nodes.delete(name)
    }
  }

  #add(name: string, now: number): void {
    if (this.#nodes.has(name) || this.#nodes.size >= MAX_NODES || isCliNode(name) || this.#isForeign(name)) return
    this.#nodes.set(name, new KnownNode(name, false, now))
  }
}

/** Returns each node's latest departure. It is graceful if any observer saw a graceful shutdown or a replacement. */
function latestDepartures(nodes: Iterable<KnownNode>): ReadonlyMap<string, DepartureReport> {
  const all = [...nodes].flatMap(({ reports }) => reports.departures)
  const latest = new Map<string, DepartureReport>()
  for (const [node, seen] of groupBy(all, ({ node }) => node)) {
    const last = seen.reduce((a, b) => (b.at > a.at ? b : a))
    const same = seen.filter(({ at }) => last.at - at < SAME_DEPARTURE_WINDOW_MS)
    const at = Math.min(...same.map(({ at }) => at))
    latest.set(node, { ...last, at, left: same.some(({ left }) => left) })
  }

  return latest
}

const MAX_PAIRS = 100
/** Nodes report at slightly different times, so a disagreement is ignored until it has lasted this long. */
const SETTLE_TIME_MS = 2000

/**
 * Finds pairs of running nodes that should be connected, but where one node does not report the connection. A
 * connection is expected if the node is trying to connect, if the peer reports it, or if both are visible BEAM nodes.
 */
export class OddPairDetector {
  /** The disagreements that have lasted long enough to report. */
  pairs: readonly OddPair[] = []
  /** Whether any disagreement is still too recent to report. */
  isPending = false
  /** Every current disagreement. Its `since` is when it was first seen. */
  #found: ReadonlyMap<string, OddPair> = new Map()

  update(model: ClusterModel, now: number): void {
    const found = new Map<string, OddPair>()
    for (const node of model.nodes) {
      if (node.sees === undefined) continue
      for (const other of findMissingPeers(node, node.sees, model)) {
        if (found.size >= MAX_PAIRS) break
        const kind = model.find(other)?.sees?.has(node.name) === true ? 'asymmetric' : 'missing'
        const key = `${node.name} ${other}`
        found.set(key, { kind, from: node.name, to: other, since: this.#found.get(key)?.since ?? now })
      }
    }

    this.#found = found
    const all = [...found.values()].sort((a, b) => a.since - b.since)
    this.isPending = all.some(({ from, since }) => now - since < SETTLE_TIME_MS && !isCliNode(from))
    this.pairs = all.filter((pair) => isSettled(pair, model, now))
  }
}

/** Returns the running nodes that a node should be connected to but is not. */
function findMissingPeers(node: KnownNode, sees: ReadonlySet<string>, model: ClusterModel): string[] {
  const wanted = new Set<string>()
  const barred = new Set<string>()
  for (const { state, to, wantedBy } of node.links) {
    if (state === 'barred') barred.add(to)
    else if (wantedBy.length > 0) wanted.add(to)
  }

  const missed: string[] = []
  for (const other of model.nodes) {
    if (other === node || sees.has(other.name) || barred.has(other.name) || !model.isUp(other.name)) continue
    const isReported = other.sees?.has(node.name) === true
    const areVisible = isVisibleBeam(node, model) && isVisibleBeam(other, model)
    if (isReported || wanted.has(other.name) || areVisible) missed.push(other.name)
  }

  return missed
}

/** Visible BEAM nodes form a full mesh. */
function isVisibleBeam(node: KnownNode, model: ClusterModel): boolean {
  if (!node.isBeam || node.sees === undefined) return false
  return model.self.links.some((link) => link.to === node.name && link.nodeType === 'visible')
}

/** Whether the pair was found long enough ago, and `to` is known to be up from a report made since. */
function isSettled({ since, to }: OddPair, model: ClusterModel, now: number): boolean {
  const isWitness = ({ answeredAt, isSelf, name, sees }: KnownNode): boolean =>
    (isSelf || (sees !== undefined && answeredAt > since)) && (name === to || sees?.has(to) === true)
  return now - since >= SETTLE_TIME_MS && [...model.nodes].some(isWitness)
}
