// The messages that the Socket.IO servers of a namespace exchange, and their encoding.
import { createRequire } from 'node:module'
import { types } from 'node:util'
import type { ClusterMessage, ClusterResponse } from 'socket.io-adapter'
import { requireOptional } from '../../base/optional-package.ts'
import type { Term } from '../../erlang/term/index.ts'
import { jsonTerm, withBuffers } from '../../erlang/term/json-values.ts'
import { isBytes, isPlainObject } from '../../erlang/term/type-guards.ts'
import type { SavedSession } from './missed-events.ts'
import type { SessionHandover } from './session-custody.ts'

const require = createRequire(import.meta.url)
export const { ClusterAdapterWithHeartbeat, MessageType } = requireOptional<typeof import('socket.io-adapter')>(
  'socket.io-adapter',
  'tsunagi/socket.io',
  () => require('socket.io-adapter'),
)

/** The message type under which a session is encoded when it is saved. It is never sent. */
export const SESSION = 'session'
/** The message type with which a closing server or emitter says goodbye, and passes on its sessions. */
export const HANDOVER = 'handover'
/** The message type that reports a broadcast through a parent namespace. See `standbys.ts`. */
export const PARENT_EVENT = 'parent-event'
/** The message type that asks a server to stand by for a namespace. All other types are defined by Socket.IO. */
export const STANDBY = 'standby'
/** The server-side event that claims a session from its owner. */
export const RESTORE = 'tsunagi:restore'

/** A message between the servers of a namespace. */
export type AdapterMessage = Envelope &
  (
    | { readonly type: typeof SESSION; readonly data: SavedSession }
    | { readonly type: typeof HANDOVER; readonly data: SessionHandover }
    | { readonly type: typeof STANDBY; readonly data: string }
    | { readonly type: typeof PARENT_EVENT; readonly data: Audience }
    | ClusterMessage
  )

/** The sockets in any of `rooms`, or all if it is empty, that are in none of `except`. */
export interface Audience {
  readonly rooms: readonly string[]
  readonly except: readonly string[]
}

interface Envelope {
  readonly uid: string
  readonly nsp: string
  /** Set if other servers must not wait for the sender. See `server-role.ts`. */
  isEmitter?: boolean | undefined
  /** Set along with `isEmitter` if the sender can nevertheless adopt sessions. See `standbys.ts`. */
  isStandby?: boolean
  /** Set if the message is for only one of the servers on a node. */
  to?: string
  /** The sequence number of a {@link SocketOperation} that is not volatile. Each sender has its own sequence. */
  number?: number | undefined
  /** In heartbeats: the sender's vector clock. */
  heard?: string
  /** In heartbeats: the sender's `maxDisconnectionDuration`, or 0 without recovery. */
  retentionMs?: number
  /** In heartbeats: whether the sender has said goodbye, which a server that started later has not heard. */
  isRetired?: boolean
  /** In heartbeats: the port on which the sender's node listens, if any. */
  port?: number | undefined
}

type OperationType = (typeof MessageType)['BROADCAST' | 'SOCKETS_JOIN' | 'SOCKETS_LEAVE' | 'DISCONNECT_SOCKETS']

/** A message that acts on the sockets in some rooms. */
export type SocketOperation = Extract<AdapterMessage, { readonly type: OperationType }>

export function isOperation(message: AdapterMessage): message is SocketOperation {
  const { type } = message
  return typeof type === 'number' && type >= MessageType.BROADCAST && type <= MessageType.DISCONNECT_SOCKETS
}

export function isVolatile({ type, data }: SocketOperation): boolean {
  return type === MessageType.BROADCAST && data.opts.flags?.volatile !== undefined
}

/** The packet type for events in the Socket.IO protocol. */
export const EVENT = 2

export interface EventPacket {
  readonly type: number
  /** The event's name and arguments. */
  readonly data: unknown[]
  /** Set if the client must acknowledge the event. */
  readonly id?: number
}

/** The maximum nesting depth when searching a value for binary data. */
export const MAX_DEPTH = 200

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
  return copyBytes(jsonTerm(message))
}

/** Replaces the binary data in a fresh term with copies. A message may be kept, and the application may reuse its buffers. */
function copyBytes<T>(term: T): T {
  if (isBytes(term)) return new Uint8Array(term) as T
  if (Array.isArray(term) || isPlainObject(term)) {
    for (const key of Object.keys(term)) term[key as keyof T] = copyBytes(term[key as keyof T]) as never
  }
  return term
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
  // The cost grows quadratically with the depth, which a client may control.
  if (ancestors.length > 3 * MAX_DEPTH) throw new RangeError('a value is nested too deeply')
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

/** Decodes a message into a new object. Socket.IO mutates received messages. */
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
  number?: number | undefined,
  isEmitter?: 1,
]

/** Whether an operation is an event that needs no acknowledgment. */
export function isEvent(message: SocketOperation): boolean {
  if (message.type !== MessageType.BROADCAST) return false
  const { type, id } = message.data.packet as EventPacket
  return type === EVENT && id === undefined && message.data.requestId === undefined
}

function compactEvent({ uid, nsp, data: { packet, opts }, number = 0, isEmitter }: BroadcastMessage): CompactEvent {
  const event: CompactEvent = [uid, nsp, (packet as EventPacket).data, opts.rooms, opts.except, opts.flags, number]
  if (isEmitter) event.push(1)
  return event
}

export function expandMessage<T>(received: CompactEvent | T): T {
  if (!Array.isArray(received)) return received as T
  const [uid, nsp, args, rooms, except, flags, number, isEmitter] = received as CompactEvent
  const data = { packet: { type: EVENT, data: args }, opts: { rooms, except, flags } }
  return { uid, nsp, type: MessageType.BROADCAST, data, number, isEmitter: isEmitter === 1 } as T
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

/** Whether the other servers respond to a message. */
export function isRequest(message: AdapterMessage): boolean {
  return Boolean((message as { readonly data?: { readonly requestId?: string } }).data?.requestId)
}
