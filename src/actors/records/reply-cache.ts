import { detachBytes } from '../../base/detach-bytes.ts'
import { asBuffer } from '../../base/layout.ts'
import { AnyKeysTerm } from '../../calls/protocol/call-values.ts'
import { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { Term } from '../../erlang/term/index.ts'
import { isBytes, isPlainObject } from '../../erlang/term/type-guards.ts'
import { type CallHeader, MAX_TIMEOUT_MS } from '../protocol/wire.ts'

/** How long a caller's replies are kept. The margin beyond the longest timeout allows for clock skew between hosts. */
export const REPLY_TTL_MS = 2 * MAX_TIMEOUT_MS

/** A reply of this size is dropped with an extra commit as soon as its caller confirms it. */
const LARGE_REPLY_BYTES = 4096
/** A smaller reply is cheaper to rewrite with each commit than to have its caller confirm it. */
const MIN_CONFIRMED_BYTES = 256

function sizeOf(outcome: unknown): number {
  return (outcome instanceof EncodedTerm ? outcome.bytes : typeof outcome === 'string' ? outcome : '').length
}

/** The outcome of a call that its caller may send again. */
export type SavedReply = readonly [number: number, isError: boolean, outcome: Term, packed?: Uint8Array]

/** A result with a key that is not an atom is stored as its bytes, in the fourth element. */
function pack(reply: SavedReply): SavedReply {
  const [number, , outcome] = reply
  return outcome instanceof AnyKeysTerm ? [number, false, null, outcome.bytes] : reply
}

function unpack(reply: SavedReply): SavedReply {
  const [number, , , packed] = reply
  return packed === undefined ? reply : [number, false, new AnyKeysTerm(asBuffer(packed), [], []) as unknown as Term]
}

/** Detaches the encoded details of an error's description, in place. */
function detachDetails(description: unknown): void {
  if (!Array.isArray(description) && !isPlainObject(description)) return
  for (const [key, detail] of Object.entries(description)) {
    if (detail instanceof EncodedTerm) detail.detach()
    else if (isBytes(detail)) Reflect.set(description, key, detachBytes(detail))
    else detachDetails(detail)
  }
}

/** The stored form of a caller's replies. */
export type StoredReplies = readonly [
  caller: number,
  usedAtSeconds: number,
  lastStored: number,
  replies: readonly SavedReply[],
]

interface CallerReplies {
  readonly caller: number
  /** On the wall clock. */
  usedAt: number
  /** The number of the last call that has run. */
  last: number
  /** The number of the last call that caused a commit, or 0. */
  lastStored: number
  /** In order. */
  replies: SavedReply[]
}

/**
 * Remembers each caller's unacknowledged replies, so that its calls run once and in order.
 *
 * Replies are stored up to the caller's last change, including replies to calls that changed nothing. Otherwise, after
 * a crash, a `remove(x)` that had found nothing would run again after the `add(x)` that followed it.
 */
export class ReplyCache {
  /** A list, because there is one entry per calling node, and a map would cost more memory per actor. */
  #callers: CallerReplies[]

  constructor(stored: readonly StoredReplies[]) {
    this.#callers = stored.map(([caller, usedAtSeconds, lastStored, replies]) => ({
      caller,
      usedAt: usedAtSeconds * 1000,
      last: lastStored,
      lastStored,
      replies: replies.map(unpack),
    }))
  }

  /**
   * Decides what to do with a call whose turn has come: run it, repeat its saved reply, or refuse it because an earlier
   * call has not run yet or a later one already has.
   */
  check({ caller, number, previous }: CallHeader): SavedReply | 'run' | 'out-of-order' {
    const entry = this.#find(caller)
    const last = entry?.last ?? 0
    if (number <= last) return entry?.replies.find((reply) => reply[0] === number) ?? 'out-of-order'
    return previous <= last ? 'run' : 'out-of-order'
  }

  /** Saves the reply to a call that has run, and drops the replies that its caller has received. */
  add({ caller, number, oldest }: CallHeader, isError: boolean, outcome: Term, isStored: boolean, now: number): void {
    const reply: SavedReply = [number, isError, outcome]
    const entry = this.#find(caller)
    if (entry === undefined) {
      const added = { caller, usedAt: now, last: number, lastStored: isStored ? number : 0, replies: [reply] }
      // Unlike `push`, `concat` reserves no spare capacity.
      this.#callers = this.#callers.concat(added)
      return
    }

    if (entry.last < oldest && entry.replies.length === 1) entry.replies[0] = reply
    else {
      entry.replies.push(reply)
      while (entry.replies.length > 1 && (entry.replies[0] as SavedReply)[0] < oldest) entry.replies.shift()
    }
    entry.usedAt = now
    entry.last = number
    if (isStored) entry.lastStored = number
  }

  /** Whether this call or a later one has run. */
  hasPassed({ caller, number }: CallHeader): boolean {
    return number <= (this.#find(caller)?.last ?? 0)
  }

  /** Lets the calls after a rejected one run. The rejected call itself is out of order from now on. */
  skip(header: CallHeader, now: number): void {
    if (this.check(header) !== 'run') return
    const { caller, number } = header
    const entry = this.#find(caller)
    if (entry !== undefined) entry.last = number
    else this.#callers = this.#callers.concat({ caller, usedAt: now, last: number, lastStored: 0, replies: [] })
  }

  /** Drops the replies to a caller's calls before `oldest`, which it will never send again. */
  acknowledge(caller: number, oldest: number): void {
    const entry = this.#find(caller)
    if (entry !== undefined) entry.replies = entry.replies.filter(([number]) => number >= oldest)
  }

  /**
   * Whether to ask the caller to confirm a reply; see `RECEIPTS`. With a single caller, the threshold is higher,
   * because its next call confirms the reply anyway.
   */
  needsReceipt(outcome: unknown): boolean {
    return sizeOf(outcome) >= (this.#callers.length > 1 ? MIN_CONFIRMED_BYTES : LARGE_REPLY_BYTES)
  }

  /** Where a caller's oldest reply that {@link needsReceipt} is kept, if it has one. */
  findUnconfirmed(caller: number): 'stored' | 'in-memory' | undefined {
    const { lastStored = 0, replies = [] } = this.#find(caller) ?? {}
    const reply = replies.find(([, , outcome]) => this.needsReceipt(outcome))
    return reply && (reply[0] <= lastStored ? 'stored' : 'in-memory')
  }

  storesLargeReply(caller: number): boolean {
    const { lastStored = 0, replies = [] } = this.#find(caller) ?? {}
    return replies.some(([number, , outcome]) => number <= lastStored && sizeOf(outcome) >= LARGE_REPLY_BYTES)
  }

  /** Includes a saved reply in the next commit. Returns false if it was included already. */
  store({ caller, number }: CallHeader): boolean {
    const entry = this.#find(caller)
    if (entry === undefined || entry.lastStored >= number) return false
    entry.lastStored = number
    return true
  }

  /** Drops the replies of callers that can no longer send a call again. */
  expire(now: number): void {
    const isCurrent = ({ usedAt }: CallerReplies): boolean => now - usedAt < REPLY_TTL_MS
    if (!this.#callers.every(isCurrent)) this.#callers = this.#callers.filter(isCurrent)
  }

  /** See {@link EncodedTerm.detach}. */
  detach(): void {
    for (const { replies } of this.#callers) {
      for (const [, isError, outcome] of replies) {
        if (outcome instanceof EncodedTerm) outcome.detach()
        else if (isError) detachDetails(outcome)
      }
    }
  }

  /** Returns a snapshot of the replies to commit with the state. */
  toStored(): StoredReplies[] {
    const stored: StoredReplies[] = []
    for (const { caller, usedAt, lastStored, replies } of this.#callers) {
      if (lastStored === 0) continue
      const needed = replies.filter((reply) => reply[0] <= lastStored).map(pack)
      stored.push([caller, Math.ceil(usedAt / 1000), lastStored, needed])
    }
    return stored
  }

  #find(caller: number): CallerReplies | undefined {
    for (const entry of this.#callers) if (entry.caller === caller) return entry
    return undefined
  }
}
