import { TsunagiError } from '../../base/errors.ts'
import type { Atom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import type { DecodeOptions, Term } from '../term/term.ts'
import { NOPROC } from './exit-reason.ts'
import { GEN_CALL, isFromTuple } from './gen.ts'
import { addPeerLink, removePeerLink } from './links.ts'
import { failRemoteCall, handleMonitor } from './monitors.ts'
import { type MonitorHooks, PeerLink } from './peer.ts'
import type { ProcessTable } from './process-table.ts'
import { RemoteSpawn, SPAWN_MONITORED } from './remote-spawn.ts'
import type { MessageReceiver, UnlinkId } from './router.ts'

const UNTIL_REPLY: MonitorHooks = { untilReply: true }

/**
 * Applies one peer's signals to the local processes, in order. The connection has already verified that each sender
 * belongs to the peer and that each receiving pid belongs to this node. Signals to nonexistent receivers are answered
 * if the protocol requires it, and ignored otherwise. `bytes` is an exit signal's wire size, which counts toward the
 * receiver's mailbox limit.
 */
export class PeerSignals<Request> {
  readonly #table: ProcessTable
  readonly #peer: Atom
  readonly #onSpawn: (peer: Atom, request: Request) => void

  constructor(table: ProcessTable, peer: Atom, onSpawn: (peer: Atom, request: Request) => void) {
    this.#table = table
    this.#peer = peer
    this.#onSpawn = onSpawn
  }

  receiverByPid(id: number, serial: number, creation: number): MessageReceiver | undefined {
    return this.#table.at(id, serial, creation)
  }

  receiverByName(name: Atom): MessageReceiver | undefined {
    return this.#table.names.receiver(name)
  }

  receiverByAlias(alias: Reference): MessageReceiver | undefined {
    return this.#table.references.find(alias)?.receiver
  }

  /** Ignored if a link already exists, even one that is waiting for its UNLINK_ID_ACK. */
  link(from: Pid, to: Pid): void {
    this.#checkLinkAndMonitorLimit()
    const process = this.#table.find(to)
    if (process === undefined) this.#table.router.exit(to, from, NOPROC)
    else if (process.linkTo(from) === undefined) addPeerLink(process, this.#table.peer(this.#peer), from)
  }

  /**
   * If this node is also unlinking, the link is kept until its UNLINK_ID_ACK arrives. An `id` of undefined means the old
   * UNLINK (4), which is not acknowledged.
   */
  unlink(id: UnlinkId | undefined, from: Pid, to: Pid): void {
    const end = this.#table.find(to)?.linkTo(from)
    if (end instanceof PeerLink && end.active) removePeerLink(end)
    // The protocol requires this even if there is no such link or process.
    if (id !== undefined) this.#table.router.unlinkAck(id, to, from)
  }

  unlinkAck(id: UnlinkId, from: Pid, to: Pid): void {
    const end = this.#table.find(to)?.linkTo(from)
    if (end instanceof PeerLink && !end.active && Number(id) === end.unlinking) removePeerLink(end)
  }

  /** A linked process has exited. A link that is being removed no longer delivers the exit signal. */
  exit(from: Pid, to: Pid, reason: Term, bytes?: number): void {
    const end = this.#table.find(to)?.linkTo(from)
    if (!(end instanceof PeerLink)) return
    removePeerLink(end)
    if (end.active) end.process.receiveExit('link', from, reason, bytes)
  }

  exit2(from: Pid, to: Pid | Atom | Reference, reason: Term, bytes?: number): void {
    const receiver =
      to instanceof Pid
        ? this.#table.find(to)
        : to instanceof Reference
          ? this.receiverByAlias(to)
          : this.receiverByName(to)
    receiver?.receiveExit('exit', from, reason, bytes)
  }

  monitor(from: Pid, target: Pid | Atom, ref: Reference, untilReply = false): void {
    this.#checkLinkAndMonitorLimit()
    handleMonitor(this.#table, this.#peer, from, target, ref, untilReply ? UNTIL_REPLY : undefined)
  }

  demonitor(from: Pid, _target: Pid | Atom, ref: Reference): void {
    const monitors = this.#table.peers.get(this.#peer)?.monitors
    if (monitors?.get(ref)?.from.equals(from)) monitors.delete(ref)?.cancel()
  }

  /** Ignored unless it comes from the node that the monitor or call is watching. */
  monitorExit(_from: Pid | Atom, _to: Pid, ref: Reference, reason: Term): void {
    const watcher = this.#table.references.find(ref)?.watcher
    const peer = this.#table.peers.get(this.#peer)
    if (watcher === undefined || peer === undefined || watcher.target !== peer) return
    peer.unwatch(watcher)
    watcher.down(reason)
  }

  /** Called when a message was discarded. If its first two elements identify a call, fails that call with the error. */
  refused([label, from]: readonly Term[], error: Error): void {
    const peer = this.#peer
    this.#table.logger.warn({ node: peer.name, err: error }, `refused from ${peer.name}: ${error.message}`)
    if (label === GEN_CALL && isFromTuple(from) && (from[0] as Pid).nodeAtom === peer)
      failRemoteCall(this.#table, from, error)
  }

  /** Returns the decoding options for a MONITOR_P_EXIT reason, or undefined to use the node's defaults. */
  termsOfMonitor(ref: Reference): DecodeOptions | undefined {
    return this.#table.references.find(ref)?.watcher?.terms
  }

  spawnRequest(request: Request): void {
    this.#onSpawn(this.#peer, request)
  }

  spawnReply(id: Reference, to: Pid, flags: number, result: Term): void {
    const { references, router } = this.#table
    const peer = this.#peer
    const spawn = references.find(id)?.watcher
    if (spawn instanceof RemoteSpawn) {
      if (spawn.target === this.#table.peers.get(peer)) spawn.answered(flags, result)
      return
    }

    // The request was abandoned, but the process is running and monitored.
    if (!references.isOwn(id) || !(result instanceof Pid) || result.nodeAtom !== peer) return
    if ((flags & SPAWN_MONITORED) !== 0) router.demonitor(to, peer, result, id)
  }

  /** The number of links between local processes and the peer, plus the peer's monitors on local processes. */
  get ties(): number {
    const known = this.#table.peers.get(this.#peer)
    return known === undefined ? 0 : known.links.size + known.monitors.size
  }

  #checkLinkAndMonitorLimit(): void {
    const { peerTies } = this.#table.limits
    if (this.ties < peerTies) return
    throw new TsunagiError('ERR_PROTOCOL', `more than ${peerTies} links and monitors of its processes`)
  }
}
