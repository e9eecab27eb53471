import type { Atom } from '../term/atom.ts'
import type { Pid, Reference } from '../term/identifiers.ts'
import type { Term } from '../term/term.ts'
import { NOCONNECTION, sendReason } from './exit-reason.ts'
import type { Mailbox } from './mailbox.ts'
import type { ProcessInfo } from './process-info.ts'
import { ReferenceMap } from './references.ts'
import type { MessageReceiver, Router } from './router.ts'
import { type Watchable, Watcher, Watchers } from './watchers.ts'

/** The view of a local process that the process table, links and monitors use. Implemented by `LocalProcess`. */
export interface ProcessEntry extends MessageReceiver, Watchable {
  readonly pid: Pid
  readonly info: ProcessInfo
  readonly trapExit: boolean
  /** For internal processes, the component that owns the process, such as `a store`. Used in error messages. */
  readonly about?: string | undefined
  nameAtom: Atom | undefined
  readonly mailbox: Mailbox
  /** Whether it is handling a message, has messages waiting, or owes a caller a reply. */
  readonly serving: boolean
  linkTo(pid: Pid): LinkEnd | undefined
  setLink(pid: Pid, end: LinkEnd): void
  forgetLink(pid: Pid): void
  /** Terminates the process. */
  end(reason: Term): void
  /** Called after the process has exited. Breaks its links, fires the monitors on it, and cancels its calls. */
  notifyEnd(): void
}

/** The other end of a link: a local process, or the record of a link to a process on a peer. */
export type LinkEnd = ProcessEntry | PeerLink

/**
 * The local record of a link to a process on a peer. The link protocol (`erts/doc/guides/erl_dist_protocol.md`) has
 * three states: no link, an active link, and a link that waits for the peer to acknowledge its removal.
 */
export class PeerLink {
  readonly process: ProcessEntry
  readonly peer: Peer
  readonly pid: Pid
  /** The id of the UNLINK_ID that is waiting for its acknowledgement, or 0 while the link is active. */
  unlinking = 0

  constructor(process: ProcessEntry, peer: Peer, pid: Pid) {
    this.process = process
    this.peer = peer
    this.pid = pid
  }

  get active(): boolean {
    return this.unlinking === 0
  }
}

/** Lets code that spawns a process for a peer react to that peer's monitor on it. */
export interface MonitorHooks {
  /** The monitor was piggybacked on a request and is removed when the reply is sent. */
  readonly untilReply?: boolean
  /** Called if the monitor is removed, or the connection to the peer is lost, while the process is still running. */
  readonly abandoned?: () => void
  /** Returns the reason to send if the process's exit reason cannot be encoded. */
  readonly unencodable?: (error: unknown) => Term
}

/** A monitor that a process of a peer holds on a local process. It is answered exactly once. */
export class PeerMonitor extends Watcher {
  readonly ref: Reference
  readonly #peer: Peer
  readonly from: Pid
  readonly #name: Atom | undefined
  readonly target: ProcessEntry
  readonly #hooks: MonitorHooks | undefined

  /** `name` is set if the monitor was requested by name. The exit signal then carries the name instead of the pid. */
  constructor(
    ref: Reference,
    peer: Peer,
    from: Pid,
    name: Atom | undefined,
    target: ProcessEntry,
    hooks?: MonitorHooks,
  ) {
    super()
    this.ref = ref
    this.#peer = peer
    this.from = from
    this.#name = name
    this.target = target
    this.#hooks = hooks
  }

  get untilReply(): boolean {
    return this.#hooks?.untilReply === true
  }

  down(reason: Term): void {
    this.#peer.monitors.delete(this.ref)
    const { pid } = this.target
    this.#peer.answerMonitor(this.#name ?? pid, this.from, this.ref, reason, pid, this.#hooks?.unencodable)
  }

  /** Called when the peer removes the monitor, or when the connection to the peer is lost. */
  cancel(): void {
    this.target.unwatch(this)
    this.#hooks?.abandoned?.()
  }
}

/** The links, monitors and calls between local processes and one remote node. None of them outlives the connection. */
export class Peer implements Watchable {
  readonly node: Atom
  readonly #router: Router
  /** All links, including those waiting for an UNLINK_ID_ACK. */
  readonly links = new Set<PeerLink>()
  /** The id of the last UNLINK_ID sent to the peer. */
  lastUnlinkId = 0
  /** Monitors that the peer's processes hold on local processes. */
  readonly monitors = new ReferenceMap<PeerMonitor>()
  /** Monitors and pending calls from local processes to the peer's processes. */
  readonly #watchers = new Watchers()

  constructor(node: Atom, router: Router) {
    this.node = node
    this.#router = router
  }

  watch(watcher: Watcher): void {
    this.#watchers.add(watcher)
  }

  unwatch(watcher: Watcher): void {
    this.#watchers.delete(watcher)
  }

  /**
   * Tells the peer that a monitored process has exited.
   *
   * @param process undefined if there was no such process
   * @param unencodable returns the reason to send if `reason` cannot be encoded
   */
  answerMonitor(
    from: Pid | Atom,
    to: Pid,
    ref: Reference,
    reason: Term,
    process?: Pid,
    unencodable?: (error: unknown) => Term,
  ): void {
    sendReason(reason, (value) => this.#router.monitorExit(from, to, ref, value, process), unencodable)
  }

  /**
   * Breaks all links and fires all monitors with `noconnection`. Everything is removed before any process is notified:
   * a process that exits as a result must not signal the lost node, because that would trigger a reconnect.
   */
  down(): void {
    const links = [...this.links]
    this.links.clear()
    const watchers = this.#watchers.clear()

    for (const link of links) link.process.forgetLink(link.pid)
    for (const monitor of this.monitors.values()) monitor.cancel()
    for (const watcher of watchers) watcher.down(NOCONNECTION)
    for (const link of links) if (link.active) link.process.receiveExit('link', link.pid, NOCONNECTION)
  }
}
