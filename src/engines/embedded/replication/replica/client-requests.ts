import type { Version } from '../../../../store/engine/version.ts'
import type { PeerLimits, Refusal, ReplicaAction, RequestOptions } from '../log/actions.ts'
import { type Increment, type LogEntry, type Operation, type Origin, type Outcome, sizeOf } from '../log/log.ts'
import type { LeaseAnswer, LeaseLost, LeaseRequest, LeaseVerdict, Refused, Request } from '../log/messages.ts'

/** Only the leader that granted a write's `lease` accepts it, because no other knows whether it was invalidated. */
interface PendingWrite extends Omit<Request, keyof Origin> {
  readonly bytes: number
  sent: boolean
  isResent: boolean
  outcome: Outcome | undefined
  /** The value written by an increment. */
  written: Uint8Array | undefined
  /** The index at which the outcome was decided, in the log of the current leader. */
  index: number
}

/**
 * The client side of replication: this node's unacknowledged writes, and the leases it holds or waits for. Writes and
 * leases share one increasing sequence of request numbers.
 */
export class ClientRequests {
  /** The number of the last write that was submitted. */
  lastSubmitted = 0
  readonly #client: string
  /** Flow-control window. Writes beyond it are queued here, so that the leader does not have to reject them. */
  readonly #window: { readonly requests: number; readonly bytes: number }
  readonly #emit: (action: ReplicaAction) => void
  readonly #writes = new Map<number, PendingWrite>()
  readonly #unsent = new Set<number>()
  /** Writes that were sent and have no outcome yet. */
  #inFlight = { requests: 0, bytes: 0 }
  /** Writes that are applied locally but have not reached their requested durability yet. */
  readonly #applied = new Set<number>()
  readonly #waitingLeases = new Map<number, LeaseRequest>()
  readonly #unsentLeases = new Set<number>()
  /** Lease requests that were answered with a value that may not have been replicated to this node yet. */
  readonly #awaitingValue = new Map<number, Version>()
  readonly #heldLeases = new Set<number>()

  constructor(client: string, limits: PeerLimits, emit: (action: ReplicaAction) => void) {
    this.#client = client
    this.#window = { requests: Math.ceil(limits.requests / 2), bytes: Math.ceil(limits.requestBytes / 2) }
    this.#emit = emit
  }

  /** Whether no write or lease request is pending. */
  get isEmpty(): boolean {
    return this.#writes.size === 0 && this.#waitingLeases.size === 0
  }

  get allSent(): boolean {
    return this.#unsent.size === 0 && this.#unsentLeases.size === 0
  }

  /** Whether all pending writes up to this request have been sent to the current leader. */
  hasSent(request: number): boolean {
    const [firstUnsent] = this.#unsent
    return firstUnsent === undefined || firstUnsent > request
  }

  /** Submits a write. `request` must be higher than all earlier request numbers. */
  submit(request: number, operation: Operation | Increment, options: RequestOptions): void {
    const { durability, lease, fence, enclosingFences } = options
    // A lease is good for one write.
    if (lease !== undefined && !this.#heldLeases.delete(lease)) {
      const message = 'the lease expired before the value was written'
      return this.#emit({ kind: 'refused', request, code: 'ERR_COMPUTE_TIMEOUT', message })
    }

    const bytes = sizeOf({ operation })
    const progress = { sent: false, isResent: false, outcome: undefined, written: undefined, index: 0 }
    this.#writes.set(request, {
      operation,
      all: durability === 'all',
      bytes,
      fence,
      enclosingFences,
      lease,
      ...progress,
    })
    this.#unsent.add(request)
    this.lastSubmitted = request
  }

  /** Drops a write after its caller has given up. It can still take effect. */
  forget(request: number): void {
    const write = this.#writes.get(request)
    if (write === undefined) return
    this.#removeFromWindow(write)
    this.#writes.delete(request)
    this.#unsent.delete(request)
    this.#applied.delete(request)
  }

  requestLease(request: LeaseRequest): void {
    this.#waitingLeases.set(request.request, request)
    this.#unsentLeases.add(request.request)
  }

  /** Releases a lease or cancels the wait for it. Returns whether the leader must be notified. */
  endLease(request: number): boolean {
    this.#awaitingValue.delete(request)
    if (this.#waitingLeases.delete(request)) return !this.#unsentLeases.delete(request)
    return this.#heldLeases.delete(request)
  }

  /** Queues all unanswered requests for the new leader, in their original order. */
  leaderChanged(): void {
    this.#inFlight = { requests: 0, bytes: 0 }

    // Rebuild the set to keep it in request order: resent writes precede the writes that were never sent.
    this.#unsent.clear()

    for (const [request, write] of this.#writes) {
      write.isResent ||= write.sent
      write.sent = false
      if (write.outcome === undefined) this.#unsent.add(request)
    }

    this.#awaitingValue.clear()
    for (const request of this.#waitingLeases.keys()) this.#unsentLeases.add(request)
  }

  /** Yields the writes to send now: as many as fit in the window, or all of them. */
  *takeWrites(ignoresWindow: boolean): Generator<Request, void, undefined> {
    for (const request of this.#unsent) {
      const write = this.#writes.get(request) as PendingWrite
      const { requests, bytes } = this.#inFlight
      const isFull = requests >= this.#window.requests || bytes + write.bytes > this.#window.bytes
      if (!ignoresWindow && isFull && requests > 0) return

      this.#unsent.delete(request)
      write.sent = true
      this.#inFlight.requests++
      this.#inFlight.bytes += write.bytes

      const { operation, lease, fence, enclosingFences, all, isResent } = write
      const [floor = request] = this.#writes.keys()
      yield { client: this.#client, request, floor, operation, lease, fence, enclosingFences, all, isResent }
    }
  }

  /** Yields the lease requests to send now. */
  *takeLeases(): Generator<LeaseRequest, void, undefined> {
    for (const request of this.#unsentLeases) {
      this.#unsentLeases.delete(request)
      yield this.#waitingLeases.get(request) as LeaseRequest
    }
  }

  /** Records that a write was applied at `index` of the leader's log. `entry` is undefined if it came in a snapshot. */
  decided(request: number, outcome: Outcome, index: number, entry?: LogEntry): void {
    const write = this.#writes.get(request)
    if (write === undefined || write.outcome !== undefined) return

    // A duplicate of the request has a different version from the outcome, and its value was not written.
    if (write.operation.kind === 'increment' && entry?.version.equals(outcome.version)) {
      write.written = entry.operation.kind === 'write' ? entry.operation.writes[0]?.bytes : undefined
    }

    this.#removeFromWindow(write)
    write.outcome = outcome
    write.index = index
    this.#unsent.delete(request)
    this.#applied.add(request)
  }

  /**
   * Called when a snapshot has replaced the table. Recorded indexes may refer to another leader's log, so they are
   * reset to the snapshot's last index.
   */
  tableReplaced(lastIncluded: Version, outcomeOf: (request: number) => Outcome | undefined): void {
    for (const [request, write] of this.#writes) {
      write.index = lastIncluded.sequence
      const outcome = outcomeOf(request)
      if (outcome !== undefined) this.decided(request, outcome, lastIncluded.sequence)
    }
  }

  /**
   * Reports writes that have reached their durability, and leases whose values have arrived.
   *
   * @param allIndex see `Replica.allIndex`. Every other durability is reached when the write is applied
   */
  settle(lastApplied: Version, allIndex: number): void {
    for (const request of this.#applied) {
      const { outcome, written, index, all } = this.#writes.get(request) as PendingWrite
      if (outcome === undefined || (all ? allIndex : lastApplied.sequence) < index) continue
      this.forget(request)
      this.#emit({ kind: 'settled', request, outcome, written })
    }
    for (const [request, version] of this.#awaitingValue) {
      if (lastApplied.compare(version) < 0) continue
      this.#awaitingValue.delete(request)
      this.#waitingLeases.delete(request)
      this.#emit({ kind: 'lease', request, verdict: { kind: 'value', version } })
    }
  }

  /** Handles the leader's response to a request. */
  answered(message: Refused | LeaseAnswer | LeaseLost): void {
    if (message.kind === 'refused') this.#refuse(message.request, message)
    else if (message.kind === 'lease-answer') this.#leaseAnswered(message.request, message.answer)
    else if (this.#heldLeases.delete(message.request)) this.#emit({ kind: 'lease-lost', request: message.request })
  }

  #refuse(request: number, refusal: Refusal): void {
    const { code, message } = this.#writes.get(request)?.isResent ? toUnknownOutcome(refusal) : refusal
    if (this.#writes.has(request)) this.forget(request)
    else if (!this.#waitingLeases.delete(request)) return
    this.#unsentLeases.delete(request)
    this.#awaitingValue.delete(request)
    this.#emit({ kind: 'refused', request, code, message })
  }

  /** Rejects all unsent writes and all pending lease requests. */
  refuseAll(refusal: Refusal): void {
    for (const request of [...this.#unsent, ...this.#waitingLeases.keys()]) this.#refuse(request, refusal)
  }

  #leaseAnswered(request: number, verdict: LeaseVerdict): void {
    if (!this.#waitingLeases.has(request)) return
    if (verdict.kind === 'value') {
      this.#awaitingValue.set(request, verdict.version)
      return
    }
    this.#waitingLeases.delete(request)
    this.#unsentLeases.delete(request)
    if (verdict.kind === 'granted') this.#heldLeases.add(request)
    this.#emit({ kind: 'lease', request, verdict })
  }

  #removeFromWindow(write: PendingWrite): void {
    if (!write.sent || write.outcome !== undefined) return
    write.sent = false
    this.#inFlight.requests--
    this.#inFlight.bytes -= write.bytes
  }
}

/**
 * A leader's refusal covers only its own copy of a resent write. An earlier leader's copy can still be
 * committed, so the caller must not get a code that means "not applied".
 */
function toUnknownOutcome(refusal: Refusal): Refusal {
  const { code, message } = refusal
  if (code === 'ERR_NO_LOADER' || code === 'ERR_NO_QUORUM' || code === 'ERR_STORE_DISK') return refusal
  if (code === 'ERR_STORE_SPLIT') return refusal
  // The holder of an ended lease asks for the key again, and gets its own value if that was stored.
  if (code === 'ERR_COMPUTE_TIMEOUT') return refusal
  return {
    code: 'ERR_NO_LOADER',
    message: `the previous loader may have applied the write, and the current one rejected it: ${message}`,
  }
}

interface ClientBacklog {
  /** The size of each request in bytes. */
  readonly requests: Map<number, number>
  bytes: number
}

/**
 * The leader's record of each peer's writes that are appended but not yet applied. Per-node limits keep one node from
 * starving the rest.
 */
export class RequestBacklog {
  readonly #limits: PeerLimits
  readonly #clients = new Map<string, ClientBacklog>()

  constructor(limits: PeerLimits) {
    this.#limits = limits
  }

  /** Whether the request is already in the log, which happens when a client reconnects and resends it. */
  has({ client, request }: Request): boolean {
    return this.#clients.get(client)?.requests.has(request) === true
  }

  /** Returns false if the client has reached its limit. */
  add({ client, request, operation }: Request): boolean {
    const bytes = sizeOf({ operation })
    const known = this.#clients.get(client)
    if (known === undefined) {
      this.#clients.set(client, { requests: new Map([[request, bytes]]), bytes })
      return true
    }
    if (known.requests.size >= this.#limits.requests || known.bytes + bytes > this.#limits.requestBytes) return false
    known.requests.set(request, bytes)
    known.bytes += bytes
    return true
  }

  applied({ client, request }: LogEntry): void {
    const known = this.#clients.get(client)
    const bytes = known?.requests.get(request)
    if (known === undefined || bytes === undefined) return
    known.requests.delete(request)
    known.bytes -= bytes
    if (known.requests.size === 0) this.#clients.delete(client)
  }
}
