// The messages of typed calls. Both directions use one registered process per node, so the messages between two nodes
// stay in order. The caller chooses the id, which increases with every attempt.
//
//   caller to callee
//     [call, Id, Service, Target, Method, Args, Signals, TraceToken]
//     [ack, Id, Count]       the consumer has read Count more items
//     [cancel, Id]
//
//   callee to caller
//     [result, Id, Value]    also ends a stream
//     [error, Id, Error]     also ends a stream; see errors.ts
//     [refused, Id, Reason]  the method did not run
//     [stream, Id]           the result is a stream
//     [item, Id, Value]
//     [closed, Id]           the node is closing, and will not run any call with a higher id
//
// Receivers ignore unknown messages and additional elements, so later versions can add both. Messages are lists
// because an array is cheaper to create than a tuple.
import { addAbortCallback, removeAbortCallback } from '../base/wait.ts'
import { Decoder } from '../term/decoder.ts'
import { encodeTerm } from '../term/encode.ts'
import type { EncodedTerm } from '../term/encoder.ts'
import { exact } from '../term/exact.ts'
import { atom, type DecodeOptions, type Term } from '../term/index.ts'
import { isList } from '../term/term.ts'
import { isPlainObject } from '../term/type-guards.ts'

/** A message's kind, its id, and the elements that follow. */
export type WireMessage = readonly Term[]

export const CALL = atom('call')
export const ACK = atom('ack')
export const CANCEL = atom('cancel')
export const RESULT = atom('result')
export const ERROR = atom('error')
export const REFUSED = atom('refused')
export const STREAM = atom('stream')
export const ITEM = atom('item')
export const CLOSED = atom('closed')

/** Refusal: the node does not provide the target, or no longer does. */
export const UNAVAILABLE = atom('unavailable')
/** Refusal: the target has no such method. */
export const UNDEF = atom('undef')
/** Refusal: the caller has reached `limits.spawnedPerPeer`. */
export const SYSTEM_LIMIT = atom('system_limit')

/** Typed calls ignore the node's term options, because a value must arrive as it was sent. */
export const VALUE_TERMS: DecodeOptions = {}

const FOR_TSUNAGI = { forTsunagi: true }
const EMPTY_BUFFER = Buffer.alloc(0)
const decoder = new Decoder(VALUE_TERMS)

/** Takes a snapshot of a value, which can be sent in place of the value. @throws EncodeError */
export function encodeValue(value: unknown): EncodedTerm {
  return encodeTerm(exact(value), FOR_TSUNAGI)
}

/** Decodes the `bytes` of an {@link encodeValue} result. */
export function decodeValue(bytes: Buffer, terms = VALUE_TERMS): unknown {
  decoder.configure(terms)
  decoder.reset(bytes, 0, bytes.length)
  try {
    return decoder.read()
  } finally {
    decoder.reset(EMPTY_BUFFER, 0, 0)
  }
}

/** The most values that {@link copyPlainData} copies in one container, and the deepest nesting. */
const MAX_COPIED = { values: 32, depth: 3 }

/**
 * A cheaper snapshot than {@link encodeValue}, for the arguments of most calls. Returns undefined unless the container
 * is a small array or plain object that holds only primitives and other such containers.
 */
export function copyPlainData(container: object, depth = 0): object | undefined {
  const prototype: unknown = Object.getPrototypeOf(container)
  if (depth > MAX_COPIED.depth) return undefined

  if (prototype === Array.prototype) {
    if ((container as unknown[]).length > MAX_COPIED.values) return undefined
    const copy = (container as unknown[]).slice()
    for (let i = 0; i < copy.length; i++) {
      if (isPrimitive(copy[i])) continue
      copy[i] = copyPlainData(copy[i] as object, depth + 1)
      if (copy[i] === undefined) return undefined
    }
    return copy
  }

  if (prototype !== Object.prototype) return undefined
  const copy: Record<string, unknown> = { ...container }
  let count = 0
  for (const key in copy) {
    if (++count > MAX_COPIED.values) return undefined
    if (isPrimitive(copy[key])) continue
    copy[key] = copyPlainData(copy[key] as object, depth + 1)
    if (copy[key] === undefined) return undefined
  }
  return copy
}

function isPrimitive(value: unknown): boolean {
  return value === null || (typeof value !== 'object' && typeof value !== 'function' && typeof value !== 'symbol')
}

/** Erlang's limit on the number of parameters. */
const MAX_SIGNAL_INDEX = 255

/**
 * The arguments of a call, separated from their abort signals. A signal is an argument, or the `signal` property of an
 * argument, as in `find('tea', { signal })`. It is replaced with `undefined`, or left out if nothing follows it.
 */
export interface SplitArguments {
  readonly args: readonly unknown[]
  readonly signals: readonly AbortSignal[]
  /** For each signal, the argument's index `i`, or `-i - 1` for the property of that argument. */
  readonly positions: readonly number[]
}

/** Returns undefined if the arguments contain no signal. */
export function splitSignals(given: readonly unknown[]): SplitArguments | undefined {
  if (!given.some(hasSignal)) return undefined

  const signals: AbortSignal[] = []
  const positions: number[] = []
  const args = given.map((arg, index) => {
    if (!hasSignal(arg)) return arg
    const { signal, ...others } = arg instanceof AbortSignal ? { signal: arg } : arg
    signals.push(signal)
    positions.push(signal === arg ? index : -index - 1)
    return signal === arg ? undefined : others
  })

  while (given[args.length - 1] instanceof AbortSignal) args.pop()
  return { args, signals, positions }
}

function hasSignal(arg: unknown): arg is AbortSignal | { readonly signal: AbortSignal } {
  if (typeof arg !== 'object' || arg === null) return false
  const { signal } = arg as { readonly signal?: unknown }
  return signal === undefined ? arg instanceof AbortSignal : signal instanceof AbortSignal && isPlainObject(arg)
}

/** Reverses {@link splitSignals} at the callee, with the callee's signal. `positions` comes from a peer. */
export function insertSignal(given: readonly unknown[], positions: Term, signal: AbortSignal): unknown[] {
  const args = [...given]
  for (const position of isList(positions) ? positions : []) {
    if (typeof position !== 'number' || !Number.isInteger(position) || position > MAX_SIGNAL_INDEX) continue
    const holder = args[-position - 1]
    if (position >= 0) args[position] = signal
    else if (isPlainObject(holder)) args[-position - 1] = { ...holder, signal }
  }
  return args
}

/** Calls `aborted` when one of the signals aborts, until the returned function is called. */
export function onAnyAbort(signals: readonly AbortSignal[], aborted: (reason: unknown) => void): () => void {
  const callback = (): void => aborted(signals.find((signal) => signal.aborted)?.reason)
  for (const signal of signals) addAbortCallback(signal, callback)
  return () => {
    for (const signal of signals) removeAbortCallback(signal, callback)
  }
}
