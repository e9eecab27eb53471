import { errorMessage } from '../../base/errors.ts'
import { addListeners, Callbacks } from '../../base/events.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isCliNode } from '../../base/node-name.ts'
import type { Topology } from '../../cluster/topology.ts'
import type { TopologyEvents } from '../../cluster/topology-reports.ts'
import type { LocalNodeEvents } from '../../erlang/peers/node-reports.ts'
import { internalsOf } from '../../node/internals.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { PubSubEvents } from '../../pubsub/pubsub-reports.ts'
import { loggableKey } from '../../store/engine/loggable-key.ts'
import type { Store } from '../../store/store.ts'
import type { StoreEvents } from '../../store/values/store-core.ts'
import { type EventReport, truncateReason } from '../schema/report.ts'
import { truncate } from '../schema/shape.ts'
import type { EventKind, TimelineEvent } from '../schema/view.ts'
import { getAbsenceTracker, inferIsRunning } from './absences.ts'
import type { ObservedNode } from './observed-node.ts'

/** Precedes the key in the event about a failed refresh, which `redaction.ts` removes. */
export const REFRESH_FAILED = 'could not recompute'

export interface JournalEntry {
  readonly kind: EventKind
  readonly severity: TimelineEvent['severity']
  readonly text: string
  readonly reason?: string | null
  /** The node the entry is about, if any. */
  readonly peer?: string | null
}

/** Identical entries within this window are merged into one event with a count. */
const MERGE_WINDOW_MS = 10 * 60_000
/** Node up and down events use a shorter window, so that each one is listed unless the connection is flapping. */
const CONNECTION_MERGE_WINDOW_MS = 10_000

interface StoredEvent {
  readonly key: string
  event: EventReport
}

/** The most recent events on one node. */
export class Journal {
  readonly #capacity: number
  readonly #wallClock: () => number
  /** Keyed by ID, with the most recently changed event last. */
  readonly #events = new Map<number, StoredEvent>()
  /** The most recent event for each deduplication key. */
  readonly #last = new Map<string, StoredEvent>()
  #id = 0
  #revision = 0
  readonly #listeners = new Callbacks<[]>()

  /** @param wallClock returns milliseconds since 1970 */
  constructor(wallClock: () => number, capacity = 200) {
    this.#wallClock = wallClock
    this.#capacity = capacity
  }

  /** Adds an entry. Entries about CLI nodes are ignored: running the CLI every minute would evict all other events. */
  add({ kind, severity, text, reason = null, peer = null }: JournalEntry): void {
    if (peer !== null && isCliNode(peer)) return

    const at = this.#wallClock()
    const shortReason = reason === null ? null : truncateReason(reason)
    const details = { kind, severity, peer, text: truncate(text, 300), reason: shortReason }
    const key = JSON.stringify([kind, peer, details.text, details.reason])
    const before = this.#last.get(key)
    const window = kind === 'node-up' || kind === 'node-down' ? CONNECTION_MERGE_WINDOW_MS : MERGE_WINDOW_MS
    const revision = ++this.#revision

    if (before !== undefined && at - before.event.lastAt < window) {
      before.event = { ...before.event, revision, lastAt: at, count: before.event.count + 1 }
      this.#events.delete(before.event.id)
      this.#events.set(before.event.id, before)
    } else {
      const id = ++this.#id
      const stored = { key, event: { id, revision, at, lastAt: at, count: 1, ...details } }
      this.#events.set(id, stored)
      this.#last.set(key, stored)
      this.#dropOldest()
    }

    this.#listeners.call()
  }

  /** The last `limit` events that are new or have changed since a revision, ordered by revision. */
  since(revision: number, limit: number): EventReport[] {
    return [...this.#events.values()].flatMap(({ event }) => (event.revision > revision ? event : [])).slice(-limit)
  }

  /** Calls the listener after each entry, until the returned function is called. */
  follow(listener: () => void): () => void {
    return this.#listeners.add(listener)
  }

  #dropOldest(): void {
    for (const [id, stored] of this.#events) {
      if (this.#events.size <= this.#capacity) return
      this.#events.delete(id)
      if (this.#last.get(stored.key) === stored) this.#last.delete(stored.key)
    }
  }
}

/** The minimum interval between two entries about messages dropped for the same cause. */
const DROP_ENTRY_INTERVAL_MS = 5000

/** Writes the events of a node to its journal, including events from its open topologies, pub/subs and stores. */
export class JournalWriter {
  readonly #node: ObservedNode
  readonly #journal: Journal
  /** The open topologies, pub/subs and stores being watched, each with a function that removes its listeners. */
  readonly #parts = new Map<Topology | PubSub | Store, () => void>()
  readonly #stop: () => void

  constructor(node: ObservedNode, journal: Journal) {
    this.#node = node
    this.#journal = journal
    const absences = getAbsenceTracker(node)
    this.#stop = addListeners<LocalNodeEvents>(node, {
      nodeup: (peer, { nodeType }) => {
        const text = nodeType === 'hidden' ? `${peer} is up (hidden)` : `${peer} is up`
        journal.add({ kind: 'node-up', severity: 'good', peer, text })
      },
      nodedown: (peer, { reason }) => {
        const isGraceful = reason === 'replaced' || absences.hasLeft(peer) || internalsOf(node).clusters.isForeign(peer)
        const severity = isGraceful ? 'info' : 'error'
        journal.add({ kind: 'node-down', severity, peer, text: `${peer} is down`, reason })
      },
      'connect-failed': (peer, error) => {
        if (internalsOf(node).clusters.isForeign(peer)) return
        // The node's departure is already in the journal, so failed reconnects add nothing unless it is running again.
        if (inferIsRunning(error.code) !== true && absences.isGone(peer)) return
        const text = `could not connect to ${peer}`
        journal.add({ kind: 'dial-failed', severity: 'warning', peer, text, reason: error.reason })
      },
      'accept-failed': (address, error) => {
        const text = `a connection from ${address ?? 'an unknown address'} was refused`
        journal.add({ kind: 'accept-failed', severity: 'warning', text, reason: errorMessage(error) })
      },
      'send-failed': (peer, _dropped, error) => {
        const text = `messages to ${peer} were dropped`
        journal.add({ kind: 'send-failed', severity: 'warning', peer, text, reason: errorMessage(error) })
      },
      'certificate-expiring': ({ subject }, days) => {
        const text = days <= 0 ? `the certificate of ${subject} has expired` : `the certificate of ${subject} expires`
        const reason = days <= 0 ? null : days <= 1 ? 'within a day' : `in ${Math.ceil(days)} days`
        journal.add({ kind: 'certificate', severity: days <= 0 ? 'error' : 'warning', text, reason })
      },
    })

    this.followOpenParts()
  }

  /** Starts listening to components opened since the last call, and stops listening to closed components. */
  followOpenParts(): void {
    const [topologies, pubsubs, stores] = [this.#node.topologies(), this.#node.pubsubs(), this.#node.stores()]
    for (const topology of topologies) getOrAdd(this.#parts, topology, () => this.#topology(topology))
    for (const pubsub of pubsubs) getOrAdd(this.#parts, pubsub, () => this.#pubsub(pubsub))
    for (const store of stores) getOrAdd(this.#parts, store, () => this.#store(store))

    const open = new Set([...topologies, ...pubsubs, ...stores])
    for (const [part, stop] of this.#parts) {
      if (open.has(part)) continue
      stop()
      this.#parts.delete(part)
    }
  }

  close(): void {
    this.#stop()
    for (const stop of this.#parts.values()) stop()
    this.#parts.clear()
  }

  #topology(topology: Topology): () => void {
    const { name } = topology
    const add = (text: string, peer: string | null = null): void => {
      this.#journal.add({ kind: 'topology', severity: 'info', peer, text: `topology ${name} ${text}` })
    }

    return addListeners<TopologyEvents>(topology, {
      found: (node) => add(`found ${node.name}`, node.name),
      lost: (node) => add(`no longer finds ${node}`, node),
      paused: () => add('was paused'),
      resumed: () => add('was resumed'),
      'discovery-failed': (error) => {
        const text = `the lookup of topology ${name} failed`
        const reason = errorMessage(error.cause ?? error)
        this.#journal.add({ kind: 'discovery-failed', severity: 'warning', text, reason })
      },
    })
  }

  #pubsub(pubsub: PubSub): () => void {
    const { clock } = internalsOf(this.#node)
    const drops = new LogThrottle()
    const add = (severity: 'good' | 'warning', text: string, reason: string | null = null): void => {
      this.#journal.add({ kind: 'pubsub', severity, text: `pub/sub ${pubsub.name} ${text}`, reason })
    }

    return addListeners<PubSubEvents>(pubsub, {
      'engine-up': () => add('good', 'is connected'),
      'engine-down': (error) => add('warning', 'is disconnected', error === undefined ? null : errorMessage(error)),
      dropped: ({ cause }) => {
        if (drops.every(DROP_ENTRY_INTERVAL_MS, clock.now(), cause)) add('warning', 'dropped messages', cause)
      },
    })
  }

  #store(store: Store): () => void {
    const add = (severity: TimelineEvent['severity'], text: string, reason: string | null = null): void => {
      this.#journal.add({ kind: 'store', severity, text: `store ${store.name} ${text}`, reason })
    }
    return addListeners<StoreEvents>(store, {
      loader: (loader) => {
        const isOnServer = store.engine !== 'mesh'
        if (loader === undefined) add('warning', isOnServer ? 'has lost its server' : 'has no loader')
        else add('info', isOnServer ? `is connected to ${loader}` : `now has ${loader} as its loader`)
      },
      failed: (error) => add('error', 'cannot accept writes', error.message),
      recovered: () => add('good', 'accepts writes again'),
      'refresh-failed': (key, error) => {
        const shown = loggableKey(store.name, key) ?? 'a value'
        add('warning', `${REFRESH_FAILED} ${shown}`, errorMessage(error))
      },
    })
  }
}
