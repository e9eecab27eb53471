// The messages that the Socket.IO servers of a namespace exchange, and their encoding.
import { createRequire } from 'node:module'
import { types } from 'node:util'
import type { ClusterMessage, ClusterResponse, Session } from 'socket.io-adapter'
import { requireOptional } from '../../base/optional-package.ts'
import { jsonTerm, type Term, withBuffers } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'

const require = createRequire(import.meta.url)
export const { ClusterAdapterWithHeartbeat, MessageType } = requireOptional<typeof import('socket.io-adapter')>(
  'socket.io-adapter',
  'tsunagi/socket.io',
  () => require('socket.io-adapter'),
)

/** The message type sent when a client disconnects. All other message types are defined by Socket.IO. */
export const SESSION = 'session'

export type SavedSession = Omit<Session, 'missedPackets'>

/** A message between the servers of a namespace. */
export type AdapterMessage = { readonly uid: string; readonly nsp: string } & (
  | { readonly type: typeof SESSION; readonly data: SavedSession }
  | (ClusterMessage & Recoverable)
)

/** The fields that `ClientRecovery` adds to a message. */
interface Recoverable {
  /** The sequence number of a recoverable event. Each server has its own sequence. */
  number?: number
  /** The sender's vector clock, sent in heartbeats. See `ClientRecovery.offset`. */
  heard?: string
}

/** The packet type for events in the Socket.IO protocol. */
const EVENT = 2

/** The maximum nesting depth when searching a value for binary data. */
const MAX_DEPTH = 200

/**
 * Encodes a message as JSON, which is the fastest format in V8, or as a term if the message contains binary data.
 *
 * Most messages are events for clients. These are encoded as arrays without field names, which halves the time.
 */
export function toTerm(message: AdapterMessage | ClusterResponse): Term {
  try {
    if (message.type !== MessageType.BROADCAST) {
      if (!hasBytes(message)) return JSON.stringify(message)
    } else if (!hasBytes(message.data.packet)) {
      return JSON.stringify(isEvent(message) ? compactEvent(message) : message)
    }
  } catch (error) {
    // The event has a circular reference. Fall through to `jsonTerm`, whose error includes the path.
    if (!(error instanceof RangeError) || message.type !== MessageType.BROADCAST) throw error
  }
  return jsonTerm(message)
}

/**
 * Returns a copy of a value without the parts that cannot be serialized, such as a timer in `socket.data`.
 *
 * @param onLoss called for each object that is omitted because it has a circular reference
 */
export function stripUnserializable(
  value: unknown,
  onLoss: (error: unknown) => void,
  ancestors: readonly unknown[] = [],
): unknown {
  if (typeof value !== 'object' || value === null) return value
  // Skip cycles, and handles such as timers and sockets, which reference all other handles of their kind.
  if (ancestors.includes(value) || 'unref' in value) return undefined

  const next = (part: unknown): unknown => stripUnserializable(part, onLoss, [...ancestors, value])
  if (Array.isArray(value)) return value.map(next)
  if (isPlainObject(value)) return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, next(part)]))

  try {
    return jsonTerm(value)
  } catch (error) {
    onLoss(error)
    return undefined
  }
}

/** Decodes a message into a new object. Servers on one node share the term, and Socket.IO mutates received messages. */
export function fromTerm<T>(term: Term): T {
  return typeof term === 'string' ? expandMessage<T>(JSON.parse(term)) : (withBuffers(jsonTerm(term)) as T)
}

export type BroadcastMessage = Extract<AdapterMessage, { readonly type: (typeof MessageType)['BROADCAST'] }>
type Options = BroadcastMessage['data']['opts']

/** The compact encoding of an event that needs no acknowledgment. */
type CompactEvent = [
  uid: string,
  nsp: string,
  data: readonly unknown[],
  rooms: Options['rooms'],
  except: Options['except'],
  flags: Options['flags'],
  number?: number,
]

export function isEvent({ data }: BroadcastMessage): boolean {
  const { type, id } = data.packet as { readonly type: number; readonly id?: number }
  return type === EVENT && id === undefined && data.requestId === undefined
}

function compactEvent({ uid, nsp, data: { packet, opts }, number }: BroadcastMessage): CompactEvent {
  const { data } = packet as { readonly data: readonly unknown[] }
  const event: CompactEvent = [uid, nsp, data, opts.rooms, opts.except, opts.flags]
  if (number !== undefined) event.push(number)
  return event
}

export function expandMessage<T>(received: CompactEvent | T): T {
  if (!Array.isArray(received)) return received as T
  const [uid, nsp, data, rooms, except, flags, number] = received as CompactEvent
  const message = {
    uid,
    nsp,
    type: MessageType.BROADCAST,
    data: { packet: { type: EVENT, data }, opts: { rooms, except, flags } },
  }
  return (number === undefined ? message : { ...message, number }) as T
}

/** @throws RangeError if the value is nested so deeply that it is probably circular */
function hasBytes(value: unknown, depth = 0): boolean {
  if (typeof value !== 'object' || value === null) return false
  if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value)) return true
  if (depth === MAX_DEPTH) throw new RangeError('too deep')

  const { toJSON } = value as { readonly toJSON?: unknown }
  if (typeof toJSON === 'function') return hasBytes(toJSON.call(value), depth + 1)
  if (Array.isArray(value)) return value.some((item) => hasBytes(item, depth + 1))
  for (const key in value) if (hasBytes(value[key as keyof typeof value], depth + 1)) return true
  return false
}
