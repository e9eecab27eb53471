import { type Deferred, deferred } from '../../base/wait.ts'
import { atom } from '../../term/index.ts'
import type { EngineContext } from '../engine.ts'
import type { Message, ReadIndexReply, ReadIndexRequest } from '../replication/messages.ts'
import type { Replica } from '../replication/replica.ts'
import type { Version } from '../version.ts'
import type { PendingCalls } from './pending-calls.ts'

/** Nodes that list this feature understand `read-index` messages. Nodes of version 0.3.0 and older do not. */
const READ_INDEX_FEATURE = 'store-read-index'

/** A batch of reads on this node that waits for earlier writes. */
interface PendingRead {
  readonly id: number
  /** The last write request that this node had submitted when the reads began. */
  readonly lastRequest: number
  readonly result: Deferred<void>
  readonly signal: AbortSignal
  /** The loader that was asked; undefined until then. */
  loader: string | undefined
  /** The loader's reply. */
  index: Version | undefined
}

/**
 * Raft's read index (Ongaro 2014, section 6.4), for stores with and without members. The reader asks the loader for the
 * last entry of its log, and reads locally once it has applied that entry. Nothing is appended or saved, and no third
 * node is involved, so a busy follower delays no reads but its own.
 *
 * The reply is the end of the log rather than the commit index, because a follower whose copy completes a majority
 * acknowledges its own write before the loader learns of the commit. The request follows this node's pending writes on
 * the same connection, so the reply covers them too.
 */
export class ReadIndex {
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #calls: PendingCalls
  readonly #send: (to: string, message: Message) => void
  readonly #reads = new Set<PendingRead>()
  /** On the loader: each follower's latest unanswered request. Its reply also answers the earlier ones. */
  readonly #requests = new Map<string, number>()
  #lastId = 0

  constructor(
    context: EngineContext,
    replica: Replica,
    calls: PendingCalls,
    send: (to: string, message: Message) => void,
  ) {
    this.#context = context
    this.#replica = replica
    this.#calls = calls
    this.#send = send
  }

  /** See `StoreEngine.catchUp`. The wait makes progress only in {@link advance}. */
  wait(signal: AbortSignal): Promise<void> {
    const read: PendingRead = {
      id: ++this.#lastId,
      lastRequest: this.#replica.requests.lastSubmitted,
      result: deferred(),
      signal,
      loader: undefined,
      index: undefined,
    }
    this.#reads.add(read)
    return read.result.promise
  }

  receive(peer: string, message: ReadIndexRequest | ReadIndexReply): void {
    if (message.kind === 'read-index') {
      if (this.#replica.peers.has(peer)) this.#requests.set(peer, message.id)
      return
    }
    for (const read of this.#reads) {
      if (read.loader === peer && read.id <= message.id) read.index ??= message.index
    }
  }

  /** Sends requests and replies, and resolves the reads that are done. Call it after the replica has flushed. */
  advance(): void {
    for (const [peer, id] of this.#requests) {
      const index = this.#replica.readIndexFor(peer)
      if (index !== undefined) this.#send(peer, { kind: 'read-index-reply', id, index })
      if (index !== undefined || !this.#replica.peers.has(peer)) this.#requests.delete(peer)
    }

    for (const read of this.#reads) {
      if (read.signal.aborted) this.#reads.delete(read)
      else this.#advanceRead(read)
    }
  }

  close(error: Error): void {
    for (const { result } of this.#reads) result.reject(error)
    this.#reads.clear()
  }

  #advanceRead(read: PendingRead): void {
    const { leader, requests, table } = this.#replica

    // After a failover, the previous loader's index may never be reached, or may miss the new loader's writes.
    if (read.loader !== leader) {
      read.loader = undefined
      read.index = undefined
    }
    if (leader === undefined || !requests.hasSent(read.lastRequest)) return

    if (leader === this.#context.host.name) {
      read.loader = leader
      read.index ??= this.#replica.readIndexFor(leader)
    } else if (read.loader === undefined) {
      read.loader = leader
      this.#ask(leader, read)
    }

    if (read.index === undefined || table.lastApplied.compare(read.index) < 0) return
    this.#reads.delete(read)
    read.result.resolve()
  }

  #ask(loader: string, read: PendingRead): void {
    const link = this.#context.host.serviceHost.linkTo(atom(loader))
    if (link?.supports(READ_INDEX_FEATURE)) return this.#send(loader, { kind: 'read-index', id: read.id })

    // An older loader orders an empty write instead. That gives the same guarantee at the cost of a log entry.
    this.#reads.delete(read)
    const applied = this.#calls.submit([], { durability: 'local', signal: read.signal })
    applied.then(() => read.result.resolve(), read.result.reject)
  }
}
