// The messages of typed calls. Both directions use one registered process per node, so the messages between two nodes
// stay in order. The caller chooses the id, which increases with every attempt.
//
//   caller to callee
//     [call, Id, Service, Target, Method, Args, Signals, TraceToken, StartedAt, Timeout, Meta, Uploads, ReadAhead, Insists,
//       ReadAheadBytes]
//     [chunk, Id, Index, Value, ...]  items of the upload in the argument with that index
//     [uploaded, Id, Index]  ends that upload; if its source fails, the call is canceled instead
//     [upload_blocked, Id, Index, Grant]  like `blocked`
//     [ack, Id, Count, Grant]  the consumer has read Count more items; see streams/window.ts for the optional Grant
//     [cancel, Id, HasFailed]  the optional flag tells a timeout or an error from a reader that has left, for metrics
//     [extend, Id, Timeout]  the call has outlived the deadline that it inherited
//     [time, Now]            answers `ask_time`; like StartedAt, Now is on the caller's monotonic clock
//
//   callee to caller
//     [result, Id, Value]    also ends a stream
//     [error, Id, Error]     also ends a stream; see errors.ts
//     [refused, Id, Reason]  the method did not run
//     [stream, Id]           the result is a stream
//     [item, Id, Value, ...]
//     [blocked, Id, Grant]   the stream's window is full, and the producer asks for that grant
//     [pull, Id, [Index, Count, Grant]]  starts an upload, or is its `ack`; without a Count, it stops the upload
//     [closed, Id]           the node is closing, and will not run any call with a higher id
//     [delayed, Id, Reason]  why there is no reply yet, for the error if the call times out
//     [ask_time, 0]          see caller-state.ts
//
// Receivers ignore unknown messages and additional elements, so later versions can add both. Messages are lists
// because an array is cheaper to create than a tuple.
import { TsunagiError } from '../../base/errors.ts'
import { addAbortCallback, removeAbortCallback } from '../../base/wait.ts'
import { fitsAtom } from '../../erlang/term/atom.ts'
import { Decoder } from '../../erlang/term/decoder.ts'
import { encodeTerm } from '../../erlang/term/encode.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { exact } from '../../erlang/term/exact.ts'
import { atom, type DecodeOptions, EncodeError, type Term } from '../../erlang/term/index.ts'
import { checkRestored } from '../../erlang/term/opaque-value.ts'
import { isList } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { encodeAnyKeys } from './call-values.ts'

/** A message's kind, its id, and the elements that follow. */
export type WireMessage = readonly Term[]

// The positions of the fields in the grammar above. They are separate constants rather than properties of an object, so
// that the bundler replaces each use with the number.
export const KIND_FIELD = 0
/** Also the Now of `time`. */
export const ID_FIELD = 1

// The fields of `call`. A caller may leave out the later ones.
export const SERVICE_FIELD = 2
export const TARGET_FIELD = 3
export const METHOD_FIELD = 4
export const ARGS_FIELD = 5
export const SIGNALS_FIELD = 6
export const TRACE_TOKEN_FIELD = 7
export const STARTED_AT_FIELD = 8
export const TIMEOUT_FIELD = 9
export const META_FIELD = 10
export const UPLOADS_FIELD = 11
export const READ_AHEAD_FIELD = 12
export const INSISTS_FIELD = 13
export const READ_AHEAD_BYTES_FIELD = 14

// The fields of the caller's other messages.
/** The Index of `chunk`, `uploaded` and `upload_blocked`. */
export const UPLOAD_INDEX_FIELD = 2
/** The first Value of `chunk`. */
export const CHUNK_VALUE_FIELD = 3
export const UPLOAD_GRANT_FIELD = 3
export const ACK_COUNT_FIELD = 2
export const ACK_GRANT_FIELD = 3
export const CANCEL_HAS_FAILED_FIELD = 2
export const EXTEND_TIMEOUT_FIELD = 2

/** The field after the id in a callee's message, such as the Value of `result` or the first Value of `item`. */
export const REPLY_FIELD = 2

export const CALL = atom('call')
export const ACK = atom('ack')
export const CANCEL = atom('cancel')
export const EXTEND = atom('extend')
export const RESULT = atom('result')
export const ERROR = atom('error')
export const REFUSED = atom('refused')
export const STREAM = atom('stream')
export const ITEM = atom('item')
export const BLOCKED = atom('blocked')
export const CLOSED = atom('closed')
export const DELAYED = atom('delayed')
export const ASK_TIME = atom('ask_time')
export const TIME = atom('time')
export const CHUNK = atom('chunk')
export const UPLOADED = atom('uploaded')
export const UPLOAD_BLOCKED = atom('upload_blocked')
export const PULL = atom('pull')

/** An element of a call's Uploads. */
export interface UploadHeader {
  /** The position of the argument. */
  readonly index: number
  /** `bytes` and `objects` are the two modes of a Node.js stream. */
  readonly kind: 'iterable' | 'bytes' | 'objects' | 'web' | 'file'
  readonly file?: Partial<Pick<File, 'name' | 'lastModified' | 'size' | 'type'>>
}

/** Bounds the streams that one message makes its receiver create. */
export const MAX_UPLOADS = 16

/** In place of a call's Signals: the arguments come from a BEAM process. */
export const FROM_BEAM = atom('beam')

/** Refusal: the node does not provide the target, or no longer does. */
export const UNAVAILABLE = atom('unavailable')
/** Refusal: the target has no such method. */
export const UNDEF = atom('undef')
/** Refusal: the caller has reached `limits.spawnedPerPeer`. */
export const SYSTEM_LIMIT = atom('system_limit')
/** Refusal: the provider's queue is full. */
export const OVERLOADED = atom('overloaded')
/**
 * Refusal, as `{busy, Streams, Slots}`: the call would wait for a slot, and streams hold some. The provider queues it if
 * the caller insists.
 */
export const BUSY = atom('busy')
/** Refusal: the deadline has passed, by the provider's estimate. */
export const EXPIRED = atom('expired')
/** Refusal, as `{invalid, Error}`: the method's schema has rejected the arguments. */
export const INVALID = atom('invalid')
/** Refusal, as `{declined, Code, Message}`: this node cannot run the call, but another one may. */
export const DECLINED = atom('declined')
/** Refusal, as `{rejected, Code, Message}`: no node can run this call to an actor. */
export const REJECTED = atom('rejected')

/** Typed calls ignore the node's term options, because a value must arrive as it was sent. */
export const VALUE_TERMS: DecodeOptions = {}

const FOR_TSUNAGI = { forTsunagi: true }
const EMPTY_BUFFER = Buffer.alloc(0)
const sharedDecoder = new Decoder(VALUE_TERMS)

/** Takes a snapshot of a value, which can be sent in place of the value. @throws EncodeError */
export function encodeValue(value: unknown, types?: TypeRegistry): EncodedTerm {
  return encodeTerm(exact(value), FOR_TSUNAGI, types)
}

/** Decodes the `bytes` of an {@link encodeValue} result. Without `types`, registered values stay opaque. */
export function decodeValue(bytes: Buffer, terms = VALUE_TERMS, types?: TypeRegistry): unknown {
  // The shared decoder is in use if a registered type's `decode` has led here.
  const decoder = sharedDecoder.end === 0 ? sharedDecoder : new Decoder()
  decoder.types = types
  decoder.configure(terms)
  decoder.reset(bytes, 0, bytes.length)
  try {
    return decoder.read()
  } finally {
    decoder.reset(EMPTY_BUFFER, 0, 0)
    decoder.types = undefined
  }
}

/** Like {@link decodeValue}, for a value that the application gets. @throws DecodeError if a type cannot be restored */
export function restoreValue(bytes: Buffer, types: TypeRegistry | undefined): unknown {
  return checkRestored(decodeValue(bytes, VALUE_TERMS, types))
}

/** The most values that {@link copyPlainData} copies in one container, and the deepest nesting. */
const MAX_COPIED = { values: 32, depth: 3 }

/**
 * A cheaper snapshot than {@link encodeValue}, for the arguments of most calls. Returns undefined unless the container
 * is a small array or plain object that holds only primitives and other such containers.
 */
export function copyPlainData(container: object, depth = 0): object | undefined {
  const prototype: unknown = Object.getPrototypeOf(container)
  if (depth > MAX_COPIED.depth || (container as { toJSON?: unknown }).toJSON !== undefined) return undefined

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

  if (prototype !== Object.prototype || Symbol.asyncIterator in container || Symbol.iterator in container)
    return undefined
  const copy: Record<string, unknown> = { ...container }
  let count = 0
  for (const key in copy) {
    if (++count > MAX_COPIED.values || !fitsAtom(key)) return undefined
    if (isPrimitive(copy[key])) continue
    copy[key] = copyPlainData(copy[key] as object, depth + 1)
    if (copy[key] === undefined) return undefined
  }
  return copy
}

function isPrimitive(value: unknown): boolean {
  return value === null || (typeof value !== 'object' && typeof value !== 'function' && typeof value !== 'symbol')
}

/** More than the encoding of a field takes besides its name and the characters of a string. */
const FIELD_OVERHEAD_BYTES = 32

/** Copies a call's `meta`. Returns undefined if it has no values. @throws TsunagiError `ERR_LIMIT`, `ERR_ENCODE` */
export function snapshotMeta(meta: Record<string, unknown>, maxBytes: number, types?: TypeRegistry): Term {
  // An upper bound on the size saves encoding the usual few strings twice.
  let bound = 0
  let isEmpty = true
  for (const key in meta) {
    const value = meta[key]
    const isSmall = value === undefined || typeof value === 'number' || typeof value === 'boolean'
    const length = typeof value === 'string' ? value.length : isSmall ? 0 : maxBytes
    bound += FIELD_OVERHEAD_BYTES + 3 * (key.length + length)
    if (!fitsAtom(key)) bound += maxBytes
    if (value !== undefined) isEmpty = false
  }
  if (isEmpty) return undefined
  if (bound <= maxBytes) return exact({ ...meta })

  const encoded = encodeMeta(meta, types)
  if (encoded.bytes.length <= maxBytes) return encoded as unknown as Term
  const message = `the call's meta has ${encoded.bytes.length} bytes, and the limit is ${maxBytes}`
  throw new TsunagiError('ERR_LIMIT', `${message} (limits.callMetaBytes)`)
}

function encodeMeta(meta: object, types: TypeRegistry | undefined): EncodedTerm {
  try {
    return encodeAnyKeys(meta, types)
  } catch (error) {
    // The encoder's message may quote the value.
    throw error instanceof EncodeError ? new EncodeError('a value cannot be sent', `meta${error.path}`) : error
  }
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
