// A socket stays on the node that accepted it, its gateway. A gateway's sockets to one actor form a channel, which has
// a random id and numbers its sockets.
//
// Events travel to the actor as ordinary actor calls, so they follow it, keep their order and change its state once:
//
//   (onConnect)   Channel, Socket, Creation, Data
//   (onMessage)   Channel, Socket, Message
//                 returns false if the socket is unknown, and true if it is closing
//   (onClose)     Channel, Socket, Code, Reason
//   (sync)        Channel, [Socket], HasGap
//                 returns [Fence, [Socket]], with the sockets that it does not know
//
// Output travels back without acknowledgements, and only to nodes that have connected a socket:
//
//   [frame, Channel, Address, Fence, Previous, Number, [Output]]
//   [stopped, Channel, Address, Fence, IsIdle]    unless the actor was idle, the gateway starts it again
//   [flush, Id], answered by [flushed, Id]        the gateway has handled all earlier frames
//
// `Previous` is the number of the instance's previous frame to the channel, or 0, so a gateway can detect a gap. When
// it suspects that the last frames were lost, it calls `(sync)`, which causes an empty frame. Frames are never sent
// again: the actor's `onReattach` hook runs after a gap, and in each new instance.
import { atom } from '../../erlang/term/index.ts'
import type { ConnectionMessage } from '../api/connection.ts'

export const CONNECT_METHOD = '(onConnect)'
export const MESSAGE_METHOD = '(onMessage)'
export const CLOSE_METHOD = '(onClose)'
export const SYNC_METHOD = '(sync)'
export const CONNECTION_METHODS: ReadonlySet<string> = new Set([
  CONNECT_METHOD,
  MESSAGE_METHOD,
  CLOSE_METHOD,
  SYNC_METHOD,
])

export const FRAME = atom('frame')
export const STOPPED = atom('stopped')
export const FLUSH = atom('flush')
export const FLUSHED = atom('flushed')

/** One incarnation of a node that has accepted sockets. */
export type GatewayId = readonly [node: string, creation: number]

export type CloseStatus = readonly [code: number, reason: string]

/** Sends a message to some sockets, or closes them. With `null`, they are closed because the actor was deleted. */
export type Output = readonly [action: ConnectionMessage | CloseStatus | null, sockets: number[]]

export type SyncReply = readonly [fence: number, unknownSockets: readonly number[]]

/** Why Tsunagi closes a connection. The codes are from RFC 6455, section 7.4, and its IANA registry. */
export const CLOSE = {
  deleted: [1000, 'the actor was deleted'],
  lost: [1006, 'the connection was lost'],
  invalidId: [1008, 'invalid actor id'],
  flooding: [1008, 'too many unhandled messages'],
  slow: [1008, 'too many unread messages'],
  tooLarge: [1009, 'the message is too large'],
  failed: [1011, 'the actor failed or is unavailable'],
  leaving: [1012, 'the server is shutting down'],
  forgotten: [1012, 'the actor has lost this connection'],
} as const satisfies Record<string, CloseStatus>
