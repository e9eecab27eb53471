import { isCliNode, splitNodeName } from '../../base/node-name.ts'
import type { JournalEntry } from '../report/journal.ts'
import type { EventReport } from '../schema/report.ts'
import type { TimelineEvent, TimelineView } from '../schema/view.ts'

/** Reports from several nodes about the same change are merged if they fall within this window. */
const MERGE_WINDOW_MS = 10_000
/** A longer window, for changes that nodes notice only at their next lookup or heartbeat. */
const SLOW_MERGE_WINDOW_MS = 30_000
/** BEAM nodes keep no journal, so their changes are detected at the next poll, with up to this much delay. */
const MAX_BEAM_DETECTION_DELAY_MS = 20_000
/** The maximum number of nodes listed in an event. */
const MAX_LISTED_NODES = 20
/** The maximum number of journal entries merged into one event. */
const MAX_MERGED_ENTRIES = 2000

/** Kinds of events that are about the connection of the reporting node to its peer. */
const LINK_KINDS: ReadonlySet<string> = new Set(['node-up', 'node-down', 'dial-failed'])

interface MergedEvent {
  event: TimelineEvent
  /** The journal entries merged into this event, each identified by node, run and ID. */
  readonly origins: Set<string>
  /** All reporting nodes and all peers they reported on. The lists in `event` are truncated. */
  readonly reporters: Set<string>
  readonly peers: Set<string>
  /** The affected connections, each identified by the reporting node and its peer. */
  readonly links: Set<string>
}

function linkKey(reporter: string, peer: string | null): string {
  return `${reporter} ${peer}`
}

/** Builds the text of an event that several nodes report, such as `a and b lost c`. */
function describeMergedEvent({ event, peers, reporters }: MergedEvent, nameOf: (node: string) => string): string {
  const { kind, reason, severity } = event
  const formatNodes = (nodes: ReadonlySet<string>, max: number): string => {
    if (nodes.size > max) return `${nodes.size} nodes`
    const names = [...nodes].map(nameOf)
    const last = names.pop() ?? ''
    return names.length === 0 ? last : `${names.join(', ')} and ${last}`
  }

  const reporterNames = formatNodes(reporters, 2)
  const peerNames = formatNodes(peers, 4)
  if (kind === 'node-up') return `${reporterNames} connected to ${peerNames}`
  if (kind === 'dial-failed') return `${reporterNames} could not connect to ${peerNames}`
  if (reason === 'disconnect') return `${reporterNames} disconnected from ${peerNames}`
  if (reason === 'replaced') return `${peerNames} replaced its connection to ${reporterNames}`
  return severity === 'info' ? `${peerNames} left` : `${reporterNames} lost ${peerNames}`
}

/**
 * Merges the journals of all nodes into one list of the most recent events, with one event for each change of the
 * cluster.
 */
export class Timeline {
  readonly #capacity: number
  readonly #nameOf: (node: string) => string
  /** Keyed by ID, with the most recently changed event last. */
  readonly #events = new Map<number, MergedEvent>()
  readonly #byOrigin = new Map<string, MergedEvent>()
  #cursor: number
  #view: TimelineView | undefined
  #changes: TimelineEvent[] = []

  /**
   * @param start milliseconds since 1970. Cursors start from it, so that they also increase across restarts.
   * @param nameOf formats a node name for event descriptions
   */
  constructor(start: number, capacity = 1000, nameOf = (node: string): string => node) {
    this.#cursor = Math.floor(start) * 1000
    this.#capacity = capacity
    this.#nameOf = nameOf
  }

  get view(): TimelineView {
    this.#view ??= { events: Array.from(this.#events.values(), ({ event }) => event) }
    return this.#view
  }

  /** Adds a journal entry of a node, or merges it with an existing event. Its times must be on this node's clock. */
  add(node: string, run: string, entry: EventReport): void {
    if (entry.peer !== null && isCliNode(entry.peer)) return

    const origin = JSON.stringify([node, run, entry.id])
    const merged = this.#byOrigin.get(origin) ?? this.#findShared(node, entry)
    if (merged === undefined) return this.#insert(node, origin, entry)

    const { event, links, origins, peers, reporters } = merged
    if (origins.has(origin) && entry.count <= event.count && entry.lastAt <= event.lastAt) return

    origins.add(origin)
    this.#byOrigin.set(origin, merged)

    // The other end of the same connection adds no information.
    if (peers.has(node)) return

    reporters.add(node)
    links.add(linkKey(node, entry.peer))
    if (entry.peer !== null) peers.add(entry.peer)

    // BEAM nodes cannot detect a graceful shutdown, so a report of one takes precedence over theirs.
    const outcome = entry.severity === 'info' && entry.reason !== 'replaced' ? entry : event
    merged.event = {
      ...event,
      cursor: ++this.#cursor,
      nodes: [...reporters].slice(0, MAX_LISTED_NODES),
      peers: [...peers].slice(0, MAX_LISTED_NODES),
      at: Math.min(event.at, entry.at),
      lastAt: Math.max(event.lastAt, entry.lastAt),
      count: Math.max(event.count, entry.count),
      severity: outcome.severity,
      reason: outcome.reason,
    }

    this.#events.delete(event.id)
    this.#events.set(event.id, merged)
    this.#changed(merged)
  }

  /** Adds an event observed from here, for a node that keeps no journal. */
  note(node: string, now: number, { kind, severity, text, reason = null, peer = null }: JournalEntry): void {
    const at = peer !== null && LINK_KINDS.has(kind) ? this.#estimateTime(kind, peer, now) : now
    const entry = { id: ++this.#cursor, revision: 0, at, lastAt: at, count: 1, kind, severity, text, reason, peer }
    this.add(node, 'seen', entry)
  }

  /** Returns when other nodes saw the same change, which is more accurate than the polling time. */
  #estimateTime(kind: string, peer: string, now: number): number {
    for (const { event, peers } of [...this.#events.values()].reverse()) {
      if (event.kind === kind && peers.has(peer) && now - event.lastAt <= MAX_BEAM_DETECTION_DELAY_MS)
        return Math.min(now, event.lastAt)
    }
    return now
  }

  /** Events that are new or have changed since a cursor, ordered by cursor. */
  since(cursor: number): TimelineEvent[] {
    return this.view.events.filter((event) => event.cursor > cursor)
  }

  /** The latest version of each event that is new or has changed since the last call. */
  takeChanges(): TimelineEvent[] {
    const latest = new Map(this.#changes.map((event) => [event.id, event]))
    this.#changes = []
    return [...latest.values()].sort((a, b) => a.cursor - b.cursor)
  }

  #insert(node: string, origin: string, { at, lastAt, count, kind, severity, peer, text, reason }: EventReport): void {
    const cursor = ++this.#cursor
    const peers = peer === null ? [] : [peer]
    const merged: MergedEvent = {
      event: { id: cursor, cursor, at, lastAt, count, nodes: [node], peer, peers, kind, severity, text, reason },
      origins: new Set([origin]),
      reporters: new Set([node]),
      peers: new Set(peers),
      links: new Set([linkKey(node, peer)]),
    }

    this.#events.set(cursor, merged)
    this.#byOrigin.set(origin, merged)
    for (const [id, oldest] of this.#events) {
      if (this.#events.size <= this.#capacity) break
      this.#events.delete(id)
      for (const it of oldest.origins) this.#byOrigin.delete(it)
    }

    this.#changed(merged)
  }

  /** Finds an existing event that describes the same change. */
  #findShared(node: string, entry: EventReport): MergedEvent | undefined {
    const isSame = LINK_KINDS.has(entry.kind) ? isSameConnection : isSameStatement
    for (const merged of [...this.#events.values()].reverse()) {
      if (merged.event.kind !== entry.kind || merged.origins.size >= MAX_MERGED_ENTRIES) continue
      if (isSame(merged, node, entry)) return merged
    }
    return undefined
  }

  #changed(merged: MergedEvent): void {
    if (LINK_KINDS.has(merged.event.kind))
      merged.event = { ...merged.event, text: describeMergedEvent(merged, this.#nameOf) }
    this.#view = undefined
    this.#changes.push(merged.event)
    if (this.#changes.length > this.#capacity) this.#changes.shift()
  }
}

/** Whether another node has reported the same fact about a shared resource, such as a store's new loader. */
function isSameStatement({ event, reporters }: MergedEvent, node: string, { at, text }: EventReport): boolean {
  return event.text === text && !reporters.has(node) && Math.abs(event.lastAt - at) <= SLOW_MERGE_WINDOW_MS
}

/**
 * Whether an entry belongs to the same connection change. Both ends report each connection, and a node that starts,
 * stops or is partitioned affects many connections.
 */
function isSameConnection(
  { event, links, peers, reporters }: MergedEvent,
  node: string,
  { at, kind, peer, reason, severity }: EventReport,
): boolean {
  if (peer === null || Math.abs(event.lastAt - at) > MERGE_WINDOW_MS || links.has(linkKey(node, peer))) return false
  if (peers.has(peer)) return true
  // This is either the other end of a known connection, or a newly started node connecting to all its peers.
  if (links.has(linkKey(peer, node)) || (kind === 'node-up' && peers.has(node))) return true
  const isSimultaneous = Math.abs(event.at - at) <= MERGE_WINDOW_MS && event.severity === severity
  return (
    isSimultaneous && reporters.has(node) && stripPeerName(event.reason, event.peer) === stripPeerName(reason, peer)
  )
}

/** Strips the peer's name from a reason, so that identical failures on different connections can be grouped. */
function stripPeerName(reason: string | null, peer: string | null): string | null {
  const { alive, host } = splitNodeName(peer ?? '') ?? {}
  if (reason === null || alive === undefined || host === undefined) return reason
  return reason.replaceAll(`${alive}@${host}`, '').replaceAll(`"${alive}"`, '').replaceAll(host, '')
}
