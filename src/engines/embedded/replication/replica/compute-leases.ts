import { getOrAdd } from '../../../../base/maps.ts'
import { keyWithin } from '../../../../store/engine/namespace-keys.ts'
import type { Version } from '../../../../store/engine/version.ts'
import { CLEAR_MARKER, NO_VERSION, type Operation } from '../log/log.ts'
import type { LeaseAnswer, LeaseLost, LeaseRequest, Refused } from '../log/messages.ts'

/** A request that holds the lease of its key, or waits for the key's value. */
interface LeaseClaim {
  readonly node: string
  readonly request: LeaseRequest
  /** Undefined until the leader starts granting leases. */
  readonly lease: KeyLease | undefined
  /** The key was deleted while this claim held the lease. */
  isInvalidated?: boolean
}

interface KeyLease {
  readonly key: string
  /** Undefined while the computed value is being replicated. */
  holder: LeaseClaim | undefined
  /** When the holder loses the lease. */
  until: number
  /** The version of the computed value, until it is applied. */
  result: Version | undefined
  /** In arrival order. */
  readonly waiting: Set<LeaseClaim>
}

/** Maximum number of keys being computed concurrently. */
const MAX_LEASES = 1_000_000

/**
 * Stampede protection: grants one node at a time the lease to compute a key's value. Leases exist only in the leader's
 * memory, and a new leader starts with none, so there is at most one lease per key and term. A lease ends with its
 * leader, because only that leader has seen every deletion since the grant, and deleting a missing key changes no
 * version. A computed value is written only if its lease is held here, and its key was neither written nor deleted.
 *
 * A lease is identified by its holder's node and request number.
 */
export class ComputeLeaseTable {
  readonly #limit: number
  readonly #versionOf: (key: string) => Version | undefined
  readonly #reply: (node: string, message: LeaseAnswer | LeaseLost | Refused) => void
  readonly #leases = new Map<string, KeyLease>()
  readonly #claims = new Map<string, Map<number, LeaseClaim>>()
  /** Requests received before the leader could grant leases. */
  readonly #deferred = new Set<LeaseClaim>()
  #isOpen = false

  /**
   * @param limit maximum number of leases that one node can hold or wait for
   * @param versionOf returns the current version of a key, or undefined if the key has no value
   */
  constructor(
    limit: number,
    versionOf: (key: string) => Version | undefined,
    reply: (node: string, message: LeaseAnswer | LeaseLost | Refused) => void,
  ) {
    this.#limit = limit
    this.#versionOf = versionOf
    this.#reply = reply
  }

  /** Starts granting leases. Call it once the table contains everything that earlier leaders committed. */
  open(now: number): void {
    if (this.#isOpen) return
    this.#isOpen = true
    for (const claim of this.#deferred) {
      this.#drop(claim)
      this.request(claim.node, claim.request, now)
    }
  }

  request(node: string, request: LeaseRequest, now: number): void {
    if (!this.#isOpen) {
      if (this.#accepts(node, request)) this.#deferred.add(this.#claim(node, request, undefined))
      return
    }

    const { key, newerThan } = request
    const current = this.#versionOf(key)
    if (current !== undefined && isNewer(current, newerThan)) {
      return this.#answer(node, request.request, { kind: 'value', version: current })
    }

    const known = this.#leases.get(key)
    if (known !== undefined && !request.wait) return this.#answer(node, request.request, { kind: 'held' })
    if (!this.#accepts(node, request)) return
    if (known !== undefined) {
      known.waiting.add(this.#claim(node, request, known))
      return
    }

    const lease: KeyLease = { key, holder: undefined, until: 0, result: undefined, waiting: new Set() }
    this.#leases.set(key, lease)
    this.#grant(lease, this.#claim(node, request, lease), now)
  }

  get isEmpty(): boolean {
    return this.#claims.size === 0
  }

  isHeld(node: string, request: number, key: string): boolean {
    const claim = this.#claims.get(node)?.get(request)
    return claim !== undefined && claim.lease?.holder === claim && claim.lease.key === key
  }

  /** Called with each request before it is appended. Returns the operation to append. */
  screen(node: string, lease: number | undefined, operation: Operation): Operation {
    if (this.#leases.size === 0) return operation
    for (const { holder } of invalidatedBy(operation, this.#leases))
      if (holder !== undefined) holder.isInvalidated = true
    const isInvalidated = lease !== undefined && this.#claims.get(node)?.get(lease)?.isInvalidated
    return isInvalidated ? withImpossibleVersion(operation) : operation
  }

  /** The holder's value was appended to the log. The waiting requests are answered when it is applied. */
  completed(node: string, request: number, version: Version): void {
    const claim = this.#claims.get(node)?.get(request)
    const lease = claim?.lease
    if (claim === undefined || lease?.holder !== claim) return
    this.#drop(claim)
    lease.holder = undefined
    lease.result = version
  }

  /** Called when a write to the key has been applied. */
  applied(key: string, version: Version, now: number): void {
    const lease = this.#leases.get(key)
    if (lease?.result === undefined || version.compare(lease.result) < 0) return
    lease.result = undefined
    const current = this.#versionOf(key)
    for (const claim of lease.waiting) {
      if (current !== undefined && isNewer(current, claim.request.newerThan)) this.#answerValue(claim, current)
    }
    this.#grantNext(lease, now)
  }

  /** Releases a lease or cancels a wait. With `failure`, all waiting requests fail, unless the key was deleted since. */
  end(node: string, request: number, failure: string | undefined, now: number): void {
    const claim = this.#claims.get(node)?.get(request)
    if (claim === undefined) return

    const { lease } = claim
    this.#drop(claim)
    if (lease?.holder !== claim) return

    lease.holder = undefined
    if (failure !== undefined && !claim.isInvalidated) {
      for (const waiting of lease.waiting) {
        this.#drop(waiting)
        this.#answer(waiting.node, waiting.request.request, { kind: 'failed', message: failure, node })
      }
    }

    this.#grantNext(lease, now)
  }

  /** Drops the requests of a disconnected node. Each lease it held passes to the next waiter. */
  nodeDown(node: string, now: number): void {
    const claims = [...(this.#claims.get(node)?.values() ?? [])]
    // The node's own waiting claims go first, so that no lease passes to one of them.
    for (const claim of claims) this.#drop(claim)
    for (const claim of claims) {
      if (claim.lease?.holder !== claim) continue
      claim.lease.holder = undefined
      this.#grantNext(claim.lease, now)
    }
  }

  /** Revokes expired leases and grants them to the next waiter. */
  tick(now: number): void {
    for (const lease of [...this.#leases.values()]) {
      const { holder } = lease
      if (holder === undefined || now < lease.until) continue
      this.#drop(holder)
      lease.holder = undefined
      this.#reply(holder.node, { kind: 'lease-lost', request: holder.request.request })
      this.#grantNext(lease, now)
    }
  }

  #grantNext(lease: KeyLease, now: number): void {
    if (lease.holder !== undefined || lease.result !== undefined) return
    const current = this.#versionOf(lease.key)
    for (const claim of lease.waiting) {
      if (current === undefined || !isNewer(current, claim.request.newerThan)) {
        lease.waiting.delete(claim)
        return this.#grant(lease, claim, now)
      }
      this.#answerValue(claim, current)
    }
    this.#leases.delete(lease.key)
  }

  #grant(lease: KeyLease, claim: LeaseClaim, now: number): void {
    const { node, request } = claim
    lease.holder = claim
    lease.until = now + request.hold
    this.#answer(node, request.request, { kind: 'granted', expected: this.#versionOf(lease.key) ?? 'absent' })
  }

  #answerValue(claim: LeaseClaim, version: Version): void {
    this.#drop(claim)
    this.#answer(claim.node, claim.request.request, { kind: 'value', version })
  }

  #answer(node: string, request: number, answer: LeaseAnswer['answer']): void {
    this.#reply(node, { kind: 'lease-answer', request, answer })
  }

  /** Ignores duplicate request numbers, which a correct node never sends, and rejects requests over the limits. */
  #accepts(node: string, { key, request }: LeaseRequest): boolean {
    const claims = this.#claims.get(node)
    if (claims?.has(request)) return false
    const isFull = !this.#leases.has(key) && this.#leases.size >= MAX_LEASES
    if (!isFull && (claims?.size ?? 0) < this.#limit) return true
    this.#reply(node, { kind: 'refused', request, code: 'ERR_LIMIT', message: 'too many values are being computed' })
    return false
  }

  #claim(node: string, request: LeaseRequest, lease: KeyLease | undefined): LeaseClaim {
    const claim = { node, request, lease }
    getOrAdd(this.#claims, node, () => new Map()).set(request.request, claim)
    return claim
  }

  #drop(claim: LeaseClaim): void {
    this.#deferred.delete(claim)
    claim.lease?.waiting.delete(claim)
    const claims = this.#claims.get(claim.node)
    claims?.delete(claim.request.request)
    if (claims?.size === 0) this.#claims.delete(claim.node)
  }
}

/** Yields the leases whose keys an operation deletes. Their computations may have read their sources too early. */
export function* invalidatedBy<T>(operation: Operation, leases: ReadonlyMap<string, T>): Generator<T> {
  if (operation.kind !== 'write') return
  for (const { key, bytes } of operation.writes) {
    if (bytes !== undefined) continue
    if (leases.has(key)) yield leases.get(key) as T
    if (!key.startsWith(CLEAR_MARKER)) continue

    const namespace = key.slice(CLEAR_MARKER.length)
    for (const [leased, lease] of leases) if (keyWithin(namespace, leased) !== undefined) yield lease
  }
}

/** A missing key has no version that would show a deletion, so an invalidated value expects a version that no key has. */
function withImpossibleVersion(operation: Operation): Operation {
  if (operation.kind !== 'write') return operation
  return { kind: 'write', writes: operation.writes.map((write) => ({ ...write, expected: NO_VERSION })) }
}

function isNewer(current: Version, than: Version | undefined): boolean {
  return than === undefined || current.compare(than) > 0
}
