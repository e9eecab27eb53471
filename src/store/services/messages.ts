// The messages between a service's clients and its instance.

import { hasCode, TsunagiError } from '../../base/errors.ts'
import type { Limits } from '../../base/limits.ts'
import { encodeMarked } from '../../erlang/term/encode.ts'
import { decode, type Pid, type Sendable, type Term, type TermOptions, type Tuple } from '../../erlang/term/index.ts'
import { toOutgoingTerm } from '../../erlang/term/json-values.ts'
import { labelOf } from '../../erlang/term/labeled-maps.ts'

/**
 * A client's message: its pid, its incarnation ID, the calls as `{slot, number, request}`, and the Unix time in seconds.
 */
export type ServiceCallMessage = Tuple & readonly [client: Pid, id: string, calls: readonly Tuple[], sentAt: Term]
/** The instance's response: a list of replies as `{number, isError, value}`. */
export type ReplyMessage = readonly (Tuple & readonly [number: number, isError: boolean, value: Term])[]

/**
 * A reply with this number, whose value is the instance's pid, asks which calls the client still awaits from that
 * instance. The client answers with those calls, without their requests, and with {@link AWAITED} in place of the time.
 */
export const QUERY_NUMBER = 0
export const AWAITED = -1

/** The delay before resending a message that was rejected because the connection's send buffer was full. */
export const RESEND_DELAY_MS = 100

/** An upper bound on the size of a message, excluding its calls or replies. */
const ENVELOPE_BYTES = 8192
/** An upper bound on the size of a call or reply, excluding its value. */
const ITEM_OVERHEAD_BYTES = 32
/** Calls and replies are sent together up to this size. */
const BATCH_BYTES = 4 * 1024 * 1024

/** A value with the size of its encoding. */
export interface Payload {
  readonly value: Term
  readonly size: number
}

/**
 * Converts a request or reply, and checks that the receiver can decode it. Values are sent and stored in batches, so
 * one invalid value must not fail the whole batch.
 *
 * @throws EncodeError, DecodeError; TsunagiError `ERR_LIMIT`
 */
export function toPayload(given: Sendable, terms: TermOptions, limits: Limits): Payload {
  const value = toOutgoingTerm(given, terms)
  // Strings always encode, so skip the costly trial encoding.
  const bytes = typeof value === 'string' ? undefined : encodeMarked(value)
  const size = bytes?.length ?? Buffer.byteLength(value as string)

  const maxSize = limits.fragmentedBytes - ENVELOPE_BYTES
  if (size > maxSize) {
    const message = `the value has ${size} bytes, and a message can carry ${maxSize} (limits.fragmentedBytes)`
    throw new TsunagiError('ERR_LIMIT', message)
  }

  // Each term takes at least one byte, so smaller values cannot exceed the term count or depth limits.
  if (bytes !== undefined && size > Math.min(limits.termDepth, limits.termCount / 2)) {
    decode(bytes, { limits: { termDepth: limits.termDepth - 3, termCount: limits.termCount - 16 } })
  }
  return { value: copyContainers(value) as Term, size }
}

/**
 * Sends items in messages that their receiver can read. If a message fails, its items are sent one at a time, so that
 * only the item at fault fails.
 */
export function sendInBatches<Item extends { readonly size: number }>(
  items: readonly Item[],
  limits: Limits,
  send: (batch: readonly Item[]) => void,
  failed: (item: Item, error: unknown) => void,
): void {
  const trySend = (batch: readonly Item[]): void => {
    try {
      send(batch)
    } catch (error) {
      const failsAll = batch.length === 1 || hasCode(error, 'ERR_LINK_FULL')
      for (const item of batch) failsAll ? failed(item, error) : trySend([item])
    }
  }

  const maxBytes = Math.min(BATCH_BYTES, limits.termCount / 2)
  let [start, bytes] = [0, 0]
  for (const [index, { size }] of items.entries()) {
    if (index > start && bytes + size > maxBytes) {
      trySend(items.slice(start, index))
      start = index
      bytes = 0
    }
    bytes += size + ITEM_OVERHEAD_BYTES
  }
  if (start < items.length) trySend(items.slice(start))
}

/**
 * Copies a value that is encoded later, because its owner may have changed it by then. This costs far less than a round
 * trip, because the strings are shared. The value must not be cyclic.
 */
function copyContainers(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isExactly(value, Array)) return (value as unknown[]).map(copyContainers)
  if (isExactly(value, Object)) {
    const copy: Record<string, unknown> = { ...value }
    for (const key of Object.keys(copy)) copy[key] = copyContainers(copy[key])
    return copy
  }
  if (value.constructor === Map) return new Map(copyContainers([...value]) as [unknown, unknown][])
  if (value.constructor === Set) return new Set(copyContainers([...value]) as unknown[])
  if (value.constructor === Date) return structuredClone(value)
  return value instanceof Uint8Array ? Uint8Array.prototype.slice.call(value) : value
}

/** Excludes subclasses such as tuples, labeled maps, and objects that `toJSON` would replace. */
function isExactly(value: unknown, type: ArrayConstructor | ObjectConstructor): boolean {
  if (typeof value !== 'object' || value === null) return false
  return Object.getPrototypeOf(value) === type.prototype && !('toJSON' in value) && labelOf(value) === undefined
}
