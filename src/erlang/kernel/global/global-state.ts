import { TsunagiError } from '../../../base/errors.ts'
import { Callbacks } from '../../../base/events.ts'
import { LogThrottle } from '../../../base/log-throttle.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { splitNodeName } from '../../../base/node-name.ts'
import { queueMicrotask } from '../../../base/timers.ts'
import { pause } from '../../../base/wait.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import { castMessage } from '../../process/gen.ts'
import { MonitorCallbacks, type MonitorHandle } from '../../process/monitor-callbacks.ts'
import type { ServiceProcess } from '../../process/service-process.ts'
import { termKey } from '../../term/equal.ts'
import { type Atom, equal, type Pid, type Term } from '../../term/index.ts'
import {
  type ExternalName,
  GLOBAL,
  type KnownGlobalNode,
  type LockId,
  lockTerm,
  NAME_SERVER,
  type NameEntry,
  type ServerMessage,
  serverMessages,
} from './messages.ts'

/** Maximum number of nodes in a partition or a message. Peers can report any number, and each one is dialed. */
export const MAX_KNOWN_NODES = 10_000
const REPEAT_INTERVAL_MS = 60_000

/** State shared by the components of a name server. */
export class GlobalState {
  readonly core: NodeCore
  readonly process: ServiceProcess
  readonly known: KnownNodes
  readonly watches: MonitorCallbacks
  readonly names: NameTable
  readonly locks: LockTable
  /** The pending `global:sync/0` calls. Each is called when a node is in sync with this one, or is gone. */
  readonly syncers = new Callbacks<[node: Atom]>()
  /** Whether this node connects to all nodes of the cluster: kernel's `connect_all`. */
  readonly connectAll: boolean
  readonly #closing = new AbortController()
  readonly #logThrottle = new LogThrottle()

  constructor(core: NodeCore, process: ServiceProcess) {
    this.core = core
    this.process = process
    this.connectAll = core.options.connectAll
    this.known = new KnownNodes(core.self)
    this.watches = new MonitorCallbacks(process)
    this.names = new NameTable(this.watches)
    this.locks = new LockTable(this.watches)
  }

  get self(): Atom {
    return this.core.self
  }

  get clock(): NodeCore['options']['clock'] {
    return this.core.options.clock
  }

  get closed(): boolean {
    return this.#closing.signal.aborted
  }

  close(): void {
    this.#closing.abort(new TsunagiError('ERR_CLOSED', 'the node is closed'))
    this.syncers.clear()
  }

  /** Returns a signal that aborts with `signal`, and with `ERR_CLOSED` when the node closes. */
  untilClosed(signal?: AbortSignal): AbortSignal {
    const closing = this.#closing.signal
    return signal === undefined ? closing : AbortSignal.any([signal, closing])
  }

  /** Calls `run` after `ms` milliseconds, unless the node closes first. */
  later(ms: number, run: () => void): void {
    pause(ms, this.clock, this.untilClosed()).then(run, () => {})
  }

  /** Whether another name or lock fits within the `globalEntries` limit. */
  get hasCapacity(): boolean {
    const { globalEntries } = this.core.options.limits
    if (this.watches.size < globalEntries) return true
    const reason = `global: the limit of ${globalEntries} names and locks is reached; new ones are ignored`
    if (this.#logThrottle.every(Number.POSITIVE_INFINITY, this.clock.now(), reason)) this.log('warn', reason)
    return false
  }

  log(level: 'info' | 'warn' | 'error', message: string, data: object = {}): void {
    this.core.options.logger[level](data, message)
  }

  /** Logs a line at most once a minute, for failures that every reconnection repeats. */
  logOccasionally(level: 'warn' | 'error', message: string, data?: object): void {
    if (this.#logThrottle.every(REPEAT_INTERVAL_MS, this.clock.now(), message)) this.log(level, message, data)
  }

  /** Whether a node is connected and visible. Only such nodes participate in `global`. */
  isPeer(node: Atom): boolean {
    return this.core.peers.linkTo(node)?.hidden === false
  }

  /** Whether this node may send to a node: it is connected, or dialing it is allowed. */
  mayDial(node: Atom): boolean {
    const { peers } = this.core
    if (node === this.self || peers.linkTo(node) !== undefined) return true
    return splitNodeName(node.name) !== undefined && peers.allowed.allows(node.name)
  }

  /** Casts to the name server of a node, and dials the node if needed. */
  cast(node: Atom, message: ServerMessage): void {
    if (this.mayDial(node)) this.#deliver(node, castMessage(serverMessages.write(message)))
  }

  /** Sends to the name server of a node, if the node is connected. */
  send(node: Atom, message: ServerMessage): void {
    if (this.core.peers.linkTo(node) !== undefined) this.#deliver(node, serverMessages.write(message))
  }

  #deliver(node: Atom, message: Term): void {
    try {
      this.process.send({ name: NAME_SERVER, node }, message)
    } catch (error) {
      if (!(error instanceof TsunagiError)) throw error
      // Dropping just this message would leave the two servers inconsistent. Disconnecting makes both resynchronize.
      this.log('error', `global: cannot send to ${node.name}; disconnecting from it`, { err: error })
      this.disconnect(node)
    }
  }

  /** Registers a name (`ins_name`). */
  insert(entry: NameEntry, externalNode: Atom | undefined): void {
    // Monitoring the process requires a connection to its node.
    if (this.mayDial(entry.pid.nodeAtom) && this.hasCapacity) this.names.insert(entry, externalNode)
  }

  /**
   * Closes the connection to a node asynchronously, like `net_kernel:async_disconnect/1`. A node that should stay
   * connected is redialed.
   */
  disconnect(node: Atom): void {
    const link = this.core.peers.linkTo(node)
    if (link !== undefined) queueMicrotask(() => link.close('disconnect'))
  }

  /** Connects to a node. `refused`: the options or an earlier `disconnect` forbid it. */
  async connect(node: Atom): Promise<'connected' | 'failed' | 'refused'> {
    const { peers } = this.core
    if (peers.linkTo(node) !== undefined) return 'connected'
    if (!this.mayDial(node) || !peers.hold(node, () => {}, true)) return 'refused'
    try {
      await peers.connector(node.name).connect()
      return 'connected'
    } catch {
      return 'failed'
    }
  }

  /** Truncates a node list from a message to `MAX_KNOWN_NODES`. */
  limitNodes<T>(nodes: readonly T[]): readonly T[] {
    if (nodes.length > MAX_KNOWN_NODES) {
      this.log('warn', `global: a message names ${nodes.length} nodes; only ${MAX_KNOWN_NODES} of them are used`)
    }
    return nodes.slice(0, MAX_KNOWN_NODES)
  }
}

interface Registration extends NameEntry {
  readonly watch: MonitorHandle
  /** For a name of a C node: the node that registered it. */
  readonly node: Atom | undefined
}

/** The global names that this node knows. A name is removed when its process exits. */
export class NameTable {
  readonly #watches: MonitorCallbacks
  readonly #names = new Map<unknown, Registration>()
  readonly #keysByPid = new Map<string, Set<unknown>>()

  constructor(watches: MonitorCallbacks) {
    this.#watches = watches
  }

  get size(): number {
    return this.#names.size
  }

  find(name: Term): NameEntry | undefined {
    return this.#names.get(termKey(name))
  }

  /** All names, in the form that is sent to another partition. */
  entries(): NameEntry[] {
    return [...this.#names.values()]
  }

  /** The names that were registered for C nodes. */
  external(): ExternalName[] {
    const names: ExternalName[] = []
    for (const { name, pid, node } of this.#names.values()) if (node !== undefined) names.push({ name, pid, node })
    return names
  }

  /** The names registered for a process. */
  findByPid(pid: Pid): Term[] {
    return Array.from(this.#keysByPid.get(pid.key) ?? [], (key) => this.#names.get(key)?.name)
  }

  /** Registers a name, even if another process has it. */
  insert(entry: NameEntry, node?: Atom): void {
    const key = termKey(entry.name)
    this.#delete(key)
    const { name, pid, method } = entry
    const watch = this.#watches.add(pid, () => this.#delete(key))
    this.#names.set(key, { name, pid, method, watch, node })
    getOrAdd(this.#keysByPid, pid.key, () => new Set()).add(key)
  }

  remove(name: Term): void {
    this.#delete(termKey(name))
  }

  #delete(key: unknown): void {
    const entry = this.#names.get(key)
    if (entry === undefined) return
    entry.watch.cancel()
    this.#names.delete(key)
    const keys = this.#keysByPid.get(entry.pid.key)
    keys?.delete(key)
    if (keys?.size === 0) this.#keysByPid.delete(entry.pid.key)
  }
}

/** Returns a function that finds the node that registered a name on behalf of a C node, if any. */
export function externalNodes(external: readonly ExternalName[]): (entry: NameEntry) => Atom | undefined {
  const names = new Map(external.map((it) => [termKey(it.name), it]))
  return ({ name, pid }) => {
    const found = names.get(termKey(name))
    return found?.pid.equals(pid) === true ? found.node : undefined
  }
}

/** A node whose partition is about to merge with ours. */
export interface Partner {
  readonly node: Atom
  readonly locker: Pid
  readonly version: number
  readonly ourTag: number
  readonly theirTag: Term
}

/** The nodes that a name server knows, and its sync state with each of them. */
export class KnownNodes {
  readonly #self: Atom
  /** The nodes of our partition with their protocol versions; 0 while the version is not known. */
  readonly #known = new Map<Atom, number>()
  readonly pending = new Map<Atom, Partner>()
  /** Nodes that we are disconnecting from or have asked to disconnect. Losing their connection is expected. */
  readonly removing = new Set<Atom>()
  /** The nodes that have the same names as this one. */
  readonly synced = new Set<Atom>()

  constructor(self: Atom) {
    this.#self = self
  }

  get versions(): ReadonlyMap<Atom, number> {
    return this.#known
  }

  get nodes(): Atom[] {
    return [...this.#known.keys()]
  }

  has(node: Atom): boolean {
    return this.#known.has(node)
  }

  /** Whether a node is in our partition, or about to join it. */
  isKnownOrPending(node: Atom): boolean {
    return this.#known.has(node) || this.pending.has(node)
  }

  versionOf(node: Atom): number {
    return this.#known.get(node) || (this.pending.get(node)?.version ?? 0)
  }

  /** Adds nodes and fills in unknown versions. Returns the newly added nodes. */
  add(nodes: Iterable<KnownGlobalNode>): Atom[] {
    const added: Atom[] = []
    for (const [node, version] of nodes) {
      if (node === this.#self) continue
      const known = this.#known.get(node)
      if (known === undefined && this.#known.size >= MAX_KNOWN_NODES) continue
      if (known === undefined) added.push(node)
      if (known === undefined || known === 0) this.#known.set(node, version)
    }
    return added
  }

  remove(node: Atom): void {
    this.#known.delete(node)
    this.pending.delete(node)
    this.synced.delete(node)
  }
}

interface Lock {
  readonly id: LockId
  readonly holders: Map<string, MonitorHandle>
}

const GLOBAL_KEY = termKey(GLOBAL)

/** The locks set on this node. A lock is free when all processes that share it have deleted it or are gone. */
export class LockTable {
  readonly #watches: MonitorCallbacks
  readonly #locks = new Map<unknown, Lock>()
  #globalLockDown = false

  constructor(watches: MonitorCallbacks) {
    this.#watches = watches
  }

  get size(): number {
    return this.#locks.size
  }

  /** Whether the lock that guards the names is set. */
  get globalIsSet(): boolean {
    return this.#locks.has(GLOBAL_KEY)
  }

  /** Whether the lock that guards the names was last released because its holder went down, rather than explicitly. */
  get globalLockDown(): boolean {
    return this.#globalLockDown
  }

  /** Whether a requester could acquire a lock right now. */
  isFreeFor({ resource, requester }: LockId): boolean {
    const lock = this.#locks.get(termKey(resource))
    return lock === undefined || equal(lock.id.requester, requester)
  }

  /** Sets a lock for a process. Returns false when another requester holds it. */
  set(id: LockId, holder: Pid): boolean {
    const key = termKey(id.resource)
    const lock = this.#locks.get(key) ?? { id, holders: new Map() }
    if (!this.isFreeFor(id)) return false
    if (lock.holders.has(holder.key)) return true

    const watch = this.#watches.add(holder, () => {
      watch.cancel()
      this.#release(key, holder.key, true)
    })
    lock.holders.set(holder.key, watch)
    this.#locks.set(key, lock)
    return true
  }

  /** Removes a process from the holders of a lock. Does nothing if the process is not a holder. */
  delete({ resource, requester }: LockId, holder: Pid): void {
    const key = termKey(resource)
    const lock = this.#locks.get(key)
    if (lock === undefined || !equal(lock.id.requester, requester)) return
    lock.holders.get(holder.key)?.cancel()
    this.#release(key, holder.key, false)
  }

  /** Whether a process holds the lock that guards the names. */
  isGlobalHeldBy(holder: Pid): boolean {
    return this.#locks.get(GLOBAL_KEY)?.holders.has(holder.key) === true
  }

  /** Whether the lock that guards the names has this id, `{global, Requester}`, as named in a message. */
  isGlobalLockId(id: Term): boolean {
    const lock = this.#locks.get(GLOBAL_KEY)
    return lock !== undefined && equal(lockTerm(lock.id), id)
  }

  #release(key: unknown, holder: string, down: boolean): void {
    const lock = this.#locks.get(key)
    if (lock === undefined || !lock.holders.delete(holder) || lock.holders.size > 0) return
    this.#locks.delete(key)
    if (key === GLOBAL_KEY) this.#globalLockDown = down
  }
}
