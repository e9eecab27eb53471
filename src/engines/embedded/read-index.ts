import type { Deferred } from '../../base/wait.ts'
import type { Version } from '../../store/engine/version.ts'
import type {
  ReadIndexReply,
  ReadIndexRequest,
  ReplicaMessage,
  VoterReadIndexRequest,
} from './replication/log/messages.ts'
import type { IndexQuery } from './replication/raft/leader.ts'
import type { Replica } from './replication/raft/replica.ts'

type ReadMessage = ReadIndexRequest | VoterReadIndexRequest | ReadIndexReply
type Send = (to: string, message: ReplicaMessage) => void
type ReadResult = Pick<Deferred<void>, 'resolve' | 'reject'>

/** A batch of reads on this node that waits for earlier writes. */
interface PendingRead extends IndexQuery {
  readonly id: number
  /** The last write request that this node had submitted when the reads began. */
  readonly lastRequest: number
  readonly result: ReadResult
  readonly signal: AbortSignal
  /** The loader that was asked; undefined until then. */
  loader: string | undefined
  /** The loader's reply. */
  index: Version | undefined
}

/**
 * A follower's unanswered requests. A reply also answers all earlier requests, so those in between are not kept. The
 * oldest is kept because under a steady stream of requests, the latest might never be the one that is confirmed.
 */
interface PeerRequests {
  /** The incarnation of the follower's store, which numbers the requests. */
  readonly client: string
  oldest: IndexQuery & { readonly id: number }
  latest: IndexQuery & { readonly id: number }
}

export function isReadMessage(message: ReplicaMessage): message is ReadMessage {
  return message.kind === 'read-index' || message.kind === 'voter-read-index' || message.kind === 'read-index-reply'
}

/**
 * Raft's read index (Ongaro 2014, section 6.4). The reader asks the loader for the
 * last entry of its log, and reads locally once it has applied that entry. Nothing is appended or saved.
 * The loader replies only when a quorum has confirmed that it still leads.
 *
 * The reply is the end of the log rather than the commit index, because a follower whose copy completes a majority
 * acknowledges its own write before the loader learns of the commit. The request follows this node's pending writes on
 * the same connection, so the reply covers them too.
 */
export class ReadIndex {
  readonly #replica: Replica
  readonly #send: Send
  readonly #reads = new Set<PendingRead>()
  /** Used on the loader. */
  readonly #requests = new Map<string, PeerRequests>()
  #lastId = 0
  #askedAt = Number.NEGATIVE_INFINITY

  constructor(replica: Replica, send: Send) {
    this.#replica = replica
    this.#send = send
  }

  /** See `StoreEngine.catchUp`. The wait makes progress only in {@link advance}. */
  add(signal: AbortSignal, result: ReadResult): void {
    const lastRequest = this.#replica.requests.lastSubmitted
    this.#reads.add({ id: ++this.#lastId, lastRequest, result, signal, loader: undefined, index: undefined })
  }

  receive(peer: string, message: ReadMessage, now: number): void {
    if (message.kind === 'read-index-reply') {
      for (const read of this.#reads) {
        if (read.loader === peer && read.id <= message.id) read.index ??= message.index
      }
      return
    }

    const client = this.#replica.peers.get(peer)?.client
    if (client === undefined) return
    // A read renews the reader's roles.
    this.#replica.owners.contacted(peer, now)
    const pending = this.#requests.get(peer)
    if (pending?.client !== client) this.#requests.set(peer, { client, oldest: message, latest: message })
    else if (message.id > pending.latest.id) pending.latest = message
  }

  /**
   * Sends requests and replies, and resolves the reads that are done. Call it after the replica has flushed, and flush
   * again if the replica is then `busy`.
   */
  advance(): void {
    for (const [peer, pending] of this.#requests) {
      const { client, oldest, latest } = pending
      if (this.#replica.peers.get(peer)?.client !== client || this.#answer(peer, latest)) this.#requests.delete(peer)
      else if (oldest !== latest && this.#answer(peer, oldest)) pending.oldest = latest
    }

    let unanswered: PendingRead | undefined
    for (const read of this.#reads) {
      if (read.signal.aborted) this.#reads.delete(read)
      else this.#advanceRead(read)
      if (read.loader !== undefined && read.index === undefined && this.#reads.has(read)) unanswered = read
    }

    // A loader forgets a follower's requests when it drops the follower, which the follower does not always notice.
    const { loader, now, options } = this.#replica
    if (unanswered === undefined || loader === undefined || loader === options.self) return
    if (now - this.#askedAt >= options.heartbeat) this.#ask(loader, unanswered)
  }

  close(error: Error): void {
    for (const { result } of this.#reads) result.reject(error)
    this.#reads.clear()
  }

  #answer(peer: string, request: PeerRequests['latest']): boolean {
    const index = this.#replica.readIndexFor(peer, request)
    if (index !== undefined) this.#send(peer, { kind: 'read-index-reply', id: request.id, index })
    return index !== undefined
  }

  #advanceRead(read: PendingRead): void {
    const { loader, options, requests, table } = this.#replica

    // After a failover, the previous loader's index may never be reached, or may miss the new loader's writes.
    if (read.loader !== loader) {
      read.loader = undefined
      read.index = undefined
    }
    if (loader === undefined || !requests.hasSent(read.lastRequest)) return

    if (loader === options.self) {
      read.loader = loader
      read.index ??= this.#replica.readIndexFor(loader, read)
    } else if (read.loader === undefined) {
      read.loader = loader
      this.#ask(loader, read)
    }

    if (read.index === undefined || table.lastApplied.compare(read.index) < 0) return
    this.#reads.delete(read)
    read.result.resolve()
  }

  #ask(loader: string, { id }: PendingRead): void {
    const term = this.#replica.election.votingTerm
    this.#askedAt = this.#replica.now
    this.#send(loader, term === undefined ? { kind: 'read-index', id } : { kind: 'voter-read-index', id, term })
  }
}
