import { types } from 'node:util'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { decodeValue, VALUE_TERMS } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { type MistakeReporter, warnOfIgnoredArgument } from '../api/argument-warnings.ts'
import type { Connection, ConnectionMessage } from '../api/connection.ts'
import type { CloseStatus, GatewayId } from '../protocol/connection-wire.ts'
import { snapshotState } from '../records/snapshot.ts'
import { ReplacedObjects } from '../records/state-graph.ts'
import type { Outlet } from './outlet.ts'

/** What a close frame has room for. */
const MAX_REASON_BYTES = 123

/** The value of a connection's key in its actor's storage. */
export type StoredConnection = readonly [
  channel: string,
  socket: number,
  gateway: GatewayId,
  closing: CloseStatus | null,
  data: unknown,
  /** Only the final item counts: see `markOutdated`. */
  ...lastChange: (number | undefined)[],
]

/** The actor of a {@link HostedConnection}. */
export interface ConnectionOwner extends MistakeReporter {
  readonly types: TypeRegistry | undefined
  send(connection: HostedConnection, message: ConnectionMessage | ArrayBuffer): void
  close(connection: HostedConnection, status: CloseStatus): void
  /** The connection may change, so it must be compared with its snapshot at the end of the turn. */
  touch(connection: HostedConnection): void
}

/** A connection on its actor's host. */
export class HostedConnection implements Connection {
  readonly id: string
  readonly outlet: Outlet
  readonly socket: number
  /** Set from when the actor closes the connection. It is stored, because the order to close the socket can be lost. */
  closing: CloseStatus | null
  /** See `protocol/connection-wire.ts`. Undefined if a 0.6.0 host has written the connection. */
  lastChange: number | undefined
  isRemoved = false
  /** The stored form after the last successful turn. Undefined until `onConnect` has succeeded. */
  snapshot: EncodedTerm | undefined
  readonly #owner: ConnectionOwner
  #data: unknown
  /** The parts of the data that rollbacks have replaced. */
  #replaced: ReplacedObjects | undefined

  constructor(owner: ConnectionOwner, outlet: Outlet, [channel, socket, , closing, data, ...rest]: StoredConnection) {
    this.id = connectionId(channel, socket)
    this.outlet = outlet
    this.socket = socket
    this.closing = closing
    this.lastChange = rest.at(-1)
    this.#owner = owner
    this.#data = data
  }

  get data(): unknown {
    this.#owner.touch(this)
    return this.#data
  }

  set data(data: unknown) {
    this.#owner.touch(this)
    this.#data = data
  }

  get isOpen(): boolean {
    return this.closing === null && !this.isRemoved
  }

  send(message: ConnectionMessage | ArrayBuffer, ...ignored: unknown[]): void {
    if (typeof ignored.at(-1) === 'function') warnOfIgnoredArgument(this.#owner, 'connection.send()')
    this.#owner.send(this, message)
  }

  close(code = 1000, reason = ''): void {
    // `onClose` may pass its code on, and codes such as 1006 cannot be sent.
    if (!this.isOpen) return
    if (!isCloseCode(code)) throw new OptionError('code', code, 'a WebSocket close code, such as 1000 or 4000 to 4999')
    if (typeof reason !== 'string' || Buffer.byteLength(reason) > MAX_REASON_BYTES) {
      throw new OptionError('reason', reason, `a string of at most ${MAX_REASON_BYTES} bytes`)
    }
    this.#owner.close(this, [code, reason])
  }

  /** Returns the stored form, which is {@link HostedConnection.snapshot} if nothing has changed. @throws EncodeError */
  encode(): EncodedTerm {
    const { channel, gateway } = this.outlet
    const stored: StoredConnection = [channel, this.socket, gateway, this.closing, this.#data, this.lastChange]
    return snapshotState(stored, this.snapshot, this.#owner.types)
  }

  /** Returns the path of a replaced part of the data that the actor has written to since the last call. */
  findLostWrite(): string | undefined {
    return this.#replaced?.findWrite(this.#data)
  }

  /** Returns to a stored form. Only the objects that have changed are replaced, because the actor may refer to the others. */
  rollBack({ bytes }: EncodedTerm): void {
    // Nothing is lost if a failed turn has written to a replaced object.
    this.findLostWrite()
    const [, , , closing, data] = decodeValue(bytes, VALUE_TERMS, this.#owner.types) as StoredConnection
    this.closing = closing
    this.#replaced ??= new ReplacedObjects(this.#owner.types)
    this.#data = this.#replaced.restore(this.#data, data, 'connection.data')
  }
}

export function connectionId(channel: string, socket: number): string {
  return `${channel}.${socket}`
}

/** Returns the ids in a `ConnectionSelection`. @throws OptionError */
export function selectedIds(except: unknown): Set<string> {
  const isList = typeof except === 'object' && except !== null && Symbol.iterator in except
  const ids = Array.from(isList ? (except as Iterable<unknown>) : [except], (each) => {
    const id = typeof each === 'string' ? each : (each as Partial<Connection> | null | undefined)?.id
    if (typeof id !== 'string') throw new OptionError('except', each, 'a connection, its id, or a list of either')
    return id
  })
  return new Set(ids)
}

/** The actor may reuse a buffer before the message is sent. @throws OptionError; TsunagiError `ERR_LIMIT` */
export function snapshotMessage(given: unknown, maxBytes: number): ConnectionMessage {
  const message = types.isAnyArrayBuffer(given) ? new Uint8Array(given) : given
  if (typeof message !== 'string' && !(message instanceof Uint8Array)) {
    throw new OptionError('message', message, 'a string or a Uint8Array or ArrayBuffer')
  }

  const bytes = Buffer.byteLength(message)
  if (bytes <= maxBytes) return typeof message === 'string' ? message : Buffer.from(message)
  const text = `the message has ${bytes} bytes, and the limit is ${maxBytes} (limits.connectionSendBytes)`
  throw new TsunagiError('ERR_LIMIT', text)
}

/** The codes from 1004 to 1006 are reserved, and must not be sent. */
function isCloseCode(code: number): boolean {
  const isIn = (first: number, last: number): boolean => code >= first && code <= last
  return Number.isInteger(code) && (isIn(1000, 1003) || isIn(1007, 1014) || isIn(3000, 4999))
}
