import type { Clock } from './clock.ts'
import { plainAddress } from './node-name.ts'

/** Options for {@link FailureBudget}. */
export interface FailureBudgetOptions {
  readonly clock: Clock
  /** The burst size: how many consecutive failures an address is allowed. `Infinity` disables the limit. */
  readonly most: number
  /** How long an empty budget takes to refill completely, in milliseconds. It refills gradually. */
  readonly per: number
  /** The maximum number of addresses to track. The least recently failed address is evicted first. Default 10,000. */
  readonly addresses?: number
}

interface Account {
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
  readonly #most: number
  readonly #per: number
  readonly #addresses: number
  /** Ordered by their last failure. */
  readonly #accounts = new Map<string, Account>()
  /** Addresses that have succeeded, ordered by their last success. */
  readonly #proven = new Set<string>()

  constructor({ clock, most, per, addresses = 10_000 }: FailureBudgetOptions) {
    this.#clock = clock
    this.#most = most
    this.#per = per
    this.#addresses = addresses
  }

  /** Returns the milliseconds until an address may try again. 0 means now. */
  wait(address: string): number {
    const plain = plainOf(address)
    const account = this.#accounts.get(this.#proven.has(plain) ? plain : blockOf(plain))
    if (account === undefined) return 0
    const left = this.#left(account)
    return left >= 1 ? 0 : ((1 - left) * this.#per) / this.#most
  }

  /** Records a failure. Returns the address's remaining budget. */
  charge(address: string): number {
    if (this.#most === Number.POSITIVE_INFINITY) return this.#most
    const plain = plainOf(address)
    const block = blockOf(plain)
    const left = this.#charge(block)
    return block !== plain && this.#proven.has(plain) ? this.#charge(plain) : left
  }

  /** Records that an address has succeeded. */
  prove(address: string): void {
    const plain = plainOf(address)
    if (plain === blockOf(plain)) return
    this.#proven.delete(plain)
    this.#proven.add(plain)
    if (this.#proven.size > this.#addresses) this.#proven.delete(this.#proven.values().next().value as string)
  }

  #charge(key: string): number {
    const account = this.#accounts.get(key) ?? { left: this.#most, at: this.#clock.now() }
    account.left = Math.max(0, this.#left(account) - 1)
    account.at = this.#clock.now()
    this.#accounts.delete(key)
    this.#accounts.set(key, account)
    if (this.#accounts.size > this.#addresses) this.#accounts.delete(this.#accounts.keys().next().value as string)
    return Math.floor(account.left)
  }

  #left({ left, at }: Account): number {
    return Math.min(this.#most, left + ((this.#clock.now() - at) * this.#most) / this.#per)
  }
}

function plainOf(address: string): string {
  return plainAddress(address).toLowerCase()
}

/**
 * Returns the address block that shares a budget. The owner of one IPv6 address usually controls its whole /64.
 * Link-local addresses are tracked individually, because all machines on a network share that /64.
 */
export function blockOf(address: string): string {
  const plain = plainOf(address)
  if (!plain.includes(':') || /^fe[89ab]/.test(plain)) return plain
  const [head = '', tail] = plain.split('::')
  const left = head === '' ? [] : head.split(':')
  const right = tail === undefined || tail === '' ? [] : tail.split(':')
  const zeros = Array.from({ length: Math.max(0, 8 - left.length - right.length) }, () => '0')
  return `${[...left, ...(tail === undefined ? [] : zeros), ...right].slice(0, 4).join(':')}::/64`
}
