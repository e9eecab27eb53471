// Actor calls are typed calls (see `calls/protocol/wire.ts`) to the service `actor`, with this target:
//
//   [Address, Caller, Number, Previous, Oldest, Flags]
//
// A host that does not run a call refuses it with one of:
//
//   {moved, Node}               the actor is live on Node. If that is this host's name, another process has it too
//   unowned                     the caller was redirected here, but the actor has stopped since
//   unavailable                 this host takes no calls, because it is leaving or has no lock
//   again                       send the call again after the earlier ones
//   interrupted                 like `again`, but the method has run, and its change may have been committed
//   {declined, Code, Message}   another host may be able to run the call
//   {rejected, Code, Message}   no host can run the call
//
// Hosts join these groups in the `tsunagi_actor_hosts` scope of `pg`:
//
//   one group per class              the host runs that class
//   {cluster, Name, StoreId}         whose actors these are, for BEAM nodes. `StoreId` is empty unless on a server
//   {since, UnixMs}                  when the host started, by its own clock
//   {grace_period}                   the host waits for background work before it leaves
//   {task, Class, Name, IsDefined}   whether the host's code defines a task that it has met
import { describe, type ErrorCode, OptionError } from '../../base/errors.ts'
import { REJECTED } from '../../calls/protocol/wire.ts'
import { atom, type Term, tuple } from '../../erlang/term/index.ts'

/** The name of the process that takes `GenServer.call`s and probes. */
export const ACTORS = 'tsunagi_actors'
export const HOSTS_SCOPE = 'tsunagi_actor_hosts'
export const ACTOR_SERVICE = atom('actor')

export const MOVED = atom('moved')
export const UNOWNED = atom('unowned')
export const AGAIN = atom('again')
export const INTERRUPTED = atom('interrupted')
export const DECLINED = atom('declined')
export { REJECTED }

/**
 * Asks an actor to run `onAlarm` if its alarm is due. It is not an identifier, so no method is likely to have it. The
 * argument `true` marks a move, which also starts an actor that has no data.
 */
export const WAKE_METHOD = '(alarm)'
/** Stop or delete an actor without starting it. */
export const STOP_METHOD = '(stop)'
export const DELETE_METHOD = '(delete)'
/** Streams the ids of the addressed class. The host answers it without an actor. */
export const LIST_METHOD = '(list)'

/** A turn that has run for this long is reported as stuck. */
export const STUCK_TURN_MS = 30_000

/** The longest timeout of a call. Callers never send a call again after this time. */
export const MAX_TIMEOUT_MS = 300_000

/** An actor's method is waiting for the call, so the call may be part of a cycle. */
export const FROM_TURN = 1
/** The caller chose this host because of a redirect. */
export const REDIRECTED = 2
/** An earlier attempt ended without a refusal, so it may have run, or may still be on its way to a host. */
export const REPEATED = 4

const MAX_ID_BYTES = 1024

/** Identifies a call, and places it among the calls that its node has made to the same actor. */
export interface CallHeader {
  /** See {@link actorAddress}. */
  readonly address: string
  /** A random number that identifies the calling node's incarnation. */
  readonly caller: number
  /** Increases with each call, and stays the same when the call is sent again. */
  readonly number: number
  /** The number of the unanswered call that must run before this one, or 0. */
  readonly previous: number
  /** The number of the oldest unanswered call. Earlier calls are never sent again. */
  readonly oldest: number
  readonly flags: number
}

export function encodeHeader({ address, caller, number, previous, oldest, flags }: CallHeader): Term {
  return [address, caller, number, previous, oldest, flags]
}

/** Returns undefined if the term is not a valid header. */
export function decodeHeader(term: Term): CallHeader | undefined {
  if (!Array.isArray(term) || typeof term[0] !== 'string') return undefined
  for (let i = 1; i <= 5; i++) if (!Number.isSafeInteger(term[i])) return undefined

  const [address, caller, number, previous, oldest, flags] = term
  return { address, caller, number, previous, oldest, flags } as CallHeader
}

/** Asks whether a call to `address` is waiting for the turn where the probe started. See `host/cycles.ts`. */
export type Probe = readonly [
  address: string,
  caller: number,
  number: number,
  /**
   * When the first turn started, on its host's clock. It distinguishes that turn from later turns of the same actor.
   */
  origin: number,
  /** The actors that the probe has passed. */
  path: readonly string[],
]

/**
 * Every commit rewrites the stored replies, and normally only a caller's next call shows that it has its last reply.
 * So after storing a sizable reply, a host sends `[Address, Caller]` to this process on the calling node, which answers
 * with `[Address, Caller, Oldest]`.
 */
export const RECEIPTS = atom('tsunagi_actor_receipts')

/** A refusal that becomes the caller's error. */
export function refusalWithError(kind: typeof DECLINED | typeof REJECTED, code: ErrorCode, message: string): Term {
  return tuple(kind, code, message)
}

/** @throws OptionError */
export function checkClassName(name: unknown): string {
  if (typeof name === 'string' && /^[\p{ID_Continue}$.-]{1,200}$/u.test(name)) return name
  throw new OptionError('name', name, 'the name of an actor class: letters, digits, and any of _$.-')
}

export function isValidId(id: unknown): id is string {
  if (typeof id !== 'string' || id === '' || id.includes('\0') || !id.isWellFormed()) return false
  return id.length * 3 <= MAX_ID_BYTES || Buffer.byteLength(id) <= MAX_ID_BYTES
}

/** Returns the string that names an actor in messages, keys and errors: `Room:lobby`. @throws OptionError */
export function actorAddress(className: string, id: string): string {
  if (isValidId(id)) return `${checkClassName(className)}:${id}`
  const message = `id: expected a non-empty string of at most ${MAX_ID_BYTES} bytes without U+0000, got ${describe(id)}`
  throw new OptionError('id', id, '', message)
}

/** The reverse of {@link actorAddress}. */
export function splitAddress(address: string): [className: string, id: string] {
  const colon = address.indexOf(':')
  return colon < 0 ? [address, ''] : [address.slice(0, colon), address.slice(colon + 1)]
}
