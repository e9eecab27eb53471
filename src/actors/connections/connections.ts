import { isDeepStrictEqual } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { CONNECTION_SECTION } from '../../store/engine/actor-keys.ts'
import type { ConnectionList, ConnectionMessage, ConnectionSelection } from '../api/connection.ts'
import { type ActorStorage, StorageSection } from '../api/storage-actor.ts'
import {
  CLOSE,
  CLOSE_METHOD,
  type CloseStatus,
  CONNECT_METHOD,
  MESSAGE_METHOD,
  type Output,
  type SyncReply,
} from '../protocol/connection-wire.ts'
import type { Link, ObjectGraph } from '../records/object-graph.ts'
import type { OwnedValue } from '../records/owned-value.ts'
import type { GatewayLinks } from '../runtime/environment.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { MISTAKES } from '../runtime/mistakes.ts'
import { type CallTurn, isFromFailedTurn, LocalTurn, type Turn } from '../runtime/turn.ts'
import type { HostedStorage } from '../storage/storage.ts'
import {
  type ConnectionOwner,
  connectionId,
  HostedConnection,
  type StoredConnection,
  selectedIds,
  snapshotMessage,
} from './hosted-connection.ts'
import { type FrameSource, Outlet, PendingFrames } from './outlet.ts'
import { findSharedObjects, LINKS_KEY, linkSharedObjects } from './shared-objects.ts'

/** The name of the turns that end a connection. They run none of the actor's code. */
export const CLEANUP = '(cleanup)'

type Hook = 'onConnect' | 'onMessage' | 'onReattach' | 'onClose'

/** An actor, whose state can share objects with its connections' data. */
interface StatefulActor extends LiveActor {
  readonly state:
    | { readonly graph: ObjectGraph; readonly hasFailedAsyncTurn: boolean; watchLateCode(value: OwnedValue): void }
    | undefined
}

/**
 * The connections of one instance of a `ConnectedActor`. Each is a hidden key in the actor's storage, so the list of
 * connections commits with the state, and the next instance knows it without asking any gateway.
 */
export class Connections implements ConnectionList, ConnectionOwner, FrameSource {
  readonly links: GatewayLinks
  readonly address: string
  readonly types: TypeRegistry | undefined
  lastFrame = 0
  readonly #activation: StatefulActor
  readonly #storage: ActorStorage
  readonly #connections = new Map<string, HostedConnection>()
  readonly #outlets = new Map<string, Outlet>()
  /** The connections that may differ from their snapshots. They are encoded after the next successful turn. */
  readonly #touched = new Set<HostedConnection>()
  /** The connections whose data the actor has used. It may have kept a reference, so any turn can change them. */
  readonly #exposed = new Set<HostedConnection>()
  /** The connections whose `data` was last read between turns, by code that no failed turn has started. */
  readonly #usedByTimers = new Set<HostedConnection>()
  /** The stored links between the state and the connections' data. */
  #dataLinks: readonly Link[] = []
  /** The state that those links were found in. */
  #linkedState: ObjectGraph | undefined
  /** The connection whose hook is running. */
  #subject: HostedConnection | undefined
  /** The output of the running turn. */
  #outbox: PendingFrames | undefined
  /**
   * Set once a running `onConnect` or `onReattach` has sent its connection something, which may be a snapshot. Later
   * messages from outside the turn then join the turn's output, and are taken back if the hook closes the connection.
   */
  #joining: { readonly connection: HostedConnection; readonly held: Output[] } | undefined
  /** Set once `onStart` has succeeded. */
  #actor: Record<Hook, (...args: unknown[]) => unknown> | undefined
  #isFlushed = false
  /** Whether code outside a turn, such as a timer, has sent something since the last sweep. */
  #hasSentOutsideTurn = false

  constructor(activation: StatefulActor, storage: HostedStorage) {
    this.links = activation.host.environment.gateways()
    this.types = activation.host.environment.types
    this.address = activation.address
    this.#activation = activation
    this.#storage = new StorageSection(storage, CONNECTION_SECTION)
  }

  get fence(): number {
    return this.#activation.fence
  }

  get size(): number {
    return this.#connections.size
  }

  get isEmpty(): boolean {
    return this.#outlets.size === 0
  }

  // The instance's life

  async load(): Promise<void> {
    const entries = await this.#storage.list()
    this.#dataLinks = (entries.get(LINKS_KEY) ?? []) as readonly Link[]
    entries.delete(LINKS_KEY)
    for (const stored of entries.values()) {
      const connection = this.#add(stored as StoredConnection)
      connection.snapshot = connection.encode()
    }
    if (this.isEmpty) return

    // Only a commit proves that these keys are not a later instance's, which would not match this one's state.
    this.#activation.record.save()
    await this.#activation.record.flush()
  }

  /** Makes the objects that the state and the connections had in common one object again. Called before any migration. */
  linkData(state: unknown): void {
    const linked = linkSharedObjects(this.#dataLinks, state, (id) => this.#connections.get(id)?.scan().root)
    for (const [id, data] of linked) this.#connections.get(id)?.adopt(data)
  }

  /** An empty frame tells each gateway where the actor runs now. */
  #started(actor: object): void {
    this.#actor = actor as Record<Hook, () => unknown>
    const outbox = new PendingFrames()
    for (const outlet of this.#outlets.values()) outbox.frame(outlet)
    this.#activation.record.afterCommit(outbox)
    this.#reattach([...this.#connections.values()])
  }

  /** Removes the connections of lost gateways. Returns whether the actor must stay alive, to look again or to keep sending. */
  sweep(now: number): boolean {
    if (this.#actor === undefined) return false
    const outlets = [...this.#outlets.values()]
    for (const outlet of outlets) if (!outlet.check(now)) this.#expire(this.#connectionsOf(outlet))

    const isSending = this.#hasSentOutsideTurn
    this.#hasSentOutsideTurn = false
    return isSending || outlets.some(({ isInDoubt }) => isInDoubt)
  }

  /** See {@link EncodedTerm.detach}. */
  detach(): void {
    for (const { snapshot } of this.#connections.values()) snapshot?.detach()
  }

  /**
   * Waits until the gateways have all output. The next instance's frames take another route, and could overtake these.
   */
  async flush(): Promise<void> {
    await this.#activation.record.flush()
    const flushes = Array.from(this.#outlets.values(), ({ gateway }) => this.links.flush(gateway))
    this.#isFlushed = (await Promise.all(flushes)).every(Boolean)
  }

  /** Unless the actor should stay stopped and nothing was lost, its gateways start it again. */
  stopped(staysStopped: boolean): void {
    const isIdle = this.#actor === undefined || (staysStopped && this.#isFlushed)
    for (const outlet of this.#outlets.values()) outlet.stopped(isIdle)
  }

  // The start and the end of a turn

  /**
   * A failed turn must not undo what a timer has changed through `connection.data`, unless that cannot be stored. Any
   * other change between turns may come from a branch of a failed turn, so it is undone, as in the state.
   */
  turnStarted({ isReadOnly }: Turn): void {
    const { host, state } = this.#activation
    for (const connection of state?.hasFailedAsyncTurn ? this.#exposed : []) {
      if (this.#usedByTimers.has(connection) || !connection.hasChanged) continue
      connection.rollBack()
      host.problems.warnOnce(this.address, MISTAKES.changeAfterFailure)
    }
    if (this.#usedByTimers.size > 0) this.#usedByTimers.clear()

    // Nor may a `readOnly` method be blamed for a change through a kept reference.
    if (isReadOnly) for (const connection of this.#exposed) if (connection.hasChanged) this.#touched.add(connection)
    for (const connection of this.#touched) {
      try {
        this.#encode(connection)
        connection.save()
      } catch {
        // The turn fails with this error, and its rollback undoes the change.
      }
    }
  }

  /** Stores the connections that a successful turn has changed. @throws EncodeError; TsunagiError `ERR_LIMIT`, `ERR_ACTOR_STATE` */
  prepare(turn: Turn): void {
    if (turn.deletesActor) return this.#dropAll(turn)
    for (const connection of this.#exposed) {
      if (!connection.checkData()) continue
      turn.rejectIfReadOnly('change connection.data')
      this.#touched.add(connection)
    }
    for (const connection of this.#touched) this.#store(connection, turn)
    this.#storeLinks(turn)
  }

  #storeLinks(turn: Turn): void {
    const [previous, previousState] = [this.#dataLinks, this.#linkedState]
    const state = this.#exposed.size + previous.length > 0 ? this.#activation.state?.graph : undefined
    if (state === undefined || (state === previousState && this.#touched.size === 0)) return

    const links = findSharedObjects(
      state,
      Array.from(this.#exposed, (connection) => [connection.id, connection.scan()] as const),
    )
    turn.addEffect({ rollBack: () => ([this.#dataLinks, this.#linkedState] = [previous, previousState]) })
    this.#dataLinks = links
    this.#linkedState = state
    if (isDeepStrictEqual(links, previous)) return

    turn.isUntracked = true
    if (links.length === 0) this.#storage.delete(LINKS_KEY)
    else this.#storage.put(LINKS_KEY, links)
  }

  turnEnded({ isError, name }: Turn, actor: object | undefined): void {
    this.#outbox = undefined
    this.#joining = undefined
    this.#subject = undefined
    if (isError) for (const connection of this.#exposed) connection.rollBack()
    else if (this.#touched.size > 0) {
      for (const connection of this.#touched) connection.save()
      this.#touched.clear()
    }
    if (name === 'onStart' && !isError) this.#started(actor as object)
  }

  #store(connection: HostedConnection, turn: Turn): void {
    if (connection.isRemoved) return
    const previous = connection.snapshot
    const snapshot = this.#encode(connection)
    if (snapshot === previous) return

    // The turn's code has returned, but this write is still a part of the turn.
    turn.isUntracked = true
    this.#storage.put(connection.id, snapshot)
    connection.snapshot = snapshot
    turn.addEffect({ rollBack: () => (connection.snapshot = previous) })
  }

  /** @throws EncodeError; TsunagiError `ERR_LIMIT` */
  #encode(connection: HostedConnection): EncodedTerm {
    const encoded = connection.encode()
    const { length } = encoded.bytes
    const { connectionDataBytes } = this.#activation.host.environment.limits
    if (encoded === connection.snapshot || !connection.isOpen || length <= connectionDataBytes) return encoded
    const message = `a connection of ${this.address} would store ${length} bytes, and the limit is ${connectionDataBytes}`
    throw new TsunagiError('ERR_LIMIT', `${message} (limits.connectionDataBytes)`)
  }

  /** The outlets stay, so that their gateways are told if the deletion is not confirmed. */
  #dropAll(turn: Turn): void {
    for (const connection of this.#connections.values()) {
      this.#outboxOf(turn).add(connection.outlet, connection.socket, null)
      connection.isRemoved = true
    }
  }

  // What the actor calls

  /** A connection whose `onConnect` is still running may be refused, so only that turn sees it. */
  list(included?: HostedConnection): HostedConnection[] {
    const isInTurn = this.#activation.runner.current !== undefined
    return [...this.#connections.values()].filter(
      (each) => each.isOpen && (isInTurn || each.snapshot !== undefined || each === included),
    )
  }

  broadcast(message: ConnectionMessage | ArrayBuffer, except: ConnectionSelection | undefined): void {
    const skipped = except === undefined || except === null ? undefined : selectedIds(except)
    const all = this.list(this.#joining?.connection)
    const recipients = skipped === undefined ? all : all.filter(({ id }) => !skipped.has(id))
    this.#output(recipients, snapshotMessage(message, this.#activation.host.environment.limits.connectionSendBytes))
  }

  send(connection: HostedConnection, message: ConnectionMessage | ArrayBuffer): void {
    const snapshot = snapshotMessage(message, this.#activation.host.environment.limits.connectionSendBytes)
    if (connection.isOpen) this.#output([connection], snapshot)
  }

  close(connection: HostedConnection, status: CloseStatus): void {
    if (this.#activation.runner.current === undefined)
      this.#runNext(CLEANUP, [connection], () => this.close(connection, status))
    else if (connection.isOpen) {
      this.#turn.rejectIfReadOnly('close a connection')
      this.#turn.addEffect({ rollBack: () => (connection.closing = null) })
      this.#touched.add(connection)
      connection.closing = status
      if (this.#joining?.connection === connection) for (const [, sockets] of this.#joining.held) sockets.shift()
      this.#output([connection], status)
    }
  }

  touch(connection: HostedConnection, data: OwnedValue): void {
    if (connection.isRemoved) return
    const { runner, state } = this.#activation
    state?.watchLateCode(data)
    if (state?.hasFailedAsyncTurn && runner.running === undefined) {
      if (isFromFailedTurn(this.address)) this.#usedByTimers.delete(connection)
      else this.#usedByTimers.add(connection)
    }
    this.#touched.add(connection)
    this.#exposed.add(connection)
  }

  /** The data that the actor has used, apart from one connection's. */
  *usedData(except?: HostedConnection): Generator<ObjectGraph> {
    for (const connection of this.#exposed) if (connection !== except) yield connection.scan()
  }

  *valuesBeside(connection: HostedConnection): Generator<ObjectGraph> {
    const { state } = this.#activation
    if (state !== undefined) yield state.graph
    yield* this.usedData(connection)
  }

  /** Outside a turn, output waits for the commits so far, like the items of a stream. */
  #output(recipients: readonly HostedConnection[], action: Output[0]): void {
    const { host, isStopped, runner } = this.#activation
    const turn = runner.current
    if (recipients.length === 0) return
    if (turn === undefined && isStopped) return host.problems.warnOnce(this.address, MISTAKES.outputAfterStop)

    const outbox = turn === undefined ? new PendingFrames() : this.#outboxOf(turn)
    const greeted = turn?.name === CONNECT_METHOD || turn?.name === 'onReattach' ? this.#subject : undefined
    for (const connection of recipients) {
      if (connection === greeted) this.#joining ??= { connection, held: [] }
      if (turn === undefined && connection === this.#joining?.connection) {
        const output: Output = [action, [connection.socket]]
        this.#joining.held.push(output)
        this.#outbox?.frame(connection.outlet).push(output)
      } else outbox.add(connection.outlet, connection.socket, action)
    }
    if (turn !== undefined) return
    this.#hasSentOutsideTurn = true
    this.#activation.record.afterCommit(outbox)
  }

  #outboxOf(turn: Turn): PendingFrames {
    if (this.#outbox === undefined) {
      this.#outbox = new PendingFrames()
      turn.addEffect(this.#outbox)
    }
    return this.#outbox
  }

  // What gateways call

  /** Runs one of the calls in `protocol/connection-wire.ts`, as the running turn. */
  handle({ call: { caller, method, args } }: CallTurn): unknown {
    const [channel, socket, ...rest] = args
    if (typeof channel !== 'string') throw invalidEvent()
    if (Array.isArray(socket)) return this.#sync(channel, socket, rest[0] === true)
    if (typeof socket !== 'number') throw invalidEvent()

    const connection = this.#connections.get(connectionId(channel, socket))
    if (connection === undefined && method !== CONNECT_METHOD) this.#proveCurrent()
    if (method === MESSAGE_METHOD) {
      return connection?.isOpen ? this.#runHook('onMessage', connection, rest[0]) : connection !== undefined
    }
    if (method === CLOSE_METHOD) return connection && this.#closed(connection, rest as unknown as CloseStatus)

    const [creation, data] = rest
    if (method !== CONNECT_METHOD || typeof creation !== 'number') throw invalidEvent()
    if (connection !== undefined) return undefined
    const added = this.#add([channel, socket, [caller, creation], null, data])
    this.#touched.add(added)
    this.#outboxOf(this.#turn).frame(added.outlet)
    return this.#runHook('onConnect', added)
  }

  #sync(channel: string, sockets: readonly number[], hasGap: boolean): SyncReply {
    const known = sockets.map((socket) => this.#connections.get(connectionId(channel, socket)))
    const unknown = sockets.filter((_, i) => known[i] === undefined)
    if (hasGap || unknown.length > 0) this.#proveCurrent()

    const outlet = this.#outlets.get(channel)
    if (outlet !== undefined) {
      const open = new Set(sockets)
      const connections = this.#connectionsOf(outlet)
      if (hasGap) this.#reattach(connections)
      this.#expire(connections.filter(({ socket }) => !open.has(socket)))
      if (open.size > 0) this.#outboxOf(this.#turn).frame(outlet)
    }
    return [this.fence, unknown]
  }

  /** Makes the reply wait for a commit. A replaced instance cannot commit, and does not know the newer connections. */
  #proveCurrent(): void {
    this.#turn.addEffect({ keep: () => true })
  }

  #reattach(connections: readonly HostedConnection[]): void {
    this.#runNext('onReattach', connections, (connection) => {
      const { closing, isRemoved } = connection
      if (isRemoved) return undefined
      return closing === null ? this.#runHook('onReattach', connection) : this.#output([connection], closing)
    })
  }

  #expire(connections: readonly HostedConnection[]): void {
    this.#runNext('onClose', connections, (connection) => connection.isRemoved || this.#closed(connection, CLOSE.lost))
  }

  #closed(connection: HostedConnection, status: CloseStatus): unknown {
    this.#remove(connection)
    this.#storage.delete(connection.id)
    return this.#runHook('onClose', connection, ...(connection.closing ?? status))
  }

  // Hooks

  /** The hook's result is dropped, because it would become the reply. */
  #runHook(hook: Hook, connection: HostedConnection, ...args: readonly unknown[]): unknown {
    const turn = this.#turn
    turn.hook = hook
    this.#subject = connection
    turn.addEffect({ rollBack: () => this.#hookFailed(hook, connection) })
    const result = this.#actor?.[hook](connection, ...args)
    return isPromiseLike(result) ? result.then(() => {}) : undefined
  }

  /** The failed turn commits nothing, so another turn ends the connection, ahead of its next message. */
  #hookFailed(hook: Hook, connection: HostedConnection): void {
    // The gateway must not learn of the failure first: after a crash, it would retry only the later messages.
    this.#activation.record.save()
    if (hook === 'onConnect') this.#remove(connection)
    else if (hook === 'onClose') this.#runNext(CLEANUP, [connection], ({ id }) => this.#storage.delete(id))
    else this.#runNext(CLEANUP, [connection], () => this.close(connection, CLOSE.failed))
  }

  /**
   * Runs one turn for each connection, ahead of the waiting calls. Each turn queues the next, because the turns of a
   * large room would fill the mailbox, and the actor would reject calls.
   */
  #runNext(name: string, connections: readonly HostedConnection[], work: (each: HostedConnection) => unknown): void {
    const queue = (index: number): void => {
      const connection = connections[index]
      if (connection === undefined) return
      const turn = new LocalTurn(name, this.address, () => {
        queue(index + 1)
        return work(connection)
      })
      this.#activation.runner.runNext([turn])
    }
    queue(0)
  }

  get #turn(): Turn {
    return this.#activation.runner.running as Turn
  }

  #add(stored: StoredConnection): HostedConnection {
    const [channel, , gateway] = stored
    const outlet = getOrAdd(this.#outlets, channel, () => new Outlet(this, channel, gateway))
    const connection = new HostedConnection(this, outlet, stored)
    outlet.size++
    this.#connections.set(connection.id, connection)
    return connection
  }

  #remove(connection: HostedConnection): void {
    connection.isRemoved = true
    this.#connections.delete(connection.id)
    this.#exposed.delete(connection)
    this.#linkedState = undefined
    if (--connection.outlet.size === 0) this.#outlets.delete(connection.outlet.channel)
  }

  #connectionsOf(outlet: Outlet): HostedConnection[] {
    return [...this.#connections.values()].filter((connection) => connection.outlet === outlet)
  }
}

function invalidEvent(): TsunagiError {
  return new TsunagiError('ERR_PROTOCOL', 'invalid connection event')
}
