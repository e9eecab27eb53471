import type { Clock } from './clock.ts'
import { setLatest } from './maps.ts'
import { plainAddress } from './node-name.ts'
import { ScanResistantMap } from './scan-resistant-map.ts'

/** Options for {@link FailureBudget}. */
export interface FailureBudgetOptions {
  readonly clock: Clock
  /** The burst size: how many consecutive failures an address is allowed. `Infinity` disables the limit. */
  readonly maxFailures: number
  /** How long an empty budget takes to refill completely, in milliseconds. It refills gradually. */
  readonly refillMs: number
  /** The maximum number of addresses to track. Default 10,000. */
  readonly addresses?: number
}

interface Bucket {
  left: number
  at: number
}

/**
 * A per-address token bucket for failures, which slows down brute-force guessing. IPv6 addresses are grouped by /64,
 * which may be a whole network with many machines. An address that has succeeded before is therefore limited only by
 * its own failures, so that its neighbors cannot lock it out.
 */
export class FailureBudget {
  readonly #clock: Clock
  readonly #capacity: number
  readonly #refillMs: number
  readonly #maxAddresses: number
  readonly #buckets: ScanResistantMap<string, Bucket>
  /** Addresses that have succeeded, ordered by their last success. */
  readonly #succeeded = new Map<string, true>()

  constructor({ clock, maxFailures: most, refillMs: per, addresses = 10_000 }: FailureBudgetOptions) {
    this.#clock = clock
    this.#capacity = most
    this.#refillMs = per
    this.#maxAddresses = addresses
    this.#buckets = new ScanResistantMap(addresses, (bucket) => this.#remaining(bucket) >= most)
  }

  /** Returns the milliseconds until an address may try again. 0 means now. */
  retryAfterMs(address: string): number {
    const plain = normalizeAddress(address)
    const bucket = this.#buckets.get(this.#succeeded.has(plain) ? plain : addressBlock(plain))
    if (bucket === undefined) return 0
    const left = this.#remaining(bucket)
    return left >= 1 ? 0 : ((1 - left) * this.#refillMs) / this.#capacity
  }

  /** Records a failure. Returns the address's remaining budget. */
  charge(address: string): number {
    if (this.#capacity === Number.POSITIVE_INFINITY) return this.#capacity
    const plain = normalizeAddress(address)
    const block = addressBlock(plain)
    const left = this.#charge(block)
    return block !== plain && this.#succeeded.has(plain) ? this.#charge(plain) : left
  }

  /** Records that an address has succeeded. */
  recordSuccess(address: string): void {
    const plain = normalizeAddress(address)
    if (plain !== addressBlock(plain)) setLatest(this.#succeeded, plain, true, this.#maxAddresses)
  }

  #charge(key: string): number {
    const bucket = this.#buckets.get(key) ?? { left: this.#capacity, at: this.#clock.now() }
    bucket.left = Math.max(0, this.#remaining(bucket) - 1)
    bucket.at = this.#clock.now()
    this.#buckets.set(key, bucket)
    return Math.floor(bucket.left)
  }

  #remaining({ left, at }: Bucket): number {
    return Math.min(this.#capacity, left + ((this.#clock.now() - at) * this.#capacity) / this.#refillMs)
  }
}

function normalizeAddress(address: string): string {
  return plainAddress(address).toLowerCase()
}

/**
 * Returns the address block that shares a budget. The owner of one IPv6 address usually controls its whole /64.
 * Link-local addresses are tracked individually, because all machines on a network share that /64.
 */
export function addressBlock(address: string): string {
  const plain = normalizeAddress(address)
  if (!plain.includes(':') || /^fe[89ab]/.test(plain)) return plain
  const [head = '', tail] = plain.split('::')
  const left = head === '' ? [] : head.split(':')
  const right = tail === undefined || tail === '' ? [] : tail.split(':')
  const zeros = Array.from({ length: Math.max(0, 8 - left.length - right.length) }, () => '0')
  return `${[...left, ...(tail === undefined ? [] : zeros), ...right].slice(0, 4).join(':')}::/64`
}
