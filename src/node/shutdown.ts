// The sequence behind `node.leave()`. This file moves through the phases of `shutdown-phases.ts`. The participants only
// act on the current phase and say what they have not finished.
import type { Clock, Timer } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import { getOrAdd } from '../base/maps.ts'
import { deferred } from '../base/wait.ts'
import type { RemainingWork } from '../erlang/peers/connector.ts'
import {
  CLEANUP_MS,
  DEFAULT_DEADLINE_MS,
  PHASES,
  type ShutdownPhase,
  TERMINATE_MS,
  type WorkKind,
  waitsOf,
} from './shutdown-phases.ts'

/** How long HTTP requests, and then calls, are awaited by default. With a `deadline`, calls get all of it. */
const DEFAULT_CALLS_MS = 5000
/** A module's queue gets this long to drain, because the other providers may have no room for it. */
const QUEUED_CALLS_MS = 1000
/** Closing gets this long even if the deadline has passed. */
const MIN_CLOSE_MS = 1000
/** The end of the `close` phase, which is kept for closing files and connections. */
const DISCONNECT_MS = 250
const POLL_MS = 20
/** How many names a message gives for each kind of loss. */
const MAX_NAMES = 5

/** The kinds of work that may call actors. */
export const CALLING_WORK: readonly WorkKind[] = ['call', 'transfer', 'socket', 'job', 'cleanup', 'handler']

const isForPeers = (kind: WorkKind): boolean => kind === 'last-host' || kind === 'vote'

/** A part of the node that has something to finish. Its methods must not throw. */
export interface ShutdownParticipant {
  /** The longest that its `background` work can last. */
  graceMs?(): number
  /** Does whatever is due. It is called when a phase starts, and then every 20 ms until the `close` phase. */
  advance?(phase: ShutdownPhase): void
  /** Whether the participant has unfinished work of a kind. It has no side effects. */
  has(kind: WorkKind): boolean
  /**
   * Names the running code that another node would start again, or run alongside, if this one closed: the holders of locks,
   * singletons, queue jobs, tasks and service handlers. `leave()` never closes the node while there is any.
   */
  holders?(): string[]
}

/** Options of {@link Shutdown.during}. */
interface OperationOptions extends Pick<ShutdownParticipant, 'holders'> {
  /** What the operation counts as until it settles. Default `step`, which only its own phase waits for. */
  readonly kind?: WorkKind
  /** Called if it has not settled when the node closes. */
  onCutShort?(): void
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

/** Takes a node through the phases of `leave()`, and reports what it has cut short. */
export class Shutdown {
  readonly #environment: ShutdownEnvironment
  readonly #participants = new Set<ShutdownParticipant>()
  /** The names of what was cut short, by what happened to it. */
  readonly #losses = new Map<string, Set<string>>()
  readonly #expired = deferred()
  readonly #outcome = deferred()
  #phase: ShutdownPhase = 'running'
  #deadlineMs = DEFAULT_DEADLINE_MS
  #callsMs = DEFAULT_CALLS_MS
  /** How long the `intake` phase has taken. The time for calls starts after it. */
  #intakeMs = 0
  /** What is left of the longest `gracePeriod`. */
  #unusedGraceMs = 0
  /** What the last poll was waiting for. */
  #awaited: readonly WorkKind[] = []
  /** Defined once only holders have kept the node open. Both times are counted like the deadline. */
  #heldBack: { readonly failsAt: number; endsAt: number } | undefined
  // These times are on the node's clock.
  /** When the deadline started. It moves forward while the deadline is paused. */
  #startedAt = 0
  #phaseStartedAt = 0
  #polledAt = 0
  #hasFailed = false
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

  /** Registers an operation that starts with a phase, or as soon as possible if that phase has already started. */
  during(phase: ShutdownPhase, run: () => Promise<unknown>, options: OperationOptions = {}): () => void {
    const { kind = 'step', holders, onCutShort } = options
    let state: 'due' | 'running' | 'settled' = 'due'
    const settle = (): void => {
      state = 'settled'
      this.poll()
    }
    return this.add({
      has: (asked) => asked === kind && state === 'running' && (kind !== 'step' || this.#phase === phase),
      holders: () => (state === 'running' && holders?.()) || [],
      advance: (current) => {
        if (current === 'close' && state === 'running') onCutShort?.()
        const isDue = current === 'close' ? phase === 'close' : this.hasReached(phase)
        if (!isDue || state !== 'due') return
        state = 'running'
        run().then(settle, settle)
      },
    })
  }

  /** Makes a leaving node wait a second for something that should end soon, and report it if it never does. */
  awaitBriefly(kind: WorkKind, ended: Promise<unknown>, onCutShort?: () => void): void {
    if (!this.#isWaiting) return
    const { clock } = this.#environment
    const endsAt = clock.now() + CLEANUP_MS
    const remove = this.add({
      has: (asked) => asked === kind && clock.now() < endsAt,
      advance: (phase) => phase === 'close' && onCutShort?.(),
    })
    ended.then(remove, remove)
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
   * That work may call this node's modules, so it gets the other half of the deadline, before calls are canceled.
   */
  get expectsBroadcasts(): boolean {
    if (!this.hasReached('drain')) return true
    if (this.hasReached('handover')) return false
    const callsEnd = Math.min(this.#callsEnd, (this.#intakeMs + this.#deadlineMs) / 2) - POLL_MS
    if (this.#elapsedMs < callsEnd && this.has('accepted-call')) return true
    return (['step', 'actor', 'socket', 'job', 'handler'] as const).some((kind) => this.has(kind))
  }

  /**
   * Whether it is time to abort lock holders. Any other work may be one, so it keeps its locks while it has time. Work that
   * another node would repeat keeps them even after the deadline, because an abort would end it with a false outcome.
   */
  get abortsLocks(): boolean {
    if (!this.hasReached('release') || this.has('handler')) return false
    if (this.leftMs === 0) return ![...this.#participants].some((each) => each.has('job') && each.holders?.().length)
    if (this.has('actor') || this.has('job')) return false
    return this.hasReached('handover') || this.#elapsedMs >= this.#callsEnd || !this.has('call')
  }

  /** Whether a job or an aborted holder is still running. It may need new locks, and this node's services. */
  get hasEarlierWork(): boolean {
    return this.has('job') || this.has('cleanup')
  }

  /** Whether only later locks keep the node open. A steady flow of those would never let it close. */
  get refusesLocks(): boolean {
    return this.#heldBack !== undefined && !this.hasEarlierWork
  }

  /** Whether `leave()` has rejected, because holders have outlasted its deadline. */
  get hasFailed(): boolean {
    return this.#hasFailed
  }

  /** Whether it is time to pass calls in a `concurrency` queue to other providers. */
  get movesQueuedCalls(): boolean {
    return this.hasReached('drain') && this.#elapsedMs >= this.#intakeMs + QUEUED_CALLS_MS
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
   */
  cutShort(what: string, names: Iterable<string> = []): boolean {
    if (this.#phase === 'running' || this.#phase === 'closed') return false
    const known = getOrAdd(this.#losses, what, () => new Set<string>())
    for (const name of names) known.add(name)
    return true
  }

  // For the node

  /**
   * Runs all phases. Call it once.
   *
   * @param close closes the node, and must settle soon after {@link expired}
   * @throws TsunagiError `ERR_TIMEOUT` if holders outlast the deadline. The node then closes when they have ended
   */
  run(deadlineMs: number | undefined, close: () => Promise<void>): Promise<void> {
    const finish = (): void => {
      this.#timer?.cancel()
      this.#phase = 'closed'
      this.#warn()
    }
    this.#deadlineMs = deadlineMs ?? DEFAULT_DEADLINE_MS
    this.#callsMs = deadlineMs ?? DEFAULT_CALLS_MS
    this.#close = () => void close().finally(finish).then(this.#outcome.resolve, this.#outcome.reject)

    this.#startedAt = this.#polledAt = this.#environment.clock.now()
    this.#enter('intake')
    this.poll()
    return this.#outcome.promise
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
    if (this.#isWaiting) this.#pauseDeadline()
    while (this.#isWaiting) {
      for (const participant of [...this.#participants]) if (this.#isWaiting) participant.advance?.(this.#phase)
      // Participants run the application's code, which may have closed the node.
      if (!this.#isWaiting) return

      this.#awaited = (Object.keys(this.#waits) as WorkKind[]).filter((kind) => this.#awaits(kind))
      if (this.#awaited.length > 0 || (this.#phase === 'servers' && this.#holdBack())) {
        this.#environment.announce(this.#remainingWork)
        return this.#setTimer(POLL_MS, () => this.poll())
      }
      this.#enter(PHASES[PHASES.indexOf(this.#phase) + 1] as ShutdownPhase)
      if (this.#phase === 'close') this.#startClosing()
    }
  }

  #enter(phase: ShutdownPhase): void {
    this.#phase = phase
    this.#phaseStartedAt = this.#environment.clock.now()
    if (phase !== 'grace') return
    this.#intakeMs = this.#elapsedMs
    this.#unusedGraceMs = Math.max(...Array.from(this.#participants, (each) => each.graceMs?.() ?? 0))
  }

  /**
   * Takes the time since the last poll off the deadline's clock if it was part of the grace period. A node that waits only
   * for its peers can use up the rest of that period. Those peers may still be in theirs, and would otherwise lose the host
   * or the quorum that they have without one.
   */
  #pauseDeadline(): void {
    const now = this.#environment.clock.now()
    const waitedMs = now - this.#polledAt
    this.#polledAt = now

    let pausedMs = 0
    if (this.#awaited.includes('background')) pausedMs = waitedMs
    else if (this.#awaited.length > 0 && this.#awaited.every(isForPeers))
      pausedMs = Math.min(waitedMs, this.#unusedGraceMs)
    this.#startedAt += pausedMs
    this.#unusedGraceMs = Math.max(0, this.#unusedGraceMs - pausedMs)
  }

  /**
   * Returns whether holders keep the node from closing, and makes `leave()` reject once their time is up. This comes after
   * every other phase, because an application exits on that rejection.
   */
  #holdBack(): boolean {
    const holders = [...this.#participants].flatMap((each) => each.holders?.() ?? [])
    const now = this.#elapsedMs
    if (holders.length === 0) {
      // The last holder may have left an outcome to store, or an actor to stop.
      return now < (this.#heldBack?.endsAt ?? 0) && (this.has('step') || this.has('job') || this.has('actor'))
    }

    // Later holders are told to stop only now, so they get their second even if the deadline has passed.
    const abortedAt = this.hasEarlierWork ? 0 : now
    this.#heldBack ??= { failsAt: Math.max(this.#deadlineMs, abortedAt) + CLEANUP_MS, endsAt: 0 }
    this.#heldBack.endsAt = now + CLEANUP_MS
    if (now >= this.#heldBack.failsAt && !this.#hasFailed) this.#fail(holders)
    return true
  }

  #fail(holders: readonly string[]): void {
    this.#hasFailed = true
    this.#warn()
    const problem = `leave() has reached its deadline, but code is still running for ${listNames(holders)}`
    const advice =
      'The node keeps that work, and closes when it ends. Exit the process to stop it, or raise the deadline'
    this.#outcome.reject(new TsunagiError('ERR_TIMEOUT', `${problem}. ${advice}`))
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
    if (!this.hasReached('drain')) return 'calls'
    if (!this.hasReached('handover')) {
      return this.#awaits('actor') || CALLING_WORK.some((kind) => this.#awaits(kind)) ? 'calls' : 'writes'
    }
    return this.#heldBack === undefined && this.#awaited.every(isForPeers) ? 'none' : 'writes'
  }

  get #isWaiting(): boolean {
    return this.hasReached('intake') && !this.hasReached('close')
  }

  get #waits(): ReturnType<typeof waitsOf> {
    return waitsOf(this.#phase, this.#phaseStartedAt - this.#startedAt, this.#deadlineMs, this.#callsEnd)
  }

  get #callsEnd(): number {
    return Math.min(this.#intakeMs + this.#callsMs, this.#deadlineMs)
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
    const cutShort = Array.from(this.#losses, ([what, names]) =>
      names.size === 0 ? what : `${what} (${listNames([...names])})`,
    )
    this.#losses.clear()
    if (cutShort.length > 0)
      this.#environment.logger.warn({ cutShort }, `leave() cut work short: ${cutShort.join('; ')}`)
  }
}

function listNames(names: readonly string[]): string {
  const more = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : ''
  return names.slice(0, MAX_NAMES).join(', ') + more
}
