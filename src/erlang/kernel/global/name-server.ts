/*
 * A port of OTP's `global` (lib/kernel/src/global.erl): cluster-wide names and locks.
 *
 * Every visible node keeps a full replica of the name table, so lookups are local. There is no leader and no quorum.
 * Instead, a partition (a set of nodes that have exchanged their names) maintains these invariants:
 *
 * 1. The name table changes only under the `global` lock, which is set on every node of the partition. The only
 *    exception is that each node monitors the registered processes and drops a name when its process goes down.
 * 2. That lock is acquired first and released last on the boss, the node with the greatest name. A requester that
 *    meets a conflict releases what it holds and backs off, so requesters cannot deadlock (locks.ts).
 * 3. Two partitions merge only while both are locked. If both have registered a name, only the node with the lesser
 *    name resolves the conflict, so both partitions apply the same result (partition-join.ts, resolve.ts).
 * 4. Each merge attempt has a tag on either side. Messages from an abandoned attempt do not affect a later one.
 * 5. Partitions do not overlap. A lost connection is reported to all nodes, which disconnect until the remaining nodes
 *    are fully connected again (partitions.ts). Otherwise two nodes could lock different sets of nodes and diverge.
 *
 * The design favors availability: during a network partition each side can register the same name, and the conflict is
 * resolved when they merge. We follow OTP message for message because BEAM nodes share the same locks and names.
 * Deliberate differences are noted where they occur.
 */

import type { Link } from '../../link/link.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import type { From } from '../../process/from.ts'
import { unwrapCast } from '../../process/gen.ts'
import { noReply } from '../../process/gen-server.ts'
import { INVALID } from '../../term/form.ts'
import { type Atom, atom, isAtom, Pid, type Term, tuple } from '../../term/index.ts'
import type { ExposedRegistry, Exposure } from '../rpc/exposed.ts'
import type { Rpc } from '../rpc/rpc.ts'
import { GlobalState } from './global-state.ts'
import { LockClient, type LockedNodes } from './locks.ts'
import {
  EXACT,
  GLOBAL,
  isMethod,
  type LockId,
  NAME_SERVER,
  type ServerMessage,
  type ServerRequest,
  serverMessages,
  serverRequests,
  VERSION,
} from './messages.ts'
import { PartitionJoin } from './partition-join.ts'
import { PartitionGuard } from './partitions.ts'
import { NameExchange } from './resolve.ts'

/**
 * Applies name changes to all known nodes, one at a time, each under the lock that guards the names (`the_registrar`
 * and `trans_all_known` in OTP's global).
 */
export class Registrar {
  readonly #state: GlobalState
  readonly #client: LockClient
  readonly #id: LockId
  #last: Promise<unknown> = Promise.resolve()

  constructor(state: GlobalState) {
    const process = state.core.processes.serve(undefined, EXACT, () => {})
    this.#state = state
    this.#client = new LockClient(state, process)
    this.#id = { resource: GLOBAL, requester: process.pid }
  }

  /**
   * Runs a change with all known nodes locked, after all earlier changes. `signal` applies until the lock is acquired.
   *
   * @throws the signal's reason; `ERR_CLOSED` or ExitError when the node closes
   */
  run<T>(change: (client: LockClient, nodes: LockedNodes) => Promise<T>, signal?: AbortSignal): Promise<T> {
    const result = this.#last.then(async () => {
      const nodes = await this.#lock(signal)
      try {
        signal?.throwIfAborted()
        return await change(this.#client, nodes)
      } finally {
        await this.#client.deleteBossLast(this.#id, nodes)
      }
    })
    // The caller of a change gets its error.
    this.#last = result.catch(() => {})
    return result
  }

  /**
   * Locks all known nodes, and retries if the set of known nodes changed during locking (`set_lock_known`). OTP checks
   * only for new nodes, but a node that left and rejoined may have granted the lock to a partition whose names we do
   * not know.
   */
  async #lock(signal: AbortSignal | undefined): Promise<LockedNodes> {
    for (let attempt = 0; ; attempt++) {
      signal?.throwIfAborted()
      const known = this.#state.known.nodes
      const nodes = await this.#client.setOnAll(this.#id)
      if (nodes !== undefined) {
        const now = this.#state.known.nodes
        if (now.length === known.length && now.every((node) => known.includes(node))) return nodes
        await this.#client.deleteBossLast(this.#id, nodes)
      }
      await this.#client.sleep(attempt, signal)
    }
  }
}

const OK = atom('ok')
const YES = atom('yes')
const STATE = atom('state')
const CONF = atom('conf')
const PENDING = atom('pending')
const NO_TRACE = atom('no_trace')
const NOT_SUPPORTED = tuple(atom('error'), atom('not_supported'))
const BADARG = tuple(atom('error'), atom('badarg'))

/** Maximum number of pending `sync` calls. */
const MAX_PENDING_SYNCS = 10_000

/**
 * The global name server of a visible node, `global_name_server`. It handles calls from other nodes and messages from
 * their name servers. Each message is handled synchronously on arrival, so messages stay ordered relative to connection
 * changes. Only `sync` calls get a deferred reply.
 */
export class NameServer implements NodeService {
  readonly core: NodeCore
  readonly state: GlobalState
  readonly join: PartitionJoin
  readonly partitions: PartitionGuard
  readonly registrar: Registrar
  /** The processes that are running a `trans` function under its lock. */
  readonly lockHolders = new Set<object>()
  readonly #exposure: Exposure

  constructor(
    core: NodeCore,
    { exposed, rpc }: { readonly exposed: ExposedRegistry; readonly rpc: Pick<Rpc, 'call'> },
  ) {
    this.core = core
    const server = core.processes.serve(NAME_SERVER, EXACT, (message, peer) => this.#receive(message, peer))
    server.callHandler = (request, from, peer) => this.#call(request, from, peer)

    this.state = new GlobalState(core, server)
    const exchange = new NameExchange(this.state, rpc)
    this.join = new PartitionJoin(this.state, exchange, (...failure) => this.partitions.unreachable(...failure))
    this.partitions = new PartitionGuard(this.state, this.join)
    this.registrar = new Registrar(this.state)

    // The only function that name servers call on other nodes: it decides which process keeps a conflicting name.
    const resolveIt = async (method: Term, name: Term, pid1: Term, pid2: Term): Promise<Term> => {
      if (!isMethod(method) || !(pid1 instanceof Pid) || !(pid2 instanceof Pid)) return undefined
      return await exchange.resolve(method, name, pid1, pid2)
    }
    this.#exposure = exposed.expose('global', { resolve_it: { arity: 4, call: resolveIt } }, { terms: EXACT })
  }

  get busy(): boolean {
    return this.lockHolders.size > 0
  }

  /** True during a join, and while `global` then connects the nodes of the two partitions. */
  get isLearning(): boolean {
    return this.join.sessions > 0 || this.state.known.nodes.some((node) => this.core.peers.find(node)?.pending)
  }

  up({ hidden, peer }: Link): void {
    if (!hidden && !this.state.closed && this.state.connectAll) this.join.nodeUp(peer)
    this.partitions.stopWaitingFor(peer)?.()
  }

  down(peer: Atom, { hasPeerFeatures, hidden }: Link): void {
    if (!hidden && !this.state.closed) this.partitions.nodeDown(peer, hasPeerFeatures)
  }

  async close(): Promise<void> {
    this.state.close()
    this.join.close()
    this.partitions.close()
    await this.#exposure.close()
  }

  /** The connected visible nodes. */
  peers(): Atom[] {
    return Array.from(this.core.peers.links)
      .filter(({ hidden }) => !hidden)
      .map(({ peer }) => peer)
  }

  /** The process registered under a name. A local process that has exited is ignored, even if still registered. */
  whereis(name: Term): Pid | undefined {
    const pid = this.state.names.find(name)?.pid
    if (pid === undefined || pid.nodeAtom !== this.core.self) return pid
    return this.core.processes.isAlive(pid) ? pid : undefined
  }

  /** Whether a process may register a name: each process can have only one (`check_dupname`). */
  canRegister(name: Term, pid: Pid): boolean {
    const names = this.state.names.findByPid(pid)
    if (names.length === 0) return true
    const all = [name, ...names].map((each) => (isAtom(each) ? each.name : String(each))).join(', ')
    this.state.log('error', `global: ${pid} registered under several names: ${all}`)
    return false
  }

  #receive(message: Term, peer: Atom | undefined): void {
    if (this.state.closed) return
    if (peer === undefined) this.state.watches.receive(message)
    const read = serverMessages.read(unwrapCast(message))
    // Accept messages only from visible nodes, and only if they concern the sender itself.
    if (read !== INVALID && peer !== undefined && this.state.isPeer(peer) && isFrom(read, peer))
      this.#handle(read, peer)
  }

  #handle(message: ServerMessage, peer: Atom): void {
    switch (message.kind) {
      case 'init_connect':
        return this.join.initConnect(message)
      case 'init_connect_ack':
        return this.join.initConnectAck(message)
      case 'lock_set':
        return this.join.lockSet(message)
      case 'exchange':
        return this.join.exchange(message)
      case 'resolved':
        return this.join.resolved(message)
      case 'new_nodes':
        return this.join.newNodes(message)
      case 'in_sync':
        return this.join.inSync(message)
      case 'cancel_connect':
        return this.join.cancelConnect(message)
      case 'lost_connection':
        this.partitions.lostConnection(message)
        return this.join.restartIfStale(peer)
      case 'remove_connection':
        return this.partitions.removeConnection(message)
    }
  }

  #call(request: Term, from: From, peer: Atom | undefined): Term | typeof noReply {
    if (isAtom(request)) return this.#handleAtomRequest(request.name)
    const read = serverRequests.read(request)
    if (read === INVALID) return NOT_SUPPORTED
    // A peer must not set locks on behalf of another node's process.
    if (peer !== undefined && from.pid.nodeAtom !== peer) return BADARG

    try {
      return this.#handleRequest(read, from)
    } catch (error) {
      this.state.log('warn', 'global: a request could not be handled', { err: error, node: from.pid.node })
      return BADARG
    }
  }

  #handleRequest(request: ServerRequest, from: From): Term | typeof noReply {
    const { locks, names } = this.state
    switch (request.kind) {
      case 'set_lock':
        return this.state.hasCapacity && this.#mayLock(request.id, from) && locks.set(request.id, from.pid)
      case 'del_lock':
        locks.delete(request.id, from.pid)
        return true
      case 'register':
      case 'register_ext':
        if (this.#mayChange(from)) this.state.insert(request, 'node' in request ? request.node : undefined)
        return YES
      case 'unregister':
        if (this.#mayChange(from)) names.remove(request.name)
        return OK
      case 'sync':
        return this.#sync(request.nodes.filter(isAtom), from)
    }
  }

  #handleAtomRequest(request: string): Term {
    const { known, names } = this.state
    switch (request) {
      case 'get_known':
        return known.nodes
      case 'get_synced':
        return [...known.synced]
      case 'get_protocol_version':
        return VERSION
      case 'get_names_ext':
        return names.external().map(({ name, pid, node }) => tuple(name, pid, node))
      case 'info':
        return this.#info()
      case 'high_level_trace_start':
        return OK
      case 'high_level_trace_stop':
      case 'high_level_trace_get':
        return NO_TRACE
      default:
        return NOT_SUPPORTED
    }
  }

  /**
   * The lock that guards the names is granted only to our partition, and to a node that is joining this one. Any other
   * requester counts us as a member of its partition, because the announcement of a merge never reached us. If it could
   * proceed, it would introduce us to further nodes as if we had its names, and the rest of our partition would never
   * get them. It must instead wait for the new join that `PartitionJoin` requests. OTP grants the lock.
   */
  #mayLock({ resource, requester }: LockId, { pid }: From): boolean {
    const { connectAll, known, self } = this.state
    if (resource !== GLOBAL || !connectAll || pid.nodeAtom === self || known.has(pid.nodeAtom)) return true
    return Array.isArray(requester) && requester.some((locker) => this.join.locker.pid.equals(locker))
  }

  /**
   * Whether a registrar may change names on this node: it must hold the lock and belong to our partition. After a lost
   * connection, neither is true until the partitions merge. Its changes then arrive as part of the merge, where they
   * are checked for conflicts.
   */
  #mayChange({ pid }: From): boolean {
    const { known, locks, self } = this.state
    return locks.isGlobalHeldBy(pid) && (pid.nodeAtom === self || known.has(pid.nodeAtom))
  }

  #sync(nodes: readonly Atom[], from: From): typeof noReply | Term {
    if (this.state.syncers.size >= MAX_PENDING_SYNCS) return BADARG
    this.sync(nodes, () => void from.reply(OK))
    return noReply
  }

  /** Calls `done` once this node has the names of all the given nodes. Unreachable nodes are skipped. */
  sync(nodes: readonly Atom[], done: () => void): () => void {
    const { known, self, syncers } = this.state
    const waiting = new Set(this.state.limitNodes(nodes).filter((node) => node !== self && !known.synced.has(node)))
    const check = (): void => {
      if (waiting.size > 0) return
      cancel()
      done()
    }
    const cancel = syncers.add((node) => waiting.delete(node) && check())
    check()
    for (const node of waiting) void this.#connectForSync(node)
    return cancel
  }

  async #connectForSync(node: Atom): Promise<void> {
    if ((await this.state.connect(node)) !== 'connected') this.state.syncers.call(node)
  }

  /** OTP's `#state{}` record, as `global:info/0` returns it. */
  #info(): Term {
    const { connectAll, known, locks, process, self } = this.state
    const nodes = new Map<Term, Term>(known.versions)
    for (const { node, version } of known.pending.values()) nodes.set(tuple(PENDING, node), version)
    const conf = tuple(CONF, connectAll, true)
    const synced = [...known.synced]
    const { pid } = this.join.locker
    return tuple(STATE, conf, nodes, synced, [], [], self, pid, process.pid, NO_TRACE, locks.globalLockDown)
  }
}

/** Whether a message concerns its sender. Only `lost_connection` reports are relayed on behalf of other nodes. */
function isFrom(message: ServerMessage, peer: Atom): boolean {
  if (message.kind === 'lost_connection') return true
  if (message.kind === 'lock_set') return message.locker.nodeAtom === peer
  return message.node === peer && (message.kind !== 'init_connect' || message.init.locker.nodeAtom === peer)
}
