import type { Clock } from '../../base/clock.ts'
import { CALLING_WORK, type Shutdown, type ShutdownParticipant } from '../../node/shutdown.ts'
import type { ShutdownPhase, WorkKind } from '../../node/shutdown-phases.ts'
import type { Activation } from '../activation/activation.ts'
import type { BackgroundWork } from '../runtime/background.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import { decide, type HostEvent, type HostPhase, type Verdict } from '../runtime/host-phase.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { type Invocation, STOP, type Turn } from '../runtime/turn.ts'

/** An `onStop` hook can call, and so start, another actor, which must then stop too. This limits such chains. */
const MAX_STOP_ROUNDS = 10
/** How long a slow actor can delay the next search for actors to stop. */
const SWEEP_INTERVAL_MS = 250
/** If a class's `onStop` takes this long, an actor that restarts may not have the time to run it again. */
const SLOW_HOOK_MS = 1000
/**
 * A `leave()` this soon after an uncaught exception is treated as a crash. The application may drain its server first.
 */
const CRASH_WINDOW_MS = 30_000

/** The parts of an `ActorHost` that its departure uses. */
interface Host {
  readonly environment: HostEnvironment
  readonly classes: ReadonlyMap<string, HostedClass>
  readonly backgroundWork: ReadonlySet<BackgroundWork>
  readonly activations: readonly Activation[]
  find(address: string): Activation | undefined
  visitAll(visit: (activation: Activation) => void): Promise<void>
  evictAll(): Promise<void>
}

/** What a leaving host needs from its node. */
export interface DepartureEnvironment {
  readonly shutdown: Pick<Shutdown, 'awaitBriefly' | 'cutShort' | 'expectsCalls' | 'has' | 'hasReached'>
  /** Whether a peer has not announced that it is leaving. */
  isStaying(peer: string): boolean
  /** See `Situation.hasSuccessor`. */
  hasSuccessor(className: string): boolean
  /** Announces this host's grace period, so that two hosts in their grace periods do not pass actors back and forth. */
  announceGrace(): void
  /** Makes callers see this node as a host of a class, or not. */
  offer(className: string, isOffered: boolean): void
  /** Calls an actor, which starts it wherever it belongs. */
  wake(address: string): void
  releaseLock(): Promise<void>
  acquireLock(): void
}

/**
 * Stops a host's actors while its node shuts down. It owns the {@link HostPhase}.
 *
 * Releasing the host's lock frees all of its actors with one write. Most actors are *at rest*: they have nothing to run
 * or commit, and can simply be dropped. A *sweep* visits all actors and stops the others, and the lock is released once
 * only actors at rest are left.
 */
export class HostDeparture implements ShutdownParticipant {
  readonly #host: Host
  readonly #environment: DepartureEnvironment
  #phase: HostPhase = 'serving'
  /** Defined in the `grace` phase. */
  #grace: GracePeriod | undefined
  /** The actors that will decide whether to move once their queued turns have run. */
  readonly #undecided = new WeakSet<Activation>()
  /** The actors that a sweep has told to stop, and that have not stopped yet. */
  readonly #stopping = new Set<Activation>()
  /** Those among them that are only told to stop once their background tasks have ended. */
  readonly #finishingTasks = new Set<Activation>()
  /** The sweep or lock release in progress. Each takes several turns of the event loop, and they never overlap. */
  #operation: Promise<void> | undefined
  /** When the last sweep of this phase started. */
  #sweptAt: number | undefined
  /** How many sweeps of this phase have started with no actor still stopping. See {@link MAX_STOP_ROUNDS}. */
  #rounds = 0
  /** In the `stopping` phase: the actors that its first sweep found busy, and the methods that they are running. */
  #stragglers: Activation[] = []
  #stragglingMethods = new Set<string>()
  /** The classes whose `onStop` hooks are running now, or have been slow at any time. */
  readonly #hooks = new Map<HostedClass, 'running' | 'slow'>()
  /** When the process had an uncaught exception that may be the reason for leaving. */
  #crashedAt: number | undefined

  constructor(host: Host, environment: DepartureEnvironment) {
    this.#host = host
    this.#environment = environment
  }

  get phase(): HostPhase {
    return this.#phase
  }

  /** Whether the grace period, if any, is over. */
  get isPastGrace(): boolean {
    return this.#phase !== 'serving' && this.#phase !== 'grace'
  }

  /** Whether the node is leaving because of an uncaught exception. The next host must then treat it as crashed. */
  get isCrash(): boolean {
    return this.#phase !== 'serving' && this.#crashedAt !== undefined
  }

  noteUncaughtException(): void {
    if (this.#phase === 'serving') this.#crashedAt = this.#host.environment.clock.now()
  }

  // New work

  /** Decides what happens to an event, and starts to move its actor if the verdict requires that. */
  route(
    event: HostEvent,
    type: HostedClass,
    address: string,
    isNested = false,
    endangersHooks = this.#hooks.has(type),
  ): Verdict {
    const phase = this.#phase
    if (phase === 'serving') return 'run'

    const live = this.#host.find(address)
    const activity = live?.activity ?? 'idle'
    const hasSuccessor = this.#environment.hasSuccessor(type.name)
    const runsTask = live?.runsBackgroundTask === true
    // A task that keeps scheduling its next run would otherwise never let its actor move.
    const isChain = runsTask && this.isPastGrace && !this.#runsEarlierTask(address)
    const verdict = decide({
      phase,
      event,
      activity,
      runsTask,
      hasSuccessor,
      isNested: isNested && !isChain,
      endangersHooks,
    })
    if (verdict === 'run' || !hasSuccessor) return verdict

    if (verdict === 'move') live?.stop()
    else if (live !== undefined && activity === 'turns') this.#moveUnlessWorking(live)
    // A refused call is resent to the successor, but a task has no caller. Start its actor there now, because the
    // successor might not look for due tasks for several seconds.
    if ((event === 'task' || event === 'background-task') && phase !== 'left') this.#environment.wake(address)
    return verdict
  }

  routeCall({ caller, method }: Invocation, type: HostedClass, address: string, isFromTurn: boolean): Verdict {
    if (this.#phase === 'serving') return 'run'
    if (isFromTurn) return this.route('call', type, address, this.#rounds < MAX_STOP_ROUNDS, false)

    // A straggler may be waiting for this call. If it called a module that then called an actor, the call is not marked
    // as coming from a turn, so every call is treated as nested while a straggler runs. Calls to the stragglers' own
    // methods are the exception: they are far more likely to be new requests, which would also delay the shutdown.
    const hasStragglers = this.#stragglingMethods.size > 0 || this.#finishingTasks.size > 0
    const isNested = hasStragglers && !this.#stragglingMethods.has(`${type.name}.${method}`)
    return this.route('call', type, address, isNested, this.#hooks.has(type) && !this.#isFinishingWork(caller))
  }

  /** Whether a node is leaving, and may be calling on behalf of work that it has to finish. */
  #isFinishingWork(node: string): boolean {
    if (node !== this.#host.environment.node.name) return !this.#environment.isStaying(node)
    return CALLING_WORK.some((kind) => this.#environment.shutdown.has(kind))
  }

  #runsEarlierTask(address: string): boolean {
    return [...this.#host.backgroundWork].some(
      ({ isTask, owner, requestedIn }) =>
        isTask && owner.address === address && ['serving', 'grace'].includes(requestedIn),
    )
  }

  /** Called before a turn joins a mailbox. */
  accepted(activation: Activation, turn: Turn): void {
    // A steady flow of calls must not use up the grace period once the background work is done.
    if (this.#grace?.hasWork || (this.#grace && this.#undecided.has(activation))) this.#grace.include(activation, turn)
  }

  removed(activation: Activation): void {
    this.#stopping.delete(activation)
    this.#finishingTasks.delete(activation)
  }

  /** Adds a loss to the warning of `leave()`. Returns false if the node is not leaving. */
  cutShort(what: string, address: string): boolean {
    return this.#environment.shutdown.cutShort(what, [address])
  }

  /** Lets aborted background work run its `finally` blocks, if the node is leaving. */
  awaitCleanup(address: string, stopped: Promise<void>): void {
    const onCutShort = (): boolean => this.cutShort('aborted code did not stop in time', address)
    this.#environment.shutdown.awaitBriefly('cleanup', stopped, onCutShort)
  }

  #moveUnlessWorking(activation: Activation): void {
    if (this.#undecided.has(activation)) return
    this.#undecided.add(activation)
    void activation.stopAfterQueued(() => {
      this.#undecided.delete(activation)
      return !activation.hasBackgroundWork
    })
  }

  // Phases

  graceMs(): number {
    return Math.max(0, ...Array.from(this.#host.classes.values(), ({ gracePeriod }) => gracePeriod))
  }

  has(kind: WorkKind): boolean {
    if (kind === 'background') return this.#grace?.isOver === false
    if (kind === 'last-host') return this.#isLastHost
    if (kind === 'job') return this.holders().length > 0
    if (kind !== 'actor') return false
    if (this.#phase === 'stopping' || this.#operation !== undefined || this.#stopping.size > 0) return true

    // Final turns, such as `onClose`, can start background work too. Wait for it only once new calls cannot add more.
    const isLate = this.#environment.shutdown.hasReached('stop')
    return isLate && [...this.#host.backgroundWork].some(({ owner }) => owner.type.gracePeriod > 0)
  }

  /** The next host would run these actors' tasks again. An actor with a task is not at rest, so a sweep has found it. */
  holders(): string[] {
    return [...this.#stopping].flatMap(({ address, runningTasks }) => (runningTasks > 0 ? `a task of ${address}` : []))
  }

  advance(nodePhase: ShutdownPhase): void {
    const environment = this.#environment
    const { shutdown } = environment
    if (nodePhase === 'intake') return
    if (nodePhase === 'grace') return this.#startGrace()
    if (!this.isPastGrace) this.#endGrace()
    if (nodePhase === 'handover') for (const work of this.#host.backgroundWork) work.cutShort('its time was up')
    if (nodePhase === 'close') return this.#reportUnfinishedTurns()

    const mayResume = this.#phase === 'left' && !shutdown.hasReached('stop') && this.#operation === undefined
    if (mayResume && this.#isLastHost && shutdown.expectsCalls) {
      environment.acquireLock()
      this.#enter('draining')
    }
    if (this.#phase === 'draining' && shutdown.hasReached('stop')) this.#enter('stopping')

    this.#watchHooks()

    // Until its peers have confirmed the withdrawal, the host does not know which of them are leaving too.
    if (shutdown.hasReached('drain') && this.#phase !== 'left' && this.#operation === undefined) this.#stopActors()
    for (const name of this.#host.classes.keys()) {
      environment.offer(name, this.#phase !== 'left' && !environment.hasSuccessor(name))
    }
  }

  /** Called when the host closes, with or without `leave()`. */
  close(): void {
    this.#enter('left')
  }

  get #isLastHost(): boolean {
    return ![...this.#host.classes.keys()].every((name) => this.#environment.hasSuccessor(name))
  }

  #enter(phase: HostPhase): void {
    const isOld = this.#host.environment.clock.now() - (this.#crashedAt ?? 0) > CRASH_WINDOW_MS
    if (this.#phase === 'serving' && isOld) this.#crashedAt = undefined
    this.#phase = phase
    this.#grace = undefined
    this.#sweptAt = undefined
    this.#rounds = 0
  }

  #startGrace(): void {
    const { backgroundWork, environment } = this.#host
    if (this.#phase !== 'serving' || this.graceMs() === 0) return
    this.#enter('grace')
    this.#grace = new GracePeriod(environment.clock, backgroundWork, this.#host.activations)
    this.#environment.announceGrace()
  }

  #endGrace(): void {
    this.#enter('draining')
    for (const work of this.#host.backgroundWork) {
      const { gracePeriod } = work.owner.type
      if (gracePeriod === 0 || !work.isStarted || work.isTask) continue
      const period = `the \`gracePeriod\` of ${gracePeriod} ms`
      const advice = 'if calls keep starting such work, make it a background task'
      work.cutShort(
        work.requestedIn === 'serving' ? `it outlasted ${period}` : `it started too late in ${period}: ${advice}`,
      )
    }
  }

  #watchHooks(): void {
    const now = this.#host.environment.clock.now()
    for (const [type, state] of this.#hooks) if (state === 'running') this.#hooks.delete(type)
    for (const { runner, type } of this.#stopping) {
      const { running } = runner
      if (running?.name !== STOP || this.#hooks.get(type) === 'slow') continue
      this.#hooks.set(type, now - running.startedAt < SLOW_HOOK_MS ? 'running' : 'slow')
    }
  }

  /** Takes the next step toward the `left` phase. A timer or a call can start a turn in an actor that was at rest. */
  #stopActors(): void {
    for (const activation of this.#finishingTasks) if (!activation.runsBackgroundTask) this.#stop(activation, false)

    const now = this.#host.environment.clock.now()
    const sweptAt = this.#sweptAt
    const isStandingIn = this.#phase === 'draining' && this.#isLastHost
    if (isStandingIn && sweptAt !== undefined) return

    this.#stragglers = this.#stragglers.filter(({ isStopped }) => !isStopped)
    this.#stragglingMethods = new Set(
      this.#stragglers.flatMap(({ runner: { running }, type }) => (running ? `${type.name}.${running.name}` : [])),
    )

    if (this.#stopping.size === 0) {
      if (!isStandingIn && this.#host.activations.every(({ isAtRest }) => isAtRest)) return this.#release()
      this.#rounds++
    } else if (sweptAt !== undefined && now - sweptAt < SWEEP_INTERVAL_MS) return

    const hasDrainJustEnded = this.#phase === 'stopping' && sweptAt === undefined
    this.#sweptAt = now
    this.#start(this.#host.visitAll((activation) => activation.isAtRest || this.#stop(activation, hasDrainJustEnded)))
  }

  /**
   * Stops an actor. Its queued calls move to a successor. If there is none, they run first, unless the drain has just
   * run out of time.
   */
  #stop(activation: Activation, hasDrainJustEnded: boolean): void {
    const wasStopping = this.#stopping.has(activation)
    this.#stopping.add(activation)
    if (activation.runsBackgroundTask) return void this.#finishingTasks.add(activation)

    const isKnown = !this.#finishingTasks.delete(activation) && wasStopping
    if (hasDrainJustEnded) this.#stragglers.push(activation)

    const runsQueue = !hasDrainJustEnded && !this.#environment.hasSuccessor(activation.type.name)
    if (!runsQueue || activation.mailbox.turns.length === 0) activation.stop()
    else if (!isKnown) void activation.stopAfterQueued(() => true)
  }

  #release(): void {
    this.#enter('left')
    this.#start(this.#host.evictAll().then(() => this.#environment.releaseLock()))
  }

  #start(operation: Promise<void>): void {
    this.#operation = operation.then(() => {
      this.#operation = undefined
    })
  }

  #reportUnfinishedTurns(): void {
    for (const { address, record, runner } of this.#host.activations) {
      if (runner.running !== undefined) this.cutShort(`${runner.running.label}() was still running`, address)
      else if (record?.isCommitted === false) this.cutShort('the store did not confirm the last commit', address)
    }
  }
}

/**
 * The first phase of a host's shutdown. It lasts while background work is running, or while a turn that may start such
 * work is unfinished. Only the turns that existed at the start or were passed to `include` are awaited.
 */
class GracePeriod {
  readonly #clock: Clock
  readonly #work: ReadonlySet<BackgroundWork>
  readonly #startedAt: number
  /** The actors that may still have included turns. */
  readonly #actors = new Set<LiveActor>()
  readonly #included = new WeakSet<Turn>()

  constructor(clock: Clock, work: ReadonlySet<BackgroundWork>, live: Iterable<LiveActor>) {
    this.#clock = clock
    this.#work = work
    this.#startedAt = clock.now()
    for (const actor of live) for (const turn of turnsOf(actor)) this.include(actor, turn)
  }

  include(actor: LiveActor, turn: Turn): void {
    if (!this.#hasTime(actor.type)) return
    this.#actors.add(actor)
    this.#included.add(turn)
  }

  get hasWork(): boolean {
    for (const { owner } of this.#work) if (this.#hasTime(owner.type)) return true
    return false
  }

  get isOver(): boolean {
    const isAwaited = (actor: LiveActor): boolean =>
      !actor.isStopped && this.#hasTime(actor.type) && turnsOf(actor).some((turn) => this.#included.has(turn))
    return !this.hasWork && ![...this.#actors].some(isAwaited)
  }

  #hasTime({ gracePeriod }: HostedClass): boolean {
    return this.#clock.now() - this.#startedAt < gracePeriod
  }
}

function turnsOf({ mailbox, runner }: LiveActor): readonly Turn[] {
  return runner.running === undefined ? mailbox.turns : [runner.running, ...mailbox.turns]
}
