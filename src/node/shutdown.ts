// The sequence behind `node.leave()`. This file owns the phases, their order and their time limits. The participants
// only act on the current phase and say what they have not finished. `docs/guarantees/shutdown.md` has the timeline.
import type { Clock, Timer } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import { getOrAdd } from '../base/maps.ts'
import { deferred } from '../base/wait.ts'
import type { RemainingWork } from '../erlang/peers/connector.ts'

/** A node passes through every phase, in this order. A phase with nothing to wait for takes no time. */
const PHASES = [
  // `leave()` has not been called.
  'running',
  // The node is unready, but otherwise works as usual while jobs under locks and actors' background work finish.
  'grace',
  // The deadline starts. Broadcasts that were waiting for discovery are sent.
  'flush',
  // The node tells its peers, frees its name, groups and port, and closes its actors' sockets. From now on, it
  // dials the new nodes that its peers report, because they cannot dial it. Withdrawing stops only new work:
  // `docs/guarantees/shutdown.md` lists what running work can use, and until when.
  'withdraw',
  // Running work finishes, actors stop, and stores start copying. The last host of a class still runs new calls.
  'drain',
  // Singletons and lock holders (see `abortsLocks`) are told to stop, and clean up. The last host also stays for other
  // leaving nodes.
  'release',
  // The last host stops the actors that have started since the drain began.
  'stop',
  // The node waits for its stores' copies, and for calls that still have time.
  'handover',
  // The remaining calls are canceled. Their cleanup can use stores and other nodes, but not this node's actors.
  'cancel',
  // The node's own work is over. A member stays while other leaving nodes need its vote.
  'quorum',
  // Services, which other leaving nodes could use until now, finish their handlers and take no more remote calls.
  'services',
  // GenServers and supervisors terminate. They can still use each other, the stores and other nodes.
  'servers',
  // Services move, stores confirm their last writes, and connections close.
  'close',
  'closed',
] as const

export type ShutdownPhase = (typeof PHASES)[number]

/** The default `deadline`: 5 s less than Kubernetes' termination grace period. */
export const DEFAULT_DEADLINE_MS = 25_000
/** How long calls are awaited by default. With a `deadline`, they get all of it. */
const DEFAULT_CALLS_MS = 5000
/** A module's queue gets this long to drain, because the other providers may have no room for it. */
const QUEUED_CALLS_MS = 1000
/** The drain leaves a quarter of the deadline, up to this much, for the `release` and `stop` phases. */
const MAX_STOP_RESERVE_MS = 5000
/** How long peers have to confirm the withdrawal. */
export const WITHDRAW_MS = 1000
/** How long service handlers are awaited: once while services take new calls, and once more without. */
const HANDLERS_MS = 1000
/** Cleanup and closing get this long even if the deadline has passed, so `leave()` can exceed it by their sum. */
const CLEANUP_MS = 1000
const MIN_CLOSE_MS = 1000
/** The end of the `close` phase, which is kept for closing files and connections. */
const DISCONNECT_MS = 250
/** The most time for code under a lock to stop, and for GenServers to terminate. */
const TERMINATE_MS = 5000
/** How long code may take to stop once its signal has aborted. */
const ABORTED_CODE_MS = { lock: TERMINATE_MS, background: CLEANUP_MS }
const POLL_MS = 20
/** How many names the warning gives for each kind of loss. */
const MAX_NAMES = 5

/** What a participant can be busy with. {@link waitsOf} says in which phases the node waits for each kind. */
export type WorkKind =
  /** Locks and actors' background work within their `gracePeriod`, and the accepted turns that may start such work. */
  | 'background'
  /** An operation that belongs to the current phase: see {@link Shutdown.during}. */
  | 'step'
  /** Incoming calls that are running or cleaning up, busy GenServers and `global` transactions. */
  | 'call'
  /** The calls that a subscriber on this node cannot have made since the withdrawal. Only subscriptions wait for these. */
  | 'accepted-call'
  /** Incoming calls from before `leave()`, other than streams. They may still request a lock with a `gracePeriod`. */
  | 'earlier-call'
  /** Open result streams, and outgoing calls from before the withdrawal. They get as long as calls, but protect no lock. */
  | 'transfer'
  /** Bytes that are queued for a peer. */
  | 'output'
  /** Messages and close events of this node's sockets, for which a host may still exist. */
  | 'socket'
  /** Actors that are finishing their turns and `onStop`, the release of their lock, and late work with a `gracePeriod`. */
  | 'actor'
  /** Code whose signal has aborted: see {@link Shutdown.awaitCleanup}. */
  | 'cleanup'
  /** A service's running handlers. */
  | 'handler'
  /** Data that a staying node, or a database, has not confirmed. */
  | 'copy'
  /** Data for which another process of this application may be about to open the store. */
  | 'successor'
  /** No staying node hosts one of this node's actor classes. Awaited only while a leaving peer announces `calls`. */
  | 'last-host'
  /** A store's staying members are no majority. Awaited only while a leaving peer announces `calls` or `writes`. */
  | 'vote'

/** A part of the node that has something to finish. Its methods must not throw. */
export interface ShutdownParticipant {
  /** The longest that its `background` work can last. */
  graceMs?(): number
  /** Does whatever is due. It is called when a phase starts, and then every 20 ms until the `close` phase. */
  advance?(phase: ShutdownPhase): void
  /** Whether the participant has unfinished work of a kind. It has no side effects. */
  has(kind: WorkKind): boolean
}

/** What a {@link Shutdown} needs from its node, or from a simulation. */
export interface ShutdownEnvironment {
  readonly clock: Clock
  readonly logger: Pick<Logger, 'warn'>
  /** Tells the peers what this node still needs them for. */
  announce(work: RemainingWork): void
  /** What the connected peers have announced. Staying peers need nothing. */
  peerWork(): readonly RemainingWork[]
}

/** The kinds of work that a phase waits for, each with the time at which it gives up. */
type Waits = Partial<Record<WorkKind, number>>

/**
 * All time limits before the `close` phase. Times are in milliseconds since the grace period ended. Giving up on work
 * does not stop it: calls run until the `cancel` phase, and everything else until the node closes.
 *
 * @param start when the phase started
 */
function waitsOf(phase: ShutdownPhase, start: number, deadline: number, callsEnd: number): Waits {
  const reserve = Math.min(MAX_STOP_RESERVE_MS, deadline / 4)
  const [drainEnd, releaseEnd] = [deadline - reserve, deadline - reserve / 2]
  // A peer may never finish, so even an infinite deadline does not wait for it forever.
  const forPeer = (end: number): number => (Number.isFinite(end) ? end : DEFAULT_DEADLINE_MS)
  const cleanupEnd = Math.min(start, deadline) + CLEANUP_MS
  const handlersEnd = start + Math.min(HANDLERS_MS, (deadline - start) / 2)
  const drainedCallsEnd = Math.min(callsEnd, drainEnd)

  switch (phase) {
    case 'grace':
      // Each actor class and each lock has its own `gracePeriod`, after which its work no longer counts.
      return { background: Number.POSITIVE_INFINITY }
    case 'flush':
      return { step: Math.max(POLL_MS, drainedCallsEnd) }
    case 'withdraw':
      return { step: start + Math.min(WITHDRAW_MS, (deadline - start) / 4) }
    case 'drain':
      return {
        step: drainEnd,
        call: drainedCallsEnd,
        transfer: drainedCallsEnd,
        handler: handlersEnd,
        actor: drainEnd,
        // Longer than for calls, because these events may have to outlast the failover from a frozen node.
        socket: forPeer(drainEnd),
      }
    case 'release':
      return { cleanup: releaseEnd, 'last-host': forPeer(releaseEnd) }
    case 'stop':
      return { actor: deadline }
    case 'handover':
      return {
        call: callsEnd,
        transfer: callsEnd,
        output: callsEnd,
        cleanup: deadline,
        copy: deadline,
        successor: Math.min(callsEnd, DEFAULT_DEADLINE_MS),
      }
    case 'cancel':
      return { step: cleanupEnd, cleanup: cleanupEnd }
    case 'quorum':
      // This covers the `cancel` phase of a peer with the same deadline.
      return { vote: forPeer(deadline + CLEANUP_MS) }
    case 'services':
      return { handler: handlersEnd, step: handlersEnd, cleanup: deadline }
    case 'servers':
      return { step: deadline }
    default:
      return {}
  }
}

/** Takes a node through the phases of `leave()`, and reports what it has cut short. */
export class Shutdown {
  readonly #environment: ShutdownEnvironment
  readonly #participants = new Set<ShutdownParticipant>()
  /** The names of what was cut short, by what happened to it. */
  readonly #losses = new Map<string, Set<string>>()
  /** What the warning says after its list of losses. */
  readonly #advice = new Set<string>()
  readonly #expired = deferred()
  #phase: ShutdownPhase = 'running'
  #deadlineMs = DEFAULT_DEADLINE_MS
  #callsMs = DEFAULT_CALLS_MS
  // These times are on the node's clock.
  /** When the deadline started. */
  #startedAt = 0
  /** The latest time at which it may start: the end of the longest `gracePeriod`. */
  #graceEndsAt = 0
  #phaseStartedAt = 0
  #polledAt = 0
  #timer: Timer | undefined
  #close = (): void => {}

  constructor(environment: ShutdownEnvironment) {
    this.#environment = environment
    // Calls that peers sent before they learned of the shutdown arrive during one pause.
    this.add({ has: (kind) => kind === 'step' && this.#phase === 'drain' && this.#phaseAgeMs < POLL_MS / 2 })
  }

  // For participants

  /** Registers a participant until the returned function is called. */
  add(participant: ShutdownParticipant): () => void {
    this.#participants.add(participant)
    return () => this.#participants.delete(participant)
  }

  /** Registers an operation that starts with a phase. If it has not settled when the node closes, `onCutShort` is called. */
  during(phase: ShutdownPhase, run: () => Promise<unknown>, onCutShort?: () => void): () => void {
    let state: 'due' | 'running' | 'settled' = 'due'
    const settle = (): void => {
      state = 'settled'
      this.poll()
    }
    return this.add({
      has: (kind) => kind === 'step' && state === 'running' && this.#phase === phase,
      advance: (current) => {
        if (current === 'close' && state === 'running') onCutShort?.()
        if (current !== phase || state !== 'due') return
        state = 'running'
        run().then(settle, settle)
      },
    })
  }

  /** Makes a leaving node wait for code whose signal has just aborted, and report it if it never stops. */
  awaitCleanup(code: keyof typeof ABORTED_CODE_MS, name: string, stopped: Promise<unknown>, advice?: string): void {
    if (!this.#isWaiting) return
    const { clock } = this.#environment
    const endsAt = clock.now() + ABORTED_CODE_MS[code]
    const remove = this.add({
      has: (kind) => kind === 'cleanup' && clock.now() < endsAt,
      advance: (phase) => phase === 'close' && this.cutShort('aborted code did not stop in time', [name], advice),
    })
    stopped.then(remove, remove)
  }

  /** Whether a phase has started. It may be over. */
  hasReached(phase: ShutdownPhase): boolean {
    return PHASES.indexOf(this.#phase) >= PHASES.indexOf(phase)
  }

  /** Whether a `gracePeriod` of this length is still running. */
  isWithinGrace(gracePeriodMs: number): boolean {
    return this.#phase === 'grace' && this.#phaseAgeMs < gracePeriodMs
  }

  /** Whether any participant has unfinished work of a kind. */
  has(kind: WorkKind): boolean {
    for (const participant of this.#participants) if (participant.has(kind)) return true
    return false
  }

  /** Whether this node or another leaving node is waiting for work that may call actors. */
  get expectsCalls(): boolean {
    return this.#remainingWork === 'calls' || this.#environment.peerWork().includes('calls')
  }

  /**
   * Whether running work may be waiting for a broadcast. Subscriptions stop once none is, because they also start work.
   * That work may call this node's modules, so it gets the other half of the deadline, before the `cancel` phase.
   */
  get expectsBroadcasts(): boolean {
    if (!this.hasReached('drain')) return true
    const callsEnd = Math.min(this.#callsMs, this.#deadlineMs / 2) - POLL_MS
    if (!this.hasReached('cancel') && this.#elapsedMs < callsEnd && this.has('accepted-call')) return true
    const kinds = ['step', 'actor', 'socket', 'handler'] as const
    return !this.hasReached('handover') && kinds.some((kind) => this.has(kind))
  }

  /** Whether it is time to abort lock holders. A call, turn or handler may be one, so they keep their locks while they have time. */
  get abortsLocks(): boolean {
    if (!this.hasReached('release') || this.has('handler')) return false
    return this.hasReached('cancel') || !(this.has('actor') || (this.#elapsedMs < this.#callsMs && this.has('call')))
  }

  /** Whether it is time to pass calls in a `concurrency` queue to other providers. */
  get movesQueuedCalls(): boolean {
    return this.hasReached('drain') && this.#elapsedMs >= QUEUED_CALLS_MS
  }

  /** The milliseconds until the deadline. */
  get leftMs(): number {
    return Math.max(0, this.#deadlineMs - this.#elapsedMs)
  }

  /** How long a closing store may wait for the confirmation of its last writes. Only `leave()` waits for that. */
  get confirmMs(): number {
    return this.#phase === 'close' ? Math.max(0, this.#closeLeftMs - DISCONNECT_MS) : 0
  }

  /** How long unsupervised GenServers may take to terminate: as long as calls, but counted from the start of their phase. */
  get serversMs(): number {
    return Math.max(TERMINATE_MS, this.#callsMs)
  }

  /** How long a store's remaining roles, or a remaining GenServer, may take to stop. The steps after it need the other half of the time. */
  get terminateMs(): number {
    return this.#phase === 'close' ? Math.min(TERMINATE_MS, this.#closeLeftMs / 2) : TERMINATE_MS
  }

  /** Resolves if the `close` phase runs out of time. The node then drops its connections without waiting any longer. */
  get expired(): Promise<void> {
    return this.#expired.promise
  }

  /**
   * Adds a loss to the one warning that `leave()` logs. Returns false if the node is not leaving.
   *
   * @param what a clause, such as `calls were canceled`
   * @param advice full sentences about the consequence and the remedy
   */
  cutShort(what: string, names: Iterable<string> = [], advice?: string): boolean {
    if (this.#phase === 'running' || this.#phase === 'closed') return false
    const known = getOrAdd(this.#losses, what, () => new Set<string>())
    for (const name of names) known.add(name)
    if (advice !== undefined) this.#advice.add(advice)
    return true
  }

  // For the node

  /** Runs all phases. Call it once. @param close closes the node, and must settle soon after {@link expired} */
  async run(deadlineMs: number | undefined, close: () => Promise<void>): Promise<void> {
    const closed = deferred()
    this.#deadlineMs = deadlineMs ?? DEFAULT_DEADLINE_MS
    this.#callsMs = deadlineMs ?? DEFAULT_CALLS_MS
    this.#close = () => closed.resolve(close())
    this.#enter('grace')
    this.#graceEndsAt = this.#startedAt + Math.max(...Array.from(this.#participants, (each) => each.graceMs?.() ?? 0))
    this.poll()
    try {
      await closed.promise
    } finally {
      this.#timer?.cancel()
      this.#phase = 'closed'
      this.#warn()
    }
  }

  /** Skips to the `close` phase, with no time left, because the application has called `close()` during `leave()`. */
  interrupt(): void {
    if (!this.#isWaiting) return
    this.#deadlineMs = 0
    this.#enter('close')
    this.#startClosing()
  }

  /** Moves on as far as possible. A participant can call it when its work ends, but not from `advance`. */
  poll(): void {
    while (this.#isWaiting) {
      for (const participant of [...this.#participants]) if (this.#isWaiting) participant.advance?.(this.#phase)
      // Participants run the application's code, which may have closed the node.
      if (!this.#isWaiting) return

      const awaited = (Object.keys(this.#waits) as WorkKind[]).filter((kind) => this.#awaits(kind))
      if (awaited.length > 0) {
        this.#spendUnusedGrace(awaited)
        this.#environment.announce(this.#remainingWork)
        return this.#setTimer(POLL_MS, () => this.poll())
      }
      this.#enter(PHASES[PHASES.indexOf(this.#phase) + 1] as ShutdownPhase)
      if (this.#phase === 'close') this.#startClosing()
    }
  }

  #enter(phase: ShutdownPhase): void {
    if (!this.hasReached('flush')) this.#startedAt = this.#environment.clock.now()
    this.#phase = phase
    this.#phaseStartedAt = this.#polledAt = this.#environment.clock.now()
  }

  /**
   * Pauses the deadline while the node waits only for its peers, for as long as it has not used its own grace period.
   * Those peers may still be in theirs, and would otherwise lose the host or the quorum that they have without one.
   */
  #spendUnusedGrace(awaited: readonly WorkKind[]): void {
    const now = this.#environment.clock.now()
    const unusedMs = Math.max(0, this.#graceEndsAt - this.#startedAt)
    if (awaited.every((kind) => kind === 'last-host' || kind === 'vote')) {
      this.#startedAt += Math.min(unusedMs, now - this.#polledAt)
    }
    this.#polledAt = now
  }

  #startClosing(): void {
    for (const participant of [...this.#participants]) participant.advance?.('close')
    this.#environment.announce('none')
    this.#setTimer(this.#closeLeftMs, this.#expired.resolve)
    this.#close()
  }

  /** Whether work of a kind keeps the node in its phase. */
  #awaits(kind: WorkKind): boolean {
    if (this.#elapsedMs >= (this.#waits[kind] ?? 0) || !this.has(kind)) return false
    if (kind === 'last-host') return this.#environment.peerWork().includes('calls')
    if (kind === 'vote') return this.#environment.peerWork().some((work) => work !== 'none')
    return true
  }

  /**
   * What this node needs from other leaving nodes. They cannot deadlock, because a node that waits only for its peers
   * announces less than it waits for: a last host waits for `calls` and announces `writes`, and a member waits for
   * `writes` and announces `none`.
   */
  get #remainingWork(): RemainingWork {
    const mayCallActors = (['call', 'transfer', 'socket', 'actor', 'cleanup', 'handler'] as const).some((kind) =>
      this.#awaits(kind),
    )
    if (!this.hasReached('drain')) return 'calls'
    if (!this.hasReached('quorum')) return mayCallActors ? 'calls' : 'writes'
    // Services still take calls, so their handlers can count only for a limited time.
    return this.#phaseAgeMs < HANDLERS_MS && this.has('handler') ? 'writes' : 'none'
  }

  get #isWaiting(): boolean {
    return this.hasReached('grace') && !this.hasReached('close')
  }

  get #waits(): Waits {
    return waitsOf(this.#phase, this.#phaseStartedAt - this.#startedAt, this.#deadlineMs, this.#callsMs)
  }

  get #elapsedMs(): number {
    return this.#environment.clock.now() - this.#startedAt
  }

  get #phaseAgeMs(): number {
    return this.#environment.clock.now() - this.#phaseStartedAt
  }

  get #closeLeftMs(): number {
    return Math.max(this.leftMs, MIN_CLOSE_MS - this.#phaseAgeMs)
  }

  #setTimer(delayMs: number, callback: () => void): void {
    this.#timer?.cancel()
    if (Number.isFinite(delayMs)) this.#timer = this.#environment.clock.after(delayMs, callback, { keepAlive: true })
  }

  #warn(): void {
    const cutShort = Array.from(this.#losses, ([what, names]) => {
      const more = names.size > MAX_NAMES ? ` and ${names.size - MAX_NAMES} more` : ''
      return names.size === 0 ? what : `${what} (${[...names].slice(0, MAX_NAMES).join(', ')}${more})`
    })
    if (cutShort.length === 0) return

    const advice = this.#advice.size === 0 ? '' : `. ${[...this.#advice].join(' ')}`
    this.#environment.logger.warn({ cutShort }, `leave() cut work short: ${cutShort.join('; ')}${advice}`)
  }
}
