import { types } from 'node:util'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { rejectArgument } from '../../base/options.ts'
import { decodeValue, VALUE_TERMS } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { Connection, ConnectionMessage } from '../api/connection.ts'
import type { CloseStatus, GatewayId } from '../protocol/connection-wire.ts'
import { applyLinks, type Link, type ObjectGraph } from '../records/object-graph.ts'
import { lostWriteError, OwnedValue } from '../records/owned-value.ts'
import { snapshotState } from '../records/snapshot.ts'
import { rejectUnstorable } from '../records/unstorable.ts'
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
  /** The data's links, if it has any. 1.x appended a number, for its merges. */
  ...rest: (readonly Link[] | number | undefined)[],
]

/** The actor of a {@link HostedConnection}. */
export interface ConnectionOwner {
  readonly types: TypeRegistry | undefined
  send(connection: HostedConnection, message: ConnectionMessage | ArrayBuffer): void
  close(connection: HostedConnection, status: CloseStatus): void
  /** The actor has used the connection's data, and may keep a reference to it. */
  touch(connection: HostedConnection, data: OwnedValue): void
  /** The state and the data of the other connections, which can share objects with this one's. */
  valuesBeside(connection: HostedConnection): Iterable<ObjectGraph>
}

/** A connection on its actor's host. */
export class HostedConnection implements Connection {
  readonly id: string
  readonly outlet: Outlet
  readonly socket: number
  /** Set from when the actor closes the connection. It is stored, because the order to close the socket can be lost. */
  closing: CloseStatus | null
  isRemoved = false
  /** The stored form after the last successful turn. Undefined until `onConnect` has succeeded. */
  snapshot: EncodedTerm | undefined
  readonly #owner: ConnectionOwner
  #data: OwnedValue

  static {
    // An assignment that finds no property ends at this prototype. Unlike `preventExtensions`, it can name the fix.
    const set = (_target: object, key: string | symbol): never => {
      throw new TypeError(`connection.${String(key)} would be lost when the actor restarts. Keep it in connection.data`)
    }
    Object.setPrototypeOf(HostedConnection.prototype, new Proxy({}, { set }))
  }

  constructor(owner: ConnectionOwner, outlet: Outlet, [channel, socket, , closing, data, ...rest]: StoredConnection) {
    this.id = connectionId(channel, socket)
    this.outlet = outlet
    this.socket = socket
    this.closing = closing
    this.#owner = owner
    this.#data = this.#own(linked(data, rest[0]))
  }

  get data(): unknown {
    this.#owner.touch(this, this.#data)
    return this.#data.value
  }

  set data(data: unknown) {
    this.#owner.touch(this, this.#data)
    this.#data.value = data
  }

  /** The data's objects as they are now. */
  scan(): ObjectGraph {
    return this.#data.scan()
  }

  /** Replaces the loaded data with its linked form. The snapshot stays, so any difference is stored by the next turn. */
  adopt(data: unknown): void {
    this.#data = this.#own(data)
    this.#owner.touch(this, this.#data)
  }

  /** Whether the data may have changed since {@link HostedConnection.save}. @throws TsunagiError `ERR_ACTOR_STATE` */
  checkData(): boolean {
    const path = this.#data.findLostWrite()
    if (path !== undefined) throw lostWriteError('connection.data', path)
    return this.hasChanged
  }

  get hasChanged(): boolean {
    return this.#data.mayDiffer()
  }

  get isOpen(): boolean {
    return this.closing === null && !this.isRemoved
  }

  send(message: ConnectionMessage | ArrayBuffer, ...ignored: unknown[]): void {
    const fix = 'Remove it: a string is sent as text and bytes as binary, once the method is committed'
    rejectArgument(
      ignored.find((it) => typeof it === 'function' || isPlainObject(it)),
      'connection.send()',
      fix,
    )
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
    const graph = this.#data.scan()
    rejectUnstorable(graph, 'connection.data', this.#owner.types)
    const { root, links } = graph
    const rest = links === undefined ? [] : [links]
    const stored: StoredConnection = [channel, this.socket, gateway, this.closing, root, ...rest]
    return snapshotState(stored, this.snapshot, this.#owner.types)
  }

  /** Makes the current data what a rollback returns to. */
  save(): void {
    this.#data.save()
  }

  /** Undoes the changes to the data in place, because the actor may refer to its objects. */
  rollBack(): void {
    this.#data.rollBack(() => {
      const { bytes } = this.snapshot as EncodedTerm
      const [, , , , data, links] = decodeValue(bytes, VALUE_TERMS, this.#owner.types) as StoredConnection
      return linked(data, links)
    })
  }

  #own(data: unknown): OwnedValue {
    return new OwnedValue(data, this.#owner.types, () => this.#owner.valuesBeside(this))
  }
}

function linked(data: unknown, links: unknown): unknown {
  if (Array.isArray(links)) applyLinks(data, links)
  return data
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
