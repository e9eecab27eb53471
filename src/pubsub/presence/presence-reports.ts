import type { EventEmitter } from 'node:events'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { emit } from '../../base/events.ts'
import { INTERNAL_PROTOCOL } from '../../base/internal-protocol.ts'
import { childLogger, type Logger } from '../../base/logger.ts'
import { AsyncQueue, type BufferedIterator, type QueueOptions } from '../../base/queue.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Diff, Entry } from './entry.ts'
import type { ResolvedPresenceOptions } from './presence-options.ts'
import {
  byTopic,
  type Meta,
  type PresenceDiff,
  type Present,
  presenceDiffBroadcast,
  type TopicDiff,
  type Views,
} from './present.ts'
import { replicaName } from './replicas.ts'
import { type PresenceHost, type RefusalCause, type ShardEvents, shardNumber } from './tracker.ts'

/** The maximum number of remembered warnings. Each warning is logged once per node and cause. */
const MAX_WARNINGS = 10_000

/**
 * Reports changes and problems of a presence: emits events, feeds `watch` iterators, broadcasts `presence_diff`, and
 * logs.
 */
export class PresenceReports {
  readonly #emitter: EventEmitter<PresenceEvents>
  readonly #options: ResolvedPresenceOptions
  readonly #host: PresenceHost
  readonly #logger: Logger
  readonly #views: Views
  readonly #watches = new Map<string, Set<AsyncQueue<PresenceDiff>>>()
  readonly #refused = new Map<RefusalCause, number>()
  readonly #warned = new Set<string>()
  /**
   * Changes that have not been emitted yet. If a listener makes another change, it is emitted after the current one.
   */
  #pending: { readonly shard: number; readonly diff: Diff }[] = []
  #emitting = false
  #changing = false
  #closed = false

  constructor(
    emitter: EventEmitter<PresenceEvents>,
    options: ResolvedPresenceOptions,
    host: PresenceHost,
    views: Views,
  ) {
    this.#emitter = emitter
    this.#options = options
    this.#host = host
    this.#logger = childLogger(internalsOf(host.node).logger, `presence ${options.name}`, { presence: options.name })
    this.#views = views
  }

  /** The number of rejected messages, by cause. */
  get refused(): Partial<Record<RefusalCause, number>> {
    return Object.fromEntries(this.#refused)
  }

  watch(topic: string, present: readonly Present[], options: QueueOptions): PresenceWatch {
    const watches = this.#watches.get(topic) ?? new Set()
    const onClose = (): void => {
      watches.delete(watch)
      if (watches.size === 0) this.#watches.delete(topic)
    }
    const queue = new AsyncQueue<PresenceDiff>({ ...options, onClose, limits: internalsOf(this.#host.node).limits })
    const watch = Object.assign(queue, { present })
    if (watch.closed) return watch
    watches.add(watch)
    this.#watches.set(topic, watches)
    return watch
  }

  /** Emits `closed` and closes the iterators, which still yield what they have buffered. */
  closed(): void {
    this.#closed = true
    for (const watches of [...this.#watches.values()]) for (const watch of [...watches]) watch.close()
    this.#emit('closed')
  }

  /** Returns the callbacks of a shard. */
  ofShard(shard: number): ShardEvents {
    return {
      changed: (diff) => this.#changed(shard, diff),
      refused: (cause, node) => this.#onRefused({ cause, node }),
      failed: (error, node) => this.#onFailed(error, node),
      replica: (what, node) => {
        if (what === 'synced') return this.#emit('synced', node)
        // All shards of a node appear and disappear at about the same time, so only the first shard reports it.
        if (shard !== 0) return
        if (what === 'permdown') this.#warned.delete(`mismatch ${node}`)
        this.#emit(what === 'up' ? 'nodeup' : what === 'down' ? 'nodedown' : 'nodegone', node)
      },
    }
  }

  #changed(shard: number, diff: Diff): void {
    this.#pending.push({ shard, diff })
    if (!this.#changing) this.#emitPending()
  }

  /** Runs `work`, and emits its changes when it has returned. */
  change<T>(work: () => T): T {
    this.#changing = true
    try {
      return work()
    } finally {
      this.#changing = false
      this.#emitPending()
    }
  }

  #emitPending(): void {
    if (this.#emitting) return
    this.#emitting = true
    // The loop includes diffs that listeners add during it.
    for (const { shard, diff } of this.#pending) {
      for (const part of byTopic(diff, (entry, topic) => this.#accepts(shard, entry, topic))) this.#emitDiff(part)
    }
    this.#pending = []
    this.#emitting = false
  }

  #accepts(shard: number, { replica }: Entry, topic: string): boolean {
    if (shardNumber(topic, this.#options.poolSize) === shard) return true
    this.#onMismatch(replicaName(replica), topic)
    return false
  }

  /** Each observer gets its own copy. Converting entries is costly, so it is skipped if nobody would see them. */
  #emitDiff(diff: TopicDiff): void {
    if (this.#closed) return
    const { topic } = diff
    const views = this.#views
    const hasListeners = (event: keyof PresenceEvents): boolean => this.#emitter.listenerCount(event) > 0

    if (hasListeners('leave')) for (const entry of diff.leaves) this.#emit('leave', views.present(entry))
    if (hasListeners('join')) for (const entry of diff.joins) this.#emit('join', views.present(entry))
    if (hasListeners('diff')) this.#emit('diff', views.diff(diff))

    const watches = this.#watches.get(topic)
    if (watches !== undefined) {
      const shared = { bytes: estimateBytes(diff), open: () => views.diff(diff) }
      for (const watch of [...watches]) watch.pushShared(shared)
    }

    if (this.#closed || !this.#options.broadcastDiffs || !this.#host.hasSubscribers(topic)) return
    this.#host.pubsub.localBroadcast(topic, presenceDiffBroadcast(views.diff(diff)), INTERNAL_PROTOCOL)
  }

  #onRefused(refusal: PresenceRefusal): void {
    const { cause, node } = refusal
    this.#refused.set(cause, (this.#refused.get(cause) ?? 0) + 1)
    if (this.#isFirst(`${cause} ${node}`)) {
      this.#logger.warn({ node, cause }, `rejecting messages from ${node}: ${cause}`)
    }
    this.#emit('refused', refusal)
  }

  #onFailed(error: unknown, node: string | undefined): void {
    if (this.#isFirst(`failed ${node}`)) {
      const message = `cannot send to ${node ?? 'the other nodes'}: ${(error as Error).message}`
      this.#logger.warn({ node, err: error }, message)
    }
    this.#emit('send-failed', error, node)
  }

  #onMismatch(node: string, topic: string): void {
    if (!this.#isFirst(`mismatch ${node}`)) return
    const { poolSize } = this.#options
    const message = `${node} has a different poolSize (this node uses ${poolSize}); some of its entries are missing`
    this.#logger.warn({ node, topic }, message)
    this.#emit('mismatch', { node, topic })
  }

  /** Returns true the first time it is called with a given key. */
  #isFirst(key: string): boolean {
    if (this.#warned.has(key)) return false
    if (this.#warned.size >= MAX_WARNINGS) this.#warned.clear()
    this.#warned.add(key)
    return true
  }

  #emit<K extends keyof PresenceEvents>(event: K, ...args: PresenceEvents[K]): void {
    emit(this.#emitter, event, ...args)
  }
}

/** Another node's `poolSize` differs from this node's. */
export interface PresenceMismatch {
  readonly node: string
  /** A topic that the other node keeps in a different shard. */
  readonly topic: string
}

/** A rejected message from another node's tracker. */
export interface PresenceRefusal {
  readonly node: string
  readonly cause: RefusalCause
}

/** Events of a presence with their arguments. */
export interface PresenceEvents<M extends object = Meta> {
  /** An entry was added to a topic. */
  join: [present: Present<M>]
  /**
   * An entry was removed from a topic. After an update, `join` follows; its meta has the old `phx_ref` as
   * `phx_ref_prev`.
   */
  leave: [present: Present<M>]
  /** All changes to a topic from one operation or merge. Emitted after the `leave` and `join` events. */
  diff: [diff: PresenceDiff<M>]
  /** Another node's tracker has sent a message for the first time, or again after `nodedown`. */
  nodeup: [node: string]
  /** Another node's tracker has been silent for `downPeriod`. Its entries are hidden. */
  nodedown: [node: string]
  /**
   * Another node's tracker has left permanently, was restarted, or has been silent for `permdownPeriod`. Its entries
   * are removed.
   */
  nodegone: [node: string]
  /** All entries that another node had when it joined have been received. */
  synced: [node: string]
  /** Another node has a different `poolSize`. Emitted once per node. */
  mismatch: [mismatch: PresenceMismatch]
  /** A message from another node was rejected. */
  refused: [refusal: PresenceRefusal]
  /**
   * The pub/sub threw when a message was sent to a node, or to all if `node` is undefined; for example because the
   * message was too large for the engine. Nodes that missed it request it again.
   */
  'send-failed': [error: unknown, node: string | undefined]
  /** The presence or its pub/sub was closed. */
  closed: []
}

/**
 * An async iterator over the changes of a topic, returned by `presence.watch`. It throws `ERR_LIMIT` if its
 * reader falls too far behind.
 */
export interface PresenceWatch<M extends object = Meta> extends BufferedIterator<PresenceDiff<M>> {
  /** The entries of the topic when the iterator was created. */
  readonly present: readonly Present<M>[]
}
