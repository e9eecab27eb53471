// The phases of `node.leave()`, what each waits for, and for how long. `docs/guarantees/shutdown.md` summarizes them.

/** A node passes through every phase, in this order. A phase with nothing to wait for takes no time. */
export const PHASES = [
  // `leave()` has not been called.
  'running',
  // HTTP servers, queue workers and the like take no new work. The node is unready, but serves their requests as usual.
  'intake',
  // Jobs under locks and actors' background work use their `gracePeriod`, which does not count toward the deadline.
  // Broadcasts that were waiting for discovery are sent.
  'grace',
  // The node tells its peers, frees its name, groups and port, and starts closing its actors' sockets. From
  // now on, it dials the new nodes that its peers report, because they cannot dial it. Withdrawing stops only
  // new work.
  'withdraw',
  // Running work finishes, actors stop, and stores start copying. The last host of a class still runs new calls.
  'drain',
  // Singletons and lock holders (see `abortsLocks`) are told to stop. The last host also stays for other leaving nodes.
  'release',
  // The last host stops the actors that have started since the drain began. Running work gets the rest of its time.
  'stop',
  // The remaining calls are canceled, and the node waits for its stores' copies. A voter also stays while other leaving
  // nodes need its vote.
  'handover',
  // Services, which other leaving nodes could use until now, finish their handlers and take no more remote calls.
  'services',
  // GenServers and supervisors terminate. They can still use each other, the stores and other nodes. The node then stays
  // in this phase for as long as it has holders: see `ShutdownParticipant.holders`.
  'servers',
  // Services move, stores confirm their last writes, and connections close.
  'close',
  'closed',
] as const

export type ShutdownPhase = (typeof PHASES)[number]

/** What a participant can be busy with. {@link waitsOf} says in which phases the node waits for each kind. */
export type WorkKind =
  /** HTTP requests, and the handlers of clients that were just disconnected. */
  | 'request'
  /** Locks and actors' background work within their `gracePeriod`, and the accepted turns that may start such work. */
  | 'background'
  /** An operation that belongs to the current phase. */
  | 'step'
  /** Incoming calls that are running or cleaning up, busy GenServers and `global` transactions. */
  | 'call'
  /**
   * The calls that a subscriber on this node cannot have made since the withdrawal. Only subscriptions wait for these.
   * Other nodes' pub/subs report `nodedown` only once the subscriptions have stopped.
   */
  | 'accepted-call'
  /** Incoming calls from before the grace period, other than streams. They may still request a lock with a `gracePeriod`. */
  | 'earlier-call'
  /** Open result streams, and outgoing calls from before the withdrawal. They get as long as calls, but protect no lock. */
  | 'transfer'
  /** Bytes that are queued for a peer, and Socket.IO sessions that it has not read. */
  | 'output'
  /** Messages and close events of this node's sockets. */
  | 'socket'
  /** Actors that are finishing their turns and `onStop`, the release of their lock, and late work with a `gracePeriod`. */
  | 'actor'
  /** Queue jobs, cron runs, actors' tasks and service handlers that were running when their source was stopped. */
  | 'job'
  /** Code whose signal has aborted. */
  | 'cleanup'
  /** A service's running handlers, including later ones. */
  | 'handler'
  /** Data that a staying node, or a database, has not confirmed. */
  | 'copy'
  /** Data for which another process of this application may be about to open the store. */
  | 'successor'
  /** No staying node hosts one of this node's actor classes. Awaited only while a leaving peer announces `calls`. */
  | 'last-host'
  /** A store's staying members are no majority. Awaited only while a leaving peer announces `calls` or `writes`. */
  | 'vote'

/** The default `deadline`: 5 s less than Kubernetes' termination grace period. */
export const DEFAULT_DEADLINE_MS = 25_000
/** How long peers have to confirm the withdrawal. */
export const WITHDRAW_MS = 1000
/** Cleanup gets this long even if the deadline has passed. */
export const CLEANUP_MS = 1000
/** GenServers get this long to terminate, even if earlier phases have used up the deadline. */
export const TERMINATE_MS = 5000
/** The drain leaves a quarter of the deadline, up to this much, for the `release` and `stop` phases. */
const MAX_STOP_RESERVE_MS = 5000
/** How long the node waits for a moment in which no service handler runs, and so none holds a lock. */
const HANDLER_GAP_MS = 1000

/** The kinds of work that a phase waits for, each with the time at which it gives up. */
type Waits = Partial<Record<WorkKind, number>>

/**
 * All time limits before the `close` phase. Times are in milliseconds since `leave()`, not counting the grace period.
 * Giving up on work does not stop it: calls run until the `handover` phase, and everything else until the node closes.
 *
 * @param start when the phase started
 * @param callsEnd when the time for calls is up
 */
export function waitsOf(phase: ShutdownPhase, start: number, deadline: number, callsEnd: number): Waits {
  const reserve = Math.min(MAX_STOP_RESERVE_MS, deadline / 4)
  const [drainEnd, releaseEnd, lateEnd] = [deadline - reserve, deadline - reserve / 2, deadline + CLEANUP_MS]
  // A peer may never finish, so even an infinite deadline does not wait for it forever.
  const forPeer = (end: number): number => (Number.isFinite(end) ? end : DEFAULT_DEADLINE_MS)
  const drainedCallsEnd = Math.min(callsEnd, drainEnd)

  switch (phase) {
    case 'intake':
      // A streaming response may never end, and the later phases need time too.
      return { request: Math.min(callsEnd, deadline / 2) }
    case 'grace':
      // Each actor class and each lock has its own `gracePeriod`, after which its work no longer counts.
      return { background: Number.POSITIVE_INFINITY, step: drainedCallsEnd }
    case 'withdraw':
      return { step: start + Math.min(WITHDRAW_MS, (deadline - start) / 4) }
    case 'drain':
      return {
        step: drainEnd,
        call: drainedCallsEnd,
        transfer: drainedCallsEnd,
        actor: drainEnd,
        job: drainEnd,
        // Longer than for calls, because these events may have to outlast the failover from a frozen node.
        socket: forPeer(drainEnd),
      }
    case 'release':
      return {
        job: releaseEnd,
        cleanup: releaseEnd,
        handler: Math.min(start + HANDLER_GAP_MS, releaseEnd),
        'last-host': forPeer(releaseEnd),
      }
    case 'stop':
      return { call: callsEnd, transfer: callsEnd, actor: deadline, job: deadline, cleanup: deadline }
    case 'handover':
      return {
        step: Math.min(start + CLEANUP_MS, lateEnd),
        call: callsEnd,
        output: callsEnd,
        actor: lateEnd,
        job: lateEnd,
        cleanup: lateEnd,
        copy: deadline,
        successor: Math.min(callsEnd, DEFAULT_DEADLINE_MS),
        // This covers the cleanup of a peer with the same deadline.
        vote: forPeer(lateEnd),
      }
    case 'services':
      return { step: lateEnd, job: lateEnd, cleanup: lateEnd }
    case 'servers':
      return { step: Math.max(deadline, start + TERMINATE_MS) }
    default:
      return {}
  }
}
