import { type Global, GlobalImpl } from '../../../../src/erlang/kernel/global/global.ts'
import {
  comparePids,
  EXACT,
  type KnownGlobalNode,
  type LockId,
  lockTerm,
  NAME_SERVER,
  type NameEntry,
  type NameOperation,
  type ServerMessage,
  type ServerRequest,
  serverMessages,
  serverRequests,
  VERSION,
} from '../../../../src/erlang/kernel/global/messages.ts'
import { NameServer } from '../../../../src/erlang/kernel/global/name-server.ts'
import { type ExposedRegistry, ExposedRegistry as Functions } from '../../../../src/erlang/kernel/rpc/exposed.ts'
import type { Rpc } from '../../../../src/erlang/kernel/rpc/rpc.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../../src/erlang/peers/node-options.ts'
import { castMessage, GEN_CAST } from '../../../../src/erlang/process/gen.ts'
import type { ServiceProcess } from '../../../../src/erlang/process/service-process.ts'
import { INVALID } from '../../../../src/erlang/term/form.ts'
import { type Atom, atom, isTuple, type Term } from '../../../../src/erlang/term/index.ts'
import { FakeNetwork, type FakeNode } from '../../process/network.ts'

/** Waits until messages between the fake nodes have arrived and were handled. */
export async function settle(): Promise<void> {
  for (let i = 0; i < 20; i++) await new Promise((resolve) => setImmediate(resolve))
}

/** The name server of a Tsunagi node, without sockets and with a fake clock. */
export class GlobalNode {
  readonly network = new FakeNetwork()
  readonly node: FakeNode
  readonly exposed: ExposedRegistry = new Functions()
  readonly service: NameServer
  readonly global: Global
  readonly #links = new Map<Atom, FakeLink>()
  readonly #peers = new Map<Atom, ScriptedPeer>()
  /** Nodes that this node may not connect to. */
  readonly forbidden = new Set<string>()
  /** The RPC calls that this node made. */
  readonly asked: Term[] = []
  /** The result that RPC calls return. */
  answer: () => Promise<Term> = () => Promise.reject(new Error('no rpc in this test'))

  constructor(name: string, options: Pick<NodeOptions, 'connectAll' | 'limits'> = {}) {
    this.node = this.network.node(name)
    const { clock, log, system } = this.node
    const resolved = resolveNodeOptions({ sname: name, visible: true, clock, logger: log, ...options })
    const peers = {
      links: { [Symbol.iterator]: () => this.#links.values() },
      linkTo: (node: Atom) => this.#links.get(node),
      allowed: { allows: (node: string) => !this.forbidden.has(node) },
      find: () => undefined,
      hold: () => true,
      connector: (node: string) => ({ connect: () => this.#dial(atom(node)) }),
    }
    const host = { self: this.node.name, creation: 7, options: resolved, peers, processes: system }
    const call = (node: string, module: string, fn: string, args: readonly Term[] = []): Promise<Term> => {
      this.asked.push([node, module, fn, ...args])
      return this.answer()
    }
    this.service = new NameServer(host as unknown as NodeCore, {
      exposed: this.exposed,
      rpc: { call } as unknown as Rpc,
    })
    this.global = new GlobalImpl(this.service)
  }

  /** Creates a peer that can be connected. It is a Tsunagi node unless its name starts with `beam`. */
  peer(name: string): ScriptedPeer {
    const peer = new ScriptedPeer(this, this.network.node(name))
    this.#peers.set(peer.node.name, peer)
    this.network.cut(this.node, peer.node)
    return peer
  }

  /** Brings up the link to a peer. */
  connect(peer: ScriptedPeer, { hidden = false } = {}): void {
    this.network.heal(this.node, peer.node)
    const link: FakeLink = {
      peer: peer.node.name,
      hidden,
      hasPeerFeatures: !peer.name.name.startsWith('beam'),
      close: () => this.disconnect(peer),
    }
    this.#links.set(peer.node.name, link)
    this.service.up(link as never)
  }

  /** Takes the link down. */
  disconnect(peer: ScriptedPeer): void {
    const link = this.#links.get(peer.node.name)
    if (link === undefined) return
    this.#links.delete(peer.node.name)
    this.network.cut(this.node, peer.node)
    this.service.down(peer.node.name, link as never)
  }

  isConnected(peer: ScriptedPeer): boolean {
    return this.#links.has(peer.node.name)
  }

  /** All per-peer state. It must be empty once the peers have disconnected. */
  get held(): object {
    const { state, join } = this.service
    const { known, locks, names, syncers, watches } = state
    return {
      known: known.nodes,
      pending: [...known.pending.keys()],
      synced: [...known.synced],
      locks: locks.size,
      names: names.size,
      watches: watches.size,
      syncers: syncers.size,
      sessions: join.sessions,
    }
  }

  async #dial(node: Atom): Promise<void> {
    const peer = this.#peers.get(node)
    if (peer?.dialable !== true) throw new Error('nobody listens')
    if (!this.isConnected(peer)) this.connect(peer)
  }
}

interface FakeLink {
  readonly peer: Atom
  readonly hidden: boolean
  readonly hasPeerFeatures: boolean
  close(): void
}

/** A message or request of a name server, or any other term. */
export type Said = ServerMessage | ServerRequest | Term

const REQUESTS: readonly string[] = ['set_lock', 'del_lock', 'register', 'register_ext', 'unregister', 'sync']

export function termOf(said: Said): Term {
  if (typeof said !== 'object' || said === null || !('kind' in said)) return said as Term
  const isRequest = REQUESTS.includes(said.kind as string)
  return isRequest ? serverRequests.write(said as ServerRequest) : serverMessages.write(said as ServerMessage)
}

/** A visible node whose name server does only what the test says. */
export class ScriptedPeer {
  readonly node: FakeNode
  /** Whether dialing this peer succeeds. */
  dialable = false
  /** The messages that this peer's name server received. */
  readonly told: ServerMessage[] = []
  /** The locks set on this peer. */
  readonly locks: string[] = []
  /** The reply to `set_lock`; undefined means no reply. */
  setLock: boolean | undefined = true
  readonly #ours: GlobalNode
  readonly #server: ServiceProcess
  readonly #locker: ServiceProcess
  #woken: (() => void)[] = []

  constructor(ours: GlobalNode, node: FakeNode) {
    this.#ours = ours
    this.node = node
    this.#server = node.system.serve(NAME_SERVER, EXACT, (message) => this.#receive(message))
    this.#server.callHandler = (request) => {
      const read = serverRequests.read(request)
      const id = read !== INVALID && read.kind === 'set_lock' ? read.id : undefined
      if (id !== undefined) this.locks.push(String(id.resource))
      return id !== undefined && this.setLock !== undefined ? this.setLock : true
    }
    this.#locker = node.system.serve(undefined, EXACT, () => {})
  }

  get name(): Atom {
    return this.node.name
  }

  /** Waits for the first message of this kind, and removes it. */
  async hears<K extends ServerMessage['kind']>(kind: K): Promise<ServerMessage & { kind: K }> {
    for (;;) {
      const at = this.told.findIndex((message) => message.kind === kind)
      if (at !== -1) return this.told.splice(at, 1)[0] as ServerMessage & { kind: K }
      await new Promise<void>((resolve) => this.#woken.push(resolve))
    }
  }

  cast(message: Said): void {
    this.say(castMessage(termOf(message)))
  }

  say(message: Said): void {
    this.#server.send({ name: NAME_SERVER, node: this.#ours.node.name }, termOf(message))
  }

  call(request: Said): Promise<Term> {
    return this.#server.call({ name: NAME_SERVER, node: this.#ours.node.name }, termOf(request))
  }

  /** Calls with the pid of its locker. */
  lockerCalls(request: Said): Promise<Term> {
    return this.#locker.call({ name: NAME_SERVER, node: this.#ours.node.name }, termOf(request))
  }

  initConnect(tag = 1, version = VERSION): ServerMessage {
    const init = { known: new Map(), locker: this.#locker.pid }
    return { kind: 'init_connect', sender: { version, tag }, node: this.name, init }
  }

  lockSet(...tag: readonly Term[]): ServerMessage {
    return { kind: 'lock_set', locker: this.#locker.pid, set: true, known: [], tag }
  }

  exchange(tag: Term, names: readonly NameEntry[] = []): ServerMessage {
    return { kind: 'exchange', node: this.name, names, tag }
  }

  resolved(
    tag: Term,
    operations: readonly NameOperation[] = [],
    known: readonly KnownGlobalNode[] = [],
  ): ServerMessage {
    return { kind: 'resolved', node: this.name, operations, known, external: [], tag }
  }

  /** Announces nodes that joined our shared partition, while holding the global lock. */
  async newNodes(nodes: readonly KnownGlobalNode[], operations: readonly NameOperation[] = []): Promise<void> {
    const id = { resource: atom('global'), requester: ['locker'] }
    await this.lockerCalls({ kind: 'set_lock', id })
    this.cast({
      kind: 'new_nodes',
      node: this.name,
      operations,
      external: [],
      nodes,
      extra: { version: VERSION, lock: lockTerm(id) },
    })
    await this.lockerCalls({ kind: 'del_lock', id })
  }

  /** The lock that both lockers set. */
  lockId(theirs: ServerMessage & { kind: 'init_connect' }): LockId {
    return { resource: atom('global'), requester: [this.#locker.pid, theirs.init.locker].sort(comparePids) }
  }

  /** Performs a join like a BEAM node, up to the step `upTo`, and returns the tag for messages to our node. */
  async join(
    upTo: JoinStep = 'in_sync',
    { names = [], known = [] }: { names?: readonly NameEntry[]; known?: readonly KnownGlobalNode[] } = {},
  ): Promise<number> {
    const theirs = await this.hears('init_connect')
    const tag = theirs.sender.tag as number
    if (upTo === 'nothing') return tag
    this.cast(this.initConnect(1))
    await this.hears('init_connect_ack')
    if (upTo === 'init_connect') return tag
    const id = this.lockId(theirs)
    if ((await this.lockerCalls({ kind: 'set_lock', id })) !== true) throw new Error('the lock was refused')
    if (upTo === 'set_lock') return tag
    this.cast(this.lockSet(tag))
    await this.hears('lock_set')
    if (upTo === 'lock_set') return tag
    await this.hears('exchange')
    this.cast(this.exchange(tag, names))
    if (upTo === 'exchange') return tag
    await this.hears('resolved')
    if (upTo === 'no_resolved') return tag
    this.cast(this.resolved(tag, [], known))
    await settle()
    if (upTo === 'resolved') return tag
    await this.lockerCalls({ kind: 'del_lock', id })
    await settle()
    return tag
  }

  #receive(message: Term): void {
    const body = isTuple(message) && message[0] === GEN_CAST ? message[1] : message
    const read = serverMessages.read(body)
    if (read === INVALID) return
    this.told.push(read)
    for (const wake of this.#woken.splice(0)) wake()
  }
}

/** The last step that a peer takes. */
export type JoinStep =
  | 'nothing'
  | 'init_connect'
  | 'set_lock'
  | 'lock_set'
  | 'exchange'
  | 'no_resolved'
  | 'resolved'
  | 'in_sync'
