import type { Clock, Timer } from '../../../base/clock.ts'
import { hasCode } from '../../../base/errors.ts'
import { splitNodeName } from '../../../base/node-name.ts'
import { PROCESS_FEATURE, processIdentity } from '../../../base/os-process.ts'
import { FEATURES, LARGEST_MESSAGE_FEATURE, ourFlags } from '../../link/flags.ts'
import { largestMessage } from '../../link/fragments.ts'
import type { Link, LinkDownReason } from '../../link/link.ts'
import { type AutoNamedProcess, encodeProgramFeature, parseProgramFeature } from '../../peers/auto-named-process.ts'
import type { Connector, RemainingWork } from '../../peers/connector.ts'
import { findPeer } from '../../peers/dial.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import type { Peers } from '../../peers/peers.ts'
import { type Form, type FormValue, INVALID, rest, tagged } from '../../term/form.ts'
import { type Atom, atom, isTuple, type Pid, type Term, type Tuple, tuple } from '../../term/index.ts'
import { isList } from '../../term/term.ts'
import {
  BeamPeerPoller,
  type DialRole,
  EpmdMarkCache,
  type ErlangCall,
  LearnedNames,
  MAX_NAMES,
} from './learned-names.ts'

/** The registered name under which Tsunagi nodes exchange lists of nodes. BEAM nodes have no process of this name. */
export const MESH_NAME = 'tsunagi_mesh'

/** Maximum number of features read from one peer. */
const MAX_FEATURES = 100

/** How many of its first peers introduce a node to the rest of the cluster. */
const INTRODUCERS = 3

/** Listed in a hello if the sender already has {@link INTRODUCERS} other peers. Earlier versions ignore it. */
const INTRODUCED_FEATURE = 'introduced'

const MESH = atom(MESH_NAME)
const VERSION = 1

const isTrue: Form<boolean> = { write: (value) => value, read: (term) => term === true }

const remainingWork: Form<RemainingWork> = {
  write: (work) => work,
  read: (term) => (term === 'calls' || term === 'writes' ? term : 'none'),
}

/** A list of strings. Reading considers only the first `maxLength` items and skips invalid ones. */
function stringList(maxLength: number, isValid: (text: string) => boolean): Form<readonly string[]> {
  const isValidString = (item: Term): item is string => typeof item === 'string' && isValid(item)
  return { write: (list) => list, read: (list) => (isList(list) ? list.slice(0, maxLength).filter(isValidString) : []) }
}

const names = stringList(MAX_NAMES, (name) => splitNodeName(name) !== undefined)

/**
 * The messages between Tsunagi nodes, after `tsunagi_mesh` and the version. Later versions may add elements at the end.
 */
const messages = tagged({
  /**
   * Sent when a link comes up, to every peer that could be a Tsunagi node. `active`: the sender dials the nodes that
   * its peers report. `listening`: other nodes can find and dial the sender; otherwise it is not reported to them.
   */
  hello: { active: isTrue, listening: isTrue, features: stringList(MAX_FEATURES, () => true), _more: rest },
  /** Sent to active peers: changes to the set of nodes that the sender is connected to. */
  nodes: { active: names, passive: names, gone: names, _more: rest },
  /**
   * The sender is about to disconnect deliberately and must not be redialed just because other nodes still report it.
   * `soon`: the connection stays up until in-flight calls finish, but no new work should be sent.
   */
  leaving: { soon: isTrue, _more: rest },
  /**
   * Sent when a graceful shutdown starts, which can be a grace period before `leaving`, and whenever `work` changes.
   * Versions before 0.6.0 ignore it.
   */
  finishing: { work: remainingWork, _more: rest },
})
export type MeshMessage = FormValue<typeof messages>
type HelloMessage = Extract<MeshMessage, { kind: 'hello' }>
export type NodesMessage = Extract<MeshMessage, { kind: 'nodes' }>

export function encodeMeshMessage(message: MeshMessage): Term {
  return tuple(MESH, VERSION, ...(messages.write(message) as Tuple))
}

/** Returns undefined if the term is not a mesh message. */
export function decodeMeshMessage(message: Term): MeshMessage | undefined {
  if (!isTuple(message) || message[0] !== MESH || message[1] !== VERSION) return undefined
  // Version 0.1.0 sends no feature list. Pad the message, so that stores can still detect such a peer.
  const read = messages.read(tuple(...message.slice(2), undefined))
  return read === INVALID ? undefined : read
}

/**
 * Connects the nodes of a cluster in a full mesh. A hidden node dials the nodes that its peers know: Tsunagi peers
 * report them, and BEAM peers are queried. A visible node leaves dialing to `global`, and only reports to hidden nodes.
 */
export class Mesh implements NodeService {
  /** Called when a peer has listed its features. */
  onGreeted: (peer: Atom) => void = () => {}
  /** Identifies this OS process, if the node's name was generated. */
  readonly autoNamed: AutoNamedProcess | undefined
  readonly #clock: Clock
  readonly #hello: HelloMessage
  readonly #peers: Peers
  readonly #sender: Pid
  readonly #learned: LearnedNames
  readonly #announcer: Announcer
  readonly #beam: BeamPeerPoller
  #remainingWork: RemainingWork = 'none'
  #closed = false

  constructor({ self, options, peers, processes }: NodeCore, ask: ErlangCall) {
    const { clock, mesh, connectAll, limits, visible, meshRefresh, listen, epmd, program } = options
    this.#clock = clock
    if (program !== undefined) this.autoNamed = { program, startedAt: clock.now() }

    const listening = listen !== false && epmd !== false
    const features = [
      ...FEATURES,
      `${LARGEST_MESSAGE_FEATURE}${largestMessage(limits)}`,
      `${PROCESS_FEATURE}${processIdentity()}`,
      ...options.features,
    ]
    this.#hello = { kind: 'hello', active: mesh && connectAll && !visible, listening, features }

    this.#peers = peers
    const service = processes.serve(MESH_NAME, { binaries: 'auto' }, (message, peer) => this.#receive(peer, message))
    this.#sender = service.pid

    this.#learned = new LearnedNames(self.name, peers, clock, listening)
    this.#announcer = new Announcer(clock, this.#sender, this.#learned)
    const lookUp = { epmdPort: options.resolvedEpmd?.port, setupTimeout: options.setupTimeout, clock: options.clock }
    const marks = new EpmdMarkCache(
      clock,
      meshRefresh,
      async (name, signal) => (await findPeer(lookUp, name, signal)).ours,
    )
    this.#beam = new BeamPeerPoller(clock, meshRefresh, ask, this.#learned, marks)
  }

  get isLearning(): boolean {
    return this.#learned.isWaiting || this.#beam.isAsking
  }

  up(link: Link, connector: Connector): void {
    if (!link.hidden) this.#announcer.up(link.peer.name, 'passive')
    // Send no hello to C and Java nodes: they pass every message to the application, whatever name it is addressed to.
    const mayBeTsunagi = hasTsunagiFlags(link)
    if (mayBeTsunagi) this.#sendHello(link)
    if (this.#remainingWork !== 'none') this.#announce(link.peer, { kind: 'finishing', work: this.#remainingWork })
    if (this.#closed) return this.announceDisconnect(link.peer, true)
    if (this.#hello.active && !connector.ours) this.#beam.up(link, mayBeTsunagi && link.hidden)
  }

  down(peer: Atom, _link: Link, reason: LinkDownReason, error?: Error): void {
    const { name } = peer
    this.#learned.forget(name)
    this.#beam.drop(peer)
    this.#announcer.down(name)
    // A BEAM node that closes the connection cleanly is stopping or does not want it. Tsunagi nodes send `leaving`.
    if (reason === 'connection_closed' && error === undefined && this.#peers.find(peer)?.ours !== true) {
      this.#learned.departed(name)
    }
  }

  /** Tells a peer that the connection will be closed deliberately. `soon`: not until in-flight calls have finished. */
  announceDisconnect(peer: Atom, soon = false): void {
    this.#announce(peer, { kind: 'leaving', soon })
  }

  /** Tells the peers of a leaving node what it still needs them for. */
  announceWork(work: RemainingWork): void {
    if (work === this.#remainingWork) return
    this.#remainingWork = work
    for (const { peer } of this.#peers.links) this.#announce(peer, { kind: 'finishing', work })
  }

  /** Tells a peer that the connection will be closed, and does not redial it until it comes up again. */
  release(peer: Atom): void {
    this.#learned.departed(peer.name)
    this.announceDisconnect(peer)
  }

  leave(): void {
    this.#shutDown(true)
  }

  close(): void {
    this.#shutDown(false)
  }

  /** @param soon whether connections stay up until in-flight calls have finished */
  #shutDown(soon: boolean): void {
    if (this.#closed) return
    this.#closed = true
    for (const { peer } of this.#peers.links) this.announceDisconnect(peer, soon)
    this.#beam.close()
    this.#announcer.close()
    this.#learned.close()
  }

  /** A BEAM peer is connected to `name`, but this node is not: `name` may have just come up. */
  found(name: Atom, peer: Atom): void {
    this.#peers.find(name)?.retryNow()
    this.#beam.askNow(peer)
  }

  #announce(peer: Atom, message: MeshMessage): void {
    const connector = this.#peers.find(peer)
    if (connector?.link === undefined) return
    // A peer that has just connected may be a Tsunagi node whose hello is still in transit.
    if (connector.ours || hasTsunagiFlags(connector.link)) this.#send(connector.link, message)
  }

  #send(link: Link, message: MeshMessage): void {
    sendMeshMessage(link, this.#sender, message)
  }

  /** @param peer the node whose connection delivered the message; the message's content does not prove its origin */
  #receive(peer: Atom | undefined, message: Term): void {
    const connector = peer === undefined ? undefined : this.#peers.find(peer)
    const link = connector?.link
    const decoded = decodeMeshMessage(message)
    if (connector === undefined || link === undefined || decoded === undefined) return

    if (decoded.kind === 'hello') this.#handleHello(connector, link, decoded)
    // A peer that has not sent a hello is not a Tsunagi node.
    else if (!connector.ours) return
    else if (decoded.kind === 'finishing') connector.remainingWork = decoded.work
    else if (decoded.kind === 'leaving') {
      // Recorded even while this node is leaving. Otherwise two nodes could each rely on the other to keep their data.
      connector.leaving ??= decoded.soon ? 'soon' : 'now'
      this.#learned.departed(link.peer.name)
      // Stop reporting the peer, so that other nodes do not dial it in vain.
      this.#announcer.down(link.peer.name)
    } else if (this.#hello.active && !this.#closed) this.#learn(link.peer.name, decoded)
  }

  #sendHello(link: Link): void {
    const { features } = this.#hello
    const own = this.autoNamed === undefined ? [] : [encodeProgramFeature(this.autoNamed, this.#clock.now())]
    const peers = [...this.#peers.links].filter((other) => other !== link && other.hidden && hasTsunagiFlags(other))
    if (this.#hello.active && peers.length >= INTRODUCERS) own.push(INTRODUCED_FEATURE)
    this.#send(link, { ...this.#hello, features: [...features, ...own] })
  }

  #handleHello(connector: Connector, link: Link, { active, listening, features }: HelloMessage): void {
    if (link.hasPeerFeatures) return

    connector.ours = true
    connector.autoNamed = parseProgramFeature(features, this.#clock.now())
    link.setPeerFeatures(features)
    this.onGreeted(link.peer)

    // Services keep working during a graceful shutdown, so only the mesh's own handling is skipped.
    if (this.#closed) return
    this.#beam.drop(link.peer)
    if (link.hidden && listening) {
      this.#announcer.up(link.peer.name, active ? 'active' : 'passive', link.supports(INTRODUCED_FEATURE))
    }
    if (active) this.#announcer.subscribe(link)
  }

  #learn(reporter: string, { active, passive, gone }: NodesMessage): void {
    for (const name of gone) {
      this.#learned.remove(reporter, name)
      this.#announcer.lostBy(reporter, name)
    }
    for (const name of passive) this.#learned.add(reporter, name, 'passive')
    for (const name of active) this.#learned.add(reporter, name, 'active')
  }
}

const TSUNAGI_FLAGS = ourFlags()

/** Whether the peer has at least the flags that every Tsunagi node has. */
export function hasTsunagiFlags(link: Link): boolean {
  return (link.flags & TSUNAGI_FLAGS) === TSUNAGI_FLAGS
}

/** How long changes are batched before they are sent. */
export const BATCH_DELAY_MS = 100

/** Delay before resending to a peer whose send queue was full. */
const RESEND_DELAY_MS = 1_000

/** An active Tsunagi peer, to which this node reports other nodes. */
interface Subscriber {
  readonly link: Link
  /** The nodes reported to it that are still connected. */
  readonly reported: Set<string>
  /** The nodes reported to it that have disconnected since. */
  readonly gone: Set<string>
  /** The nodes that may have to be reported to it. */
  readonly pending: Set<string>
}

/**
 * Reports this node's connections to active peers: first the full list, then changes. Changes are batched, and a node
 * is never reported back to a peer that reported it to us. Otherwise a hundred nodes starting together would send each
 * other a million reports.
 */
export class Announcer {
  readonly #clock: Clock
  readonly #sender: Pid
  readonly #learned: LearnedNames
  /** The nodes to report. */
  readonly #nodes = new Map<string, DialRole>()
  readonly #subscribers = new Map<string, Subscriber>()
  #timer: Timer | undefined

  constructor(clock: Clock, sender: Pid, learned: LearnedNames) {
    this.#clock = clock
    this.#sender = sender
    this.#learned = learned
  }

  /**
   * A node that may be reported has connected.
   *
   * @param isIntroduced other peers are reporting the node, so only later subscribers are told about it. Otherwise each
   *   join would cost N² messages. The mesh is complete even if those reports are lost, because the node receives the
   *   full list and dials the others itself.
   */
  up(name: string, role: DialRole, isIntroduced = false): void {
    this.#nodes.set(name, role)
    if (isIntroduced) return

    for (const [peer, { pending }] of this.#subscribers) {
      if (peer !== name) pending.add(name)
    }
    this.#schedule(BATCH_DELAY_MS)
  }

  /** Subscribes an active peer and immediately sends it the full list. */
  subscribe(link: Link): void {
    const { name } = link.peer
    const pending = new Set(this.#nodes.keys())
    pending.delete(name)
    const subscriber = { link, reported: new Set<string>(), gone: new Set<string>(), pending }
    this.#subscribers.set(name, subscriber)
    if (!this.#report(subscriber)) this.#schedule(RESEND_DELAY_MS)
  }

  down(name: string): void {
    this.#subscribers.delete(name)
    if (!this.#nodes.delete(name)) return
    // Report the loss even if the node reconnects before the batch is sent: that is how peers learn of a restart.
    for (const { reported, gone } of this.#subscribers.values()) {
      if (reported.delete(name)) gone.add(name)
    }
    this.#schedule(BATCH_DELAY_MS)
  }

  /** `peer` has stopped reporting `name`, so it may have to be reported to `peer` now. */
  lostBy(peer: string, name: string): void {
    const subscriber = this.#subscribers.get(peer)
    if (subscriber === undefined || subscriber.reported.has(name) || !this.#nodes.has(name) || name === peer) return
    subscriber.pending.add(name)
    this.#schedule(BATCH_DELAY_MS)
  }

  close(): void {
    this.#timer?.cancel()
    this.#subscribers.clear()
    this.#nodes.clear()
  }

  #schedule(ms: number): void {
    this.#timer ??= this.#clock.after(ms, () => {
      this.#timer = undefined
      let all = true
      for (const subscriber of this.#subscribers.values()) all = this.#report(subscriber) && all
      if (!all) this.#schedule(RESEND_DELAY_MS)
    })
  }

  /** Returns false when the peer's link is full. */
  #report({ link, reported, gone, pending }: Subscriber): boolean {
    const lists: Record<DialRole, string[]> = { active: [], passive: [] }
    for (const name of pending) {
      const role = this.#nodes.get(name)
      if (role !== undefined && !reported.has(name) && !this.#learned.has(link.peer.name, name)) lists[role].push(name)
    }

    const { active, passive } = lists
    if (active.length + passive.length + gone.size > 0) {
      if (!sendMeshMessage(link, this.#sender, { kind: 'nodes', active, passive, gone: [...gone] })) return false
      for (const name of active) reported.add(name)
      for (const name of passive) reported.add(name)
      gone.clear()
    }

    pending.clear()
    return true
  }
}

/** Returns false when the link is full. */
export function sendMeshMessage(link: Link, sender: Pid, message: MeshMessage): boolean {
  if (link.down) return true
  try {
    link.send.sendToName(sender, MESH, encodeMeshMessage(message))
    return true
  } catch (error) {
    if (hasCode(error, 'ERR_LINK_FULL')) return false
    throw error
  }
}
