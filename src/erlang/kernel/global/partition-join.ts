import { getOrAdd } from '../../../base/maps.ts'
import { KILL } from '../../process/exit-reason.ts'
import type { Atom, Term } from '../../term/index.ts'
import { externalNodes, type GlobalState, type Partner } from './global-state.ts'
import { Locker } from './locks.ts'
import {
  EXACT,
  type ExternalName,
  type KnownGlobalNode,
  type LockId,
  lockTerm,
  type NameEntry,
  type NameOperation,
  OLDEST_VERSION,
  type ServerMessage,
  VERIFIED_VERSION,
  VERSION,
} from './messages.ts'
import { killsLoser, type NameDiff, type NameExchange } from './resolve.ts'

/** How long to wait, after a node's `in_sync`, for that node to be announced to our partition. */
const ANNOUNCE_TIMEOUT_MS = 5000

/** `retry` connects once more. It is given only if another node's join has brought the unreachable node in. */
type OnUnreachable = (node: Atom, isRefused: boolean, retry: (() => void) | undefined) => void

/**
 * Joins two partitions when a node in one connects to a node in the other. Both nodes send `init_connect`, and their
 * lockers lock both partitions. Then the nodes exchange their names, and resolve conflicts. Each notifies the other
 * nodes in its partition (`new_nodes`), which then connect to all nodes that are new to them. Follows the "Connection
 * algorithm" in lib/kernel/src/global.erl; methods are named after the functions there.
 */
export class PartitionJoin {
  readonly locker: Locker
  readonly #state: GlobalState
  readonly #exchange: NameExchange
  readonly #onUnreachable: OnUnreachable
  readonly #sessions = new Map<Atom, Session>()
  #tags = 0

  /**
   * @param onUnreachable called for a node in the partition that is unreachable or that this node may not connect to
   */
  constructor(state: GlobalState, exchange: NameExchange, onUnreachable: OnUnreachable) {
    this.#state = state
    this.#exchange = exchange
    this.#onUnreachable = onUnreachable
    // Peers know the locker by this pid, but send its messages to the name server.
    const process = state.core.processes.serve(undefined, EXACT, () => {})
    this.locker = new Locker(state, process, (partner, id) => this.#lockIsSet(partner, id))
    void this.locker.run()
  }

  get sessions(): number {
    return this.#sessions.size
  }

  close(): void {
    for (const node of [...this.#sessions.keys()]) this.#closeSession(node)
    this.locker.changed()
  }

  /** Starts a join with a node, unless one is complete or in progress (`handle_nodeup`). */
  nodeUp(node: Atom): void {
    const { known, self } = this.#state
    if (known.has(node) || this.#sessions.get(node)?.ourTag !== undefined) return

    const session = this.#openSession(node)
    const tag = ++this.#tags
    session.ourTag = tag
    const init = { known: new Map<Term, Term>(known.versions), locker: this.locker.pid }
    this.#state.cast(node, { kind: 'init_connect', sender: { version: VERSION, tag }, node: self, init })
    if (session.early !== undefined) this.#markPending(session.early, tag)
  }

  /** Abandons any join in progress with a node (the first half of `handle_nodedown`). */
  nodeDown(node: Atom): void {
    const partner = this.#state.known.pending.get(node)
    if (partner !== undefined && partner.version >= VERIFIED_VERSION) this.#sendCancel(node, partner.theirTag)
    this.#closeSession(node)
  }

  /**
   * Called when our partition, or the partition of `node`, has lost a node. The node and name lists exchanged so far
   * are stale, so a node could be added without its names. Neither partition changes until the join is decided, so both
   * sides restart it. OTP continues with the stale lists.
   */
  restartIfStale(node: Atom): void {
    const session = this.#sessions.get(node)
    const isExchanging = session?.locked !== undefined || session?.names !== undefined
    if (isExchanging && session.decided === undefined) this.#restart(node)
  }

  /** Restarts all undecided exchanges, because our partition has lost a node. */
  restartAllStale(): void {
    for (const node of [...this.#sessions.keys()]) this.restartIfStale(node)
  }

  initConnect(message: InitConnect): void {
    const { known } = this.#state
    const { node, sender } = message
    if (sender.version < OLDEST_VERSION) {
      const versions = `${sender.version}, and this node ${OLDEST_VERSION} to ${VERSION}`
      this.#state.log('error', `global: ${node.name} speaks version ${versions}; disconnecting from it`)
      this.#state.disconnect(node)
      return
    }

    if (known.pending.has(node)) {
      // The two sides disagree about the state of the join, so both restart it.
      this.#sendCancel(node, sender.tag)
      this.#restart(node)
      return
    }

    const session = this.#openSession(node)
    if (session.ourTag !== undefined) return this.#markPending(message, session.ourTag)
    const isRepeated = session.early !== undefined
    session.early = message
    if (!isRepeated || !known.has(node)) return

    // A node that is already in our partition asks to join, so it must have forgotten us.
    known.remove(node)
    this.nodeUp(node)
  }

  /** Marks a node as pending, once both sides have seen the connection come up. */
  #markPending({ init: { locker }, node, sender: { tag: theirTag, version } }: InitConnect, ourTag: number): void {
    const { known, self } = this.#state
    if (version >= VERIFIED_VERSION) {
      this.#state.send(node, { kind: 'init_connect_ack', node: self, tag: theirTag, senderTag: ourTag })
    }
    known.pending.set(node, { node, locker, version, ourTag, theirTag })
    this.locker.changed()
  }

  initConnectAck({ node, tag, senderTag }: ServerMessage & { kind: 'init_connect_ack' }): void {
    const isCurrent = this.#findSession(node, tag) !== undefined
    if (isCurrent && this.#state.known.pending.get(node)?.theirTag === senderTag) return
    this.#sendCancel(node, senderTag)
    this.#restart(node)
  }

  cancelConnect({ node, tag }: ServerMessage & { kind: 'cancel_connect' }): void {
    if (this.#findSession(node, tag) !== undefined) this.#restart(node)
  }

  /** Forwards a message from the partner's locker to our locker. */
  lockSet(message: ServerMessage & { kind: 'lock_set' }): void {
    const { locker, tag } = message
    if (tag.length === 0 || this.#findSession(locker.nodeAtom, tag[0]) !== undefined) this.locker.lockSet(message)
  }

  /** Sends our names to the partner, once both partitions are locked. */
  #lockIsSet(partner: Partner, id: LockId): void {
    const { node, ourTag, theirTag } = partner
    const session = this.#findSession(node, ourTag)
    if (session === undefined) return
    const { names, self } = this.#state
    this.#state.cast(node, { kind: 'exchange', node: self, names: names.entries(), tag: theirTag })
    session.locked = { partner, id }
    this.#compare(session)
  }

  /** Handles the partner's name list. */
  exchange({ node, names, tag }: ServerMessage & { kind: 'exchange' }): void {
    const session = this.#findSession(node, tag)
    if (session === undefined || session.names !== undefined) return
    session.names = names
    this.#compare(session)
  }

  resolved(message: ServerMessage & { kind: 'resolved' }): void {
    const session = this.#findSession(message.node, message.tag)
    if (session === undefined) return
    session.resolved = message
    this.#join(session)
  }

  /** If the lock is not held, the message predates a lost connection. The next join delivers its content again. */
  newNodes({ operations, external, nodes, extra }: ServerMessage & { kind: 'new_nodes' }): void {
    if (!this.#state.locks.isGlobalLockId(extra.lock)) return
    const added = this.#state.known.add(this.#state.limitNodes(nodes))
    this.#syncOthers(added, true)
    this.#apply(operations, external)
  }

  inSync({ node }: ServerMessage & { kind: 'in_sync' }): void {
    const { known, syncers } = this.#state
    syncers.call(node)
    known.synced.add(node)
    this.#closeSession(node)
    if (!known.has(node)) this.#awaitAnnouncement(node)
  }

  /**
   * Handles a node that considers us part of its partition but is not yet in ours. Another node normally announces it,
   * but may lose its connection to us first. In that case we keep requesting a join until one succeeds.
   */
  #awaitAnnouncement(node: Atom): void {
    const { known, core } = this.#state
    const link = core.peers.linkTo(node)
    this.#state.later(ANNOUNCE_TIMEOUT_MS, () => {
      if (core.peers.linkTo(node) !== link || known.isKnownOrPending(node)) return
      this.nodeDown(node)
      this.nodeUp(node)
      this.#awaitAnnouncement(node)
    })
  }

  #compare(session: Session): void {
    const { ended, locked, names } = session
    if (locked === undefined || names === undefined) return
    this.#exchange.compare(names, locked.partner.node, ended.signal).then(
      (compared) => this.#compared(session, locked, compared),
      () => {
        // The session was aborted.
      },
    )
  }

  /** Sends the result of our conflict resolution to the partner (`exchange_ops`). */
  #compared(session: Session, { partner, id }: Locked, { ours, theirs }: NameDiff): void {
    if (session.ended.signal.aborted) return
    const { known, names, self } = this.#state
    const { node, theirTag, version } = partner

    this.#state.cast(node, {
      kind: 'resolved',
      node: self,
      operations: theirs,
      known: [...known.versions],
      external: names.external(),
      tag: theirTag,
    })

    session.decided = { operations: ours, extra: { version: Math.min(version, VERSION), lock: lockTerm(id) } }
    this.#join(session)
  }

  /** Merges the partitions, once both sides have resolved their conflicts. */
  #join({ decided, resolved }: Session): void {
    if (decided === undefined || resolved === undefined) return
    const { known, self, syncers } = this.#state
    const { external, node } = resolved
    const operations = [...decided.operations, ...resolved.operations]
    const theirNodes = this.#state.limitNodes(resolved.known)
    const nodes = [[node, 0] as KnownGlobalNode, ...theirNodes].map((it) => this.#withVersion(it))
    const others = theirNodes.map(([other]) => other)

    this.#syncOthers(others)
    this.#apply(operations, external)
    syncers.call(node)

    // Sent before the lock is released, so that it arrives before `del_lock`.
    const message = { kind: 'new_nodes', node: self, operations, external, nodes, extra: decided.extra } as const
    for (const other of known.nodes) this.#state.cast(other, message)

    for (const other of [node, ...others]) this.#closeSession(other)
    known.add(nodes)
    known.synced.add(node)
  }

  #withVersion([node, version]: KnownGlobalNode): KnownGlobalNode {
    return [node, version === 0 ? this.#state.known.versionOf(node) : version]
  }

  /** Applies changes to the name table (`do_ops`). */
  #apply(operations: readonly NameOperation[], external: readonly ExternalName[]): void {
    const { names } = this.#state
    const findExternalNode = externalNodes(external)

    for (const operation of operations) {
      if (operation.kind !== 'insert') continue
      const { entry } = operation
      this.#killLoser(entry)
      this.#state.insert(entry, findExternalNode(entry))
    }

    for (const operation of operations) if (operation.kind === 'delete') names.remove(operation.name)
  }

  /**
   * Kills a local process that loses its name. The node that resolved the conflict has already sent a kill signal, but
   * that signal may have been lost with a connection.
   */
  #killLoser({ name, pid, method }: NameEntry): void {
    const { names, process, self } = this.#state
    const previous = names.find(name)
    if (previous === undefined || previous.pid.equals(pid) || previous.pid.nodeAtom !== self) return
    if (killsLoser(previous.method) && killsLoser(method)) process.exit(previous.pid, KILL)
  }

  /** Connects to nodes that have become known, and sends them `in_sync`. */
  #syncOthers(nodes: readonly Atom[], isBystander = false): void {
    for (const node of nodes) if (node !== this.#state.self) void this.#syncOther(node, isBystander)
  }

  async #syncOther(node: Atom, isBystander: boolean): Promise<void> {
    const outcome = await this.#state.connect(node)
    // The node may have left the partition while we were connecting.
    if (this.#state.closed || !this.#state.known.has(node)) return
    if (outcome === 'connected') return this.#state.cast(node, { kind: 'in_sync', node: this.#state.self })
    this.#state.logOccasionally('warn', `'global' at ${this.#state.self.name} failed to connect to ${node.name}`)
    this.#onUnreachable(node, outcome === 'refused', isBystander ? () => this.#syncOthers([node]) : undefined)
  }

  #restart(node: Atom): void {
    if (this.#sessions.get(node)?.ourTag === undefined) return
    this.nodeDown(node)
    // A node that has meanwhile joined through another node keeps its names, because no new join would restore them.
    if (this.#state.known.has(node)) return
    this.#state.watches.dropNode(node)
    this.nodeUp(node)
  }

  #openSession(node: Atom): Session {
    return getOrAdd(this.#sessions, node, () => ({ ended: new AbortController() }))
  }

  /** The session that our tag in a message refers to; undefined if that session is over. */
  #findSession(node: Atom, tag: Term): Session | undefined {
    const session = this.#sessions.get(node)
    return session?.ourTag !== undefined && session.ourTag === tag ? session : undefined
  }

  /** Discards the session with a node, whether it completed or was abandoned. */
  #closeSession(node: Atom): void {
    this.#sessions.get(node)?.ended.abort()
    this.#sessions.delete(node)
    this.#state.known.pending.delete(node)
    this.locker.forget(node)
  }

  #sendCancel(node: Atom, theirTag: Term): void {
    this.#state.send(node, { kind: 'cancel_connect', node: this.#state.self, tag: theirTag })
  }
}

type InitConnect = ServerMessage & { kind: 'init_connect' }

/** The lock held on both partitions during a join. */
interface Locked {
  readonly partner: Partner
  readonly id: LockId
}

/** The state of a join with one node. Local steps and the partner's messages can happen in either order. */
interface Session {
  readonly ended: AbortController
  /** Set once the node has connected. Identifies the messages that belong to this session. */
  ourTag?: number
  /** An `init_connect` that arrived before we noticed that the node has connected. */
  early?: InitConnect
  locked?: Locked
  /** The partner's names. They may arrive before our lock is set. */
  names?: readonly NameEntry[]
  /** Our changes to the name table, and the lock information to send in `new_nodes`. */
  decided?: Pick<ServerMessage & { kind: 'new_nodes' }, 'operations' | 'extra'>
  /** The partner's changes. They may arrive before ours are ready. */
  resolved?: ServerMessage & { kind: 'resolved' }
}
