import { EventEmitter } from 'node:events'
import { inspect } from 'node:util'
import { OptionError, TsunagiError } from '../../../base/errors.ts'
import { Callbacks, emit, rejectUnknownEvents } from '../../../base/events.ts'
import type { Limits } from '../../../base/limits.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { integer, rejectUnknownOptions } from '../../../base/options.ts'
import { AsyncQueue, type BufferedIterator } from '../../../base/queue.ts'
import { WAIT_OPTIONS, type WaitOptions } from '../../../base/wait.ts'
import type { Link } from '../../link/link.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import { checkName, type HasPid } from '../../process/address.ts'
import { ReferenceMap } from '../../process/references.ts'
import { beamKey, floatValue, termKey } from '../../term/equal.ts'
import {
  type Atom,
  atom,
  decode,
  encode,
  isAtom,
  isTuple,
  Pid,
  type Reference,
  type Term,
  tuple,
} from '../../term/index.ts'
import type { ClusterGroups } from '../mesh/cluster-groups.ts'
import type { PgEvent } from './groups.ts'
import { type NodeFinder, ScopeServer } from './scope-server.ts'

/** A process of this node: its pid, or an object that has one, such as the result of `node.start`. */
export type PgMember = Pid | HasPid

/** Events of a {@link PgScope} with their arguments. */
export interface PgScopeEvents {
  /** Processes joined a group, on any node. */
  join: [group: Term, pids: readonly Pid[]]
  /** Processes left a group or exited, or their node disconnected. */
  leave: [group: Term, pids: readonly Pid[]]
  /** The scope has closed. */
  close: []
}

/**
 * Process groups: named groups of processes anywhere in the cluster. All nodes that run a scope of the same name share
 * its groups, whether they are Tsunagi nodes or BEAM nodes with OTP's `pg`. Each node knows its own members and the
 * members on every connected node. There is no lock and no leader, so different nodes may see different members until
 * changes have arrived.
 *
 * A group is named by any term, and exists while it has members. A process can be in a group several times. A process
 * that exits leaves all its groups, and so do the processes of a node that disconnects. Created by `node.pg`.
 * ```ts
 * const scope = node.pg()
 * scope.join('workers', node.spawn(worker))
 * for (const pid of scope.members('workers')) node.send(pid, atom('work'))
 * ```
 *
 * Behaves like OTP's `pg`. Sends protocol version 0, and also accepts version 1 (OTP 29).
 */
export interface PgScope extends EventEmitter<PgScopeEvents>, AsyncDisposable {
  /** The scope's name, the same on all nodes. */
  readonly name: string
  /** The scope's process, registered under the scope's name. It cannot be killed; close the scope instead. */
  readonly pid: Pid
  readonly closed: boolean

  /**
   * Adds local processes to a group. A process that is already a member joins again. A process that has exited is
   * skipped without an error, since it could just as well exit right after joining.
   *
   * @param group any term without −0.0, which OTP 25 and 26 treat as 0.0
   * @throws OptionError for a pid of another node, which must join through the scope there (OTP: `nolocal`);
   *   EncodeError for a group that is not a term; TsunagiError `ERR_CLOSED`
   */
  join(group: Term, members: PgMember | readonly PgMember[]): void

  /**
   * Removes local processes from a group. A process that joined several times loses only one membership. Returns false
   * if none of them was a member (OTP: `not_joined`).
   *
   * @throws OptionError for a pid of another node; TsunagiError `ERR_CLOSED`
   */
  leave(group: Term, members: PgMember | readonly PgMember[]): boolean

  /**
   * Resolves when the members on all connected nodes are known. That takes one round trip after a node has connected,
   * or after the scope was opened.
   *
   * @throws TsunagiError `ERR_TIMEOUT` if a node does not answer within `timeout` ms (default 5000); the signal's
   *   reason
   */
  ready(options?: WaitOptions): Promise<void>

  /**
   * All members of a group, in no particular order. The array is frozen. Until the group changes, each call returns the
   * same array, so that calling this for every message is cheap.
   */
  members(group: Term): readonly Pid[]

  /** The members of a group on this node. */
  localMembers(group: Term): readonly Pid[]

  /** All groups that have members. OTP: `which_groups`. */
  groups(): Term[]

  /** All groups that have members on this node. OTP: `which_local_groups`. */
  localGroups(): Term[]

  /**
   * Monitors a group. Returns an async iterator over the processes that join and leave from now on, with the current
   * `members`. Iteration stops when the scope closes. With `to`, a process gets messages `{Ref, join | leave, Group,
   * [Pid]}` instead, until it exits or {@link PgScope.demonitor} is called. OTP: `pg:monitor/2`.
   *
   * @throws TsunagiError `ERR_CLOSED`; `ERR_NOPROC` if `to` is not a running process of this node
   */
  monitor(group: Term, options?: PgMonitorOptions): PgMonitor
  monitor(group: Term, options: PgMessageOptions): { readonly ref: Reference; readonly members: readonly Pid[] }

  /** Monitors all groups of the scope, like {@link PgScope.monitor}. OTP: `pg:monitor_scope/1`. */
  monitorScope(options?: PgMonitorOptions): PgScopeMonitor
  monitorScope(options: PgMessageOptions): {
    readonly ref: Reference
    readonly groups: ReadonlyMap<Term, readonly Pid[]>
  }

  /** Stops a monitor with `to`. Returns false when there is none. Messages already sent stay in the mailbox. */
  demonitor(ref: Reference): boolean

  /**
   * Closes the scope: its members leave their groups on all nodes but keep running, iterators finish, and the scope's
   * name is released. `node.pg` then creates a new scope. Idempotent.
   */
  close(): Promise<void>
}

export class PgScopeImpl extends EventEmitter<PgScopeEvents> implements PgScope {
  readonly name: string
  readonly #server: ScopeServer
  /** Monitor callbacks by group key. Monitors of the whole scope use the key {@link ALL}. */
  readonly #monitors = new Map<unknown, Callbacks<[PgEvent]>>()
  readonly #messages = new ReferenceMap<() => void>()
  readonly #queues = new Set<{ close(): void }>()
  readonly #limits: Limits
  readonly #onClosed: () => void
  /** Events waiting to be emitted. If a listener makes a change, its event is queued behind the earlier ones. */
  #events: PgEvent[] = []
  #emitting = false

  constructor(name: string, server: ScopeServer, limits: Limits, onClosed: () => void) {
    super()
    rejectUnknownEvents<PgScopeEvents>(this, 'a pg scope', { join: 1, leave: 1, close: 1 })
    this.name = name
    this.#limits = limits
    this.#onClosed = onClosed
    this.#server = server
    server.events = {
      changed: (events) => this.#changed(events),
      down: (ref) => this.#messages.delete(ref)?.(),
    }
  }

  get pid(): Pid {
    return this.#server.pid
  }

  get closed(): boolean {
    return this.#server.closed
  }

  join(group: Term, members: PgMember | readonly PgMember[]): void {
    this.#assertOpen()
    const pids = this.#toLocalPids(members)
    const key = termKey(group)
    rejectNegativeZero(group, key)
    const known = this.#server.groups.find(key)
    this.#server.join(key, { name: known === undefined ? copyGroupName(group) : known.name, pids })
  }

  leave(group: Term, members: PgMember | readonly PgMember[]): boolean {
    this.#assertOpen()
    return this.#server.leave(termKey(group), this.#toLocalPids(members))
  }

  async ready(options: WaitOptions = {}): Promise<void> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    this.#assertOpen()
    await this.#server.ready(options)
  }

  /** See {@link ScopeServer.announced}. */
  announced(signal: AbortSignal): Promise<void> {
    return this.#server.announced(signal)
  }

  /**
   * Calls `listener` with each connected node whose members are known, until the returned function is called.
   * It may be called with the same node again.
   */
  whenKnown(listener: (node: Atom) => void): () => void {
    return this.#server.whenKnown(listener)
  }

  members(group: Term): readonly Pid[] {
    return this.#server.groups.members(termKey(group))
  }

  localMembers(group: Term): readonly Pid[] {
    return this.#server.groups.localMembers(termKey(group))
  }

  groups(): Term[] {
    return Array.from(this.#server.groups.all, ({ name }) => name)
  }

  localGroups(): Term[] {
    return Array.from(this.#server.groups.local.parts.values(), ({ group }) => group.name)
  }

  monitor(group: Term, options?: PgMonitorOptions): PgMonitor
  monitor(group: Term, options: PgMessageOptions): { readonly ref: Reference; readonly members: readonly Pid[] }
  monitor(
    group: Term,
    options: PgMonitorOptions | PgMessageOptions = {},
  ): PgMonitor | { readonly ref: Reference; readonly members: readonly Pid[] } {
    return this.#monitor(termKey(group), options, { members: this.members(group) })
  }

  monitorScope(options?: PgMonitorOptions): PgScopeMonitor
  monitorScope(options: PgMessageOptions): {
    readonly ref: Reference
    readonly groups: ReadonlyMap<Term, readonly Pid[]>
  }
  monitorScope(
    options: PgMonitorOptions | PgMessageOptions = {},
  ): PgScopeMonitor | { readonly ref: Reference; readonly groups: ReadonlyMap<Term, readonly Pid[]> } {
    const groups = new Map(Array.from(this.#server.groups.all, ({ name, members }) => [name, members]))
    return this.#monitor(ALL, options, { groups })
  }

  demonitor(ref: Reference): boolean {
    const end = this.#messages.delete(ref)
    end?.()
    if (end !== undefined) this.#server.unwatchLocal(ref)
    return end !== undefined
  }

  close(): Promise<void> {
    if (this.closed) return Promise.resolve()
    this.#server.close()
    for (const queue of [...this.#queues]) queue.close()
    this.#onClosed()
    emit(this, 'close')
    return Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): string {
    return `PgScope<${this.name}${this.closed ? ', closed' : ''}>`
  }

  #changed(events: readonly PgEvent[]): void {
    if (events.length === 0) return
    // Not spread into `push`: a disconnecting peer can be in more groups than a call can have arguments.
    for (const event of events) this.#events.push(event)
    if (this.#emitting) return

    this.#emitting = true
    // The loop also picks up events that listeners add while it runs.
    for (const event of this.#events) {
      this.#monitors.get(ALL)?.call(event)
      if (this.#monitors.size > 0) this.#monitors.get(termKey(event.group))?.call(event)
      emit(this, event.type, event.group, event.pids)
    }

    this.#events = []
    this.#emitting = false
  }

  /** @param snapshot the members when the monitor was created */
  #monitor<Snapshot extends object>(
    key: unknown,
    options: PgMonitorOptions | PgMessageOptions,
    snapshot: Snapshot,
  ): (AsyncQueue<PgEvent> & Snapshot) | (Snapshot & { readonly ref: Reference }) {
    this.#assertOpen()
    rejectUnknownOptions(options, ['signal', 'capacity', 'to'])
    if (isMessageOptions(options)) return { ref: this.#sendTo(options, key), ...snapshot }
    if (options.capacity !== undefined) integer(1, Number.MAX_SAFE_INTEGER)(options.capacity, 'capacity')

    let end = (): void => {}
    const onClose = (): void => {
      end()
      this.#queues.delete(queue)
    }

    const queue = new AsyncQueue<PgEvent>({ ...options, limits: this.#limits, onClose })
    if (!queue.closed) {
      end = this.#listen(key, (event) => queue.push(event))
      this.#queues.add(queue)
    }
    return Object.assign(queue, snapshot)
  }

  #sendTo(options: PgMessageOptions, key: unknown): Reference {
    rejectUnknownOptions(options, ['to'])
    const { to } = options
    if (!(to instanceof Pid)) throw new OptionError('to', to, 'a pid of this node')
    const ref = this.#server.watchLocal(to)
    const push = ({ type, group, pids }: PgEvent): void => this.#server.send(to, tuple(ref, atom(type), group, pids))
    this.#messages.add(ref, this.#listen(key, push))
    return ref
  }

  /** Calls `push` for each event, until the returned function is called. */
  #listen(key: unknown, push: (event: PgEvent) => void): () => void {
    const listeners = getOrAdd(this.#monitors, key, () => new Callbacks<[PgEvent]>())
    const remove = listeners.add(push)
    return () => {
      remove()
      if (listeners.size === 0 && this.#monitors.get(key) === listeners) this.#monitors.delete(key)
    }
  }

  #toLocalPids(members: PgMember | readonly PgMember[]): readonly Pid[] {
    const list: readonly PgMember[] = Array.isArray(members) && !isTuple(members) ? members : [members as PgMember]
    return list.map((member) => {
      const pid = member instanceof Pid ? member : member?.pid
      if (pid instanceof Pid && pid.nodeAtom === this.pid.nodeAtom) return pid
      throw new OptionError('members', member, 'processes of this node')
    })
  }

  #assertOpen(): void {
    if (this.closed) throw new TsunagiError('ERR_CLOSED', `the pg scope ${this.name} is closed`)
  }
}

/**
 * Copies a group's name, in case the application mutates the original. Peers must get the same name in all messages,
 * because a scope on the BEAM crashes when processes leave a group that it does not know.
 *
 * @throws EncodeError when it is not a term
 */
export function copyGroupName(group: Term): Term {
  const bytes = encode(group)
  return typeof group === 'object' && group !== null ? decode(bytes, { floats: 'exact' }) : group
}

/**
 * Rejects −0.0 in a group name. Before OTP 27 it equals 0.0, so an older node would treat two groups as one. `key` is
 * the name's `termKey`.
 */
export function rejectNegativeZero(group: Term, key: unknown): void {
  if (typeof key !== 'string' || !key.includes('f-0;')) return
  // A string can contain the same characters, so check each part that goes into the key.
  beamKey(group, Number.POSITIVE_INFINITY, (part) => {
    if (!Object.is(floatValue(part), -0)) return part
    throw new OptionError('group', group, 'a name without -0.0, which OTP 25 and 26 treat as 0.0')
  })
}

/** Options for `scope.monitor` and `scope.monitorScope`. */
export interface PgMonitorOptions {
  /** Stops the iteration when aborted. */
  readonly signal?: AbortSignal | undefined
  /** The most events that are buffered for a slow reader. Default: as many as fit into `limits.mailboxBytes`. */
  readonly capacity?: number | undefined
}

/** Options for a monitor that sends messages to a process. */
export interface PgMessageOptions {
  /** The local process that receives `{Ref, join | leave, Group, [Pid]}`. */
  readonly to: Pid
}

/** The changes in one group, as an async iterator. It throws `ERR_LIMIT` if its reader falls too far behind. */
export interface PgMonitor extends BufferedIterator<PgEvent> {
  /** The members when the monitor was created. The events are the changes since then. */
  readonly members: readonly Pid[]
}

/** The changes in all groups of a scope, as an async iterator. See {@link PgMonitor}. */
export interface PgScopeMonitor extends BufferedIterator<PgEvent> {
  /**
   * The groups that had members when the monitor was created. Use `mapGet` to look up a group whose name is a tuple or
   * a list.
   */
  readonly groups: ReadonlyMap<Term, readonly Pid[]>
}

/** The key under which monitors of the whole scope are stored. */
const ALL = Symbol('all groups')

interface OpenScope {
  readonly scope: PgScope
  readonly server: ScopeServer
}

/** The open scopes of a node, by name. */
export class PgScopeRegistry implements NodeService {
  readonly #core: NodeCore
  readonly #filter: ClusterGroups
  readonly #finder: NodeFinder | undefined
  readonly #open = new Map<Atom, OpenScope>()

  /** @param finder only for hidden nodes: BEAM nodes announce themselves to visible ones */
  constructor(core: NodeCore, filter: ClusterGroups, finder: NodeFinder | undefined) {
    this.#core = core
    this.#filter = filter
    this.#finder = finder
    filter.changed.add((peer) => {
      for (const { server } of this.#open.values()) server.refilter(atom(peer))
    })
  }

  /**
   * Returns the scope with this name, opening it if necessary.
   * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`; OptionError
   */
  scope(given: string | Atom): PgScope {
    const name = checkName(isAtom(given) ? given.name : given)
    const known = this.#open.get(name)
    if (known !== undefined) return known.scope
    const server = new ScopeServer(name, this.#core, this.#filter, this.#finder)
    const scope = new PgScopeImpl(name.name, server, this.#core.options.limits, () => this.#open.delete(name))
    this.#open.set(name, { scope, server })
    return scope
  }

  up(link: Link): void {
    for (const { server } of this.#open.values()) server.up(link)
  }

  down(peer: Atom): void {
    for (const { server } of this.#open.values()) server.down(peer)
  }

  leave(): void {
    for (const { server } of this.#open.values()) server.withdraw()
  }

  close(): void {
    for (const { scope } of [...this.#open.values()]) void scope.close()
  }
}

function isMessageOptions(options: PgMonitorOptions | PgMessageOptions): options is PgMessageOptions {
  return 'to' in options && options.to !== undefined
}
