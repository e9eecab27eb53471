import type { Link } from '../link/link.ts'
import { sendReason } from '../process/exit-reason.ts'
import type { Requester, Router, UnlinkId } from '../process/router.ts'
import { type Atom, atom, Pid, type Reference, type Term } from '../term/index.ts'
import type { QueuedSignal } from './connector.ts'
import type { Peers } from './peers.ts'

type QueuedSend = (link: Link, message: Term) => void

const NOCONNECTION = atom('noconnection')

/** Sends signals to other nodes. If there is no link yet, it dials the node and queues the signal. */
export class Outbound implements Router {
  readonly nodeAtom: Atom
  readonly creation: number
  readonly #peers: Peers

  constructor(nodeAtom: Atom, creation: number, peers: Peers) {
    this.nodeAtom = nodeAtom
    this.creation = creation
    this.#peers = peers
  }

  sendToPid(from: Pid, to: Pid, message: Term, token?: Term, requester?: Requester): boolean {
    const link = this.#peers.linkTo(to.nodeAtom)
    if (link !== undefined) return link.send.sendToPid(from, to, message, undefined, token)
    const send: QueuedSend = (opened, term) => opened.send.sendToPid(from, to, term, undefined, token)
    return this.#queueMessage(to.nodeAtom, message, send, requester)
  }

  sendToName(from: Pid, node: Atom, name: Atom, message: Term, token?: Term, requester?: Requester): boolean {
    const link = this.#peers.linkTo(node)
    if (link !== undefined) return link.send.sendToName(from, name, message, undefined, token)
    const send: QueuedSend = (opened, term) => opened.send.sendToName(from, name, term, undefined, token)
    return this.#queueMessage(node, message, send, requester)
  }

  sendToAlias(from: Pid, to: Reference, message: Term, owner?: Pid): boolean {
    const link = this.#peers.linkTo(to.nodeAtom)
    if (link !== undefined) return link.send.sendToAlias(from, to, message, owner)
    return this.#queueMessage(to.nodeAtom, message, ({ send }, term) => send.sendToAlias(from, to, term, owner))
  }

  call(from: Pid, node: Atom, to: Pid | Atom, ref: Reference, message: Term): boolean {
    const link = this.#peers.linkTo(node)
    if (link === undefined || !link.supports('call') || isStale(to, link)) return false
    link.send.call(from, to, ref, message)
    return true
  }

  isForeign(node: Atom): boolean {
    return this.#peers.linkTo(node) !== undefined && this.#peers.find(node)?.ours !== true
  }

  bareCall(from: Pid, node: Atom, to: Pid | Atom, ref: Reference, request: Term): boolean {
    const link = this.#peers.linkTo(node)
    if (link?.supportsBareCalls !== true || isStale(to, link)) return false
    link.send.call(from, to, ref, request, true)
    return true
  }

  bareReply(from: Pid, alias: Reference, reply: Term, caller: Pid): boolean | undefined {
    const link = this.#peers.linkTo(alias.nodeAtom)
    return link?.supportsBareCalls === true ? link.send.bareReply(from, alias, reply, caller) : undefined
  }

  link(from: Pid, to: Pid): void {
    this.#sendOrDial(to.nodeAtom, (link) => {
      if (isStale(to, link)) this.#peers.processes.signalsFrom(link.peer).exit(to, from, NOCONNECTION)
      else link.send.link(from, to)
    })
  }

  unlink(id: UnlinkId, from: Pid, to: Pid): void {
    this.#sendIfConnected(to.nodeAtom, to, (link) => link.send.unlink(id, from, to))
  }

  unlinkAck(id: UnlinkId, from: Pid, to: Pid): void {
    this.#sendIfConnected(to.nodeAtom, to, (link) => link.send.unlinkAck(id, from, to))
  }

  /** A reason that cannot be encoded is replaced with a description, so that process links always fire. */
  exit(from: Pid, to: Pid, reason: Term): void {
    this.#sendIfConnected(to.nodeAtom, to, (link) =>
      sendReason(reason, (value) => void link.send.exit(from, to, value)),
    )
  }

  exit2(from: Pid, to: Pid, reason: Term): void {
    const queued = this.#peers.linkTo(to.nodeAtom) === undefined ? this.#peers.snapshot(reason) : undefined
    this.#sendOrDial(to.nodeAtom, (link) => isStale(to, link) || link.send.exit2(from, to, queued?.read() ?? reason))
  }

  monitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void {
    this.#sendOrDial(node, (link) => {
      if (!isStale(target, link)) link.send.monitor(from, target, ref)
      else this.#peers.processes.signalsFrom(link.peer).monitorExit(target, from, ref, NOCONNECTION)
    })
  }

  demonitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void {
    this.#sendIfConnected(node, target, (link) => link.send.demonitor(from, target, ref))
  }

  monitorExit(from: Pid | Atom, to: Pid, ref: Reference, reason: Term, process?: Pid): void {
    this.#sendIfConnected(to.nodeAtom, to, (link) => link.send.monitorExit(from, to, ref, reason, process))
  }

  /** Sends a signal whose effect the caller relies on. Dials if necessary, and bypasses the queue limit. */
  #sendOrDial(node: Atom, signal: QueuedSignal): void {
    const link = this.#peers.linkTo(node)
    if (link !== undefined) signal(link)
    else if (node !== this.nodeAtom) this.#peers.hold(node, signal, true)
  }

  /**
   * Sends a signal about state that dies with the link. Without a link, it is queued only if a dial is pending. It is
   * never sent to a process from an earlier incarnation of the peer, because OTP would close the connection.
   */
  #sendIfConnected(node: Atom, target: Pid | Atom, signal: QueuedSignal): void {
    const link = this.#peers.linkTo(node)
    if (link === undefined) this.#peers.holdIfDialing(node, (opened) => isStale(target, opened) || signal(opened))
    else if (!isStale(target, link)) signal(link)
  }

  /**
   * Queues a message. Returns true even if dialing is not allowed, because false would signal temporary backpressure.
   */
  #queueMessage(node: Atom, message: Term, sendTerm: QueuedSend, requester?: Requester): boolean {
    const { size, read } = this.#peers.snapshot(message)
    const send: QueuedSignal = (link) => sendTerm(link, read())
    const signal = requester === undefined ? send : reportErrorsTo(send, requester)
    if (node !== this.nodeAtom) this.#peers.hold(node, signal, false, size)
    return this.#peers.find(node)?.isQueueFull !== true
  }
}

/** Wraps a queued send so that an error is passed to the caller that is waiting for the reply. */
function reportErrorsTo(send: QueuedSignal, requester: Requester): QueuedSignal {
  return (link) => {
    try {
      send(link)
    } catch (error) {
      requester.fail(error)
    }
  }
}

/** Whether a pid belongs to a different incarnation of the connected peer, which means that its process is gone. */
function isStale(target: Pid | Atom, link: Link): boolean {
  return target instanceof Pid && target.creation !== link.peerCreation && link.peerCreation !== 0
}
