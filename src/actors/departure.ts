import type { Shutdown, ShutdownParticipant, ShutdownPhase, WorkKind } from '../node/shutdown.ts'
import type { Activation } from './activation.ts'
import type { BackgroundWork } from './background.ts'
import type { HostEnvironment } from './environment.ts'
import { GracePeriod } from './grace-period.ts'
import { decide, type HostEvent, type HostPhase, type Verdict } from './host-phase.ts'
import type { HostedClass } from './hosted-class.ts'
import { type Invocation, STOP, type Turn } from './turn.ts'

/** How long a chain of `onStop` hooks that start further actors can be. The chain may be endless. */
const MAX_STOP_ROUNDS = 10
/** How long a slow actor can delay the next search for actors to stop. */
const SWEEP_INTERVAL_MS = 250
/** A class whose `onStop` takes this long cannot count on having the time for a second round. */
const SLOW_HOOK_MS = 1000
/** Covers an application's own draining between an uncaught exception and its call to `leave()`. */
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
  readonly shutdown: Pick<Shutdown, 'awaitCleanup' | 'cutShort' | 'expectsCalls' | 'has' | 'hasReached'>
  /** Whether a peer has not announced that it is leaving. */
  isStaying(peer: string): boolean
  /** See `Situation.hasSuccessor`. */
  hasSuccessor(className: string): boolean
  /** Tells the other hosts that this one is in its grace period, so that two such hosts do not trade actors. */
  announceGrace(): void
  /** Makes callers see this node as a host of a class, or not. */
  offer(className: string, isOffered: boolean): void
  /** Calls an actor, which starts it wherever it belongs. */
  wake(address: string): void
  releaseLock(): Promise<void>
  acquireLock(): void
}

/**
 * A host's part in the shutdown of its node. It owns the {@link HostPhase}.
 *
 * Releasing the host's lock frees all of its actors with one write. So a *sweep* stops only the actors that are not at
 * rest, and the lock is released once no such actor is left.
 */
export class Departure implements ShutdownParticipant {
  readonly #host: Host
  readonly #environment: DepartureEnvironment
  #phase: HostPhase = 'serving'
  /** Defined in the `grace` phase. */
  #grace: GracePeriod | undefined
  /** The actors that will decide whether to move once their queued turns have run. */
  readonly #undecided = new WeakSet<Activation>()
  /** The actors that a sweep has told to stop, until they have. */
  readonly #stopping = new Set<Activation>()
  /** A sweep or the release of the lock. They take several turns of the event loop, and never overlap. */
  #operation: Promise<void> | undefined
  /** When the last sweep of this phase started. */
  #sweptAt: number | undefined
  /** How often in this phase all actors have stopped, only for new ones to need stopping. */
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
    const verdict = decide({ phase, event, activity, hasSuccessor, isNested, endangersHooks })
    if (verdict === 'run' || !hasSuccessor) return verdict

    if (verdict === 'move') live?.stop()
    else if (live !== undefined && activity === 'turns') this.#moveUnlessWorking(live)
    // A task has no caller that would take it to the successor, which might not look for it for several seconds.
    if ((event === 'task' || event === 'background-task') && phase !== 'left') this.#environment.wake(address)
    return verdict
  }

  routeCall({ caller, method }: Invocation, type: HostedClass, address: string, isFromTurn: boolean): Verdict {
    if (this.#phase === 'serving') return 'run'
    if (isFromTurn) return this.route('call', type, address, this.#rounds < MAX_STOP_ROUNDS, false)

    // A call that has passed through a module does not show that it comes from a turn, so any call may be nested while
    // a straggler runs. Calls to the stragglers' own methods are the exception: they are far more likely to be new
    // requests, which would become stragglers in turn.
    const isNested = this.#stragglingMethods.size > 0 && !this.#stragglingMethods.has(`${type.name}.${method}`)
    return this.route('call', type, address, isNested, this.#hooks.has(type) && !this.#isFinishingWork(caller))
  }

  /** Whether a node is leaving, and may be calling on behalf of work that it has to finish. */
  #isFinishingWork(node: string): boolean {
    const { isStaying, shutdown } = this.#environment
    if (node !== this.#host.environment.node.name) return !isStaying(node)
    return (['call', 'transfer', 'socket', 'cleanup', 'handler'] as const).some((kind) => shutdown.has(kind))
  }

  /** Called before a turn joins a mailbox. */
  accepted(activation: Activation, turn: Turn): void {
    // A steady flow of calls must not use up the grace period once the background work is done.
    if (this.#grace?.hasWork || (this.#grace && this.#undecided.has(activation))) this.#grace.include(activation, turn)
  }

  removed(activation: Activation): void {
    this.#stopping.delete(activation)
  }

  /** Adds a loss to the warning of `leave()`. Returns false if the node is not leaving. */
  cutShort(what: string, address: string): boolean {
    return this.#environment.shutdown.cutShort(what, [address])
  }

  /** Lets aborted background work run its `finally` blocks, if the node is leaving. */
  awaitCleanup(address: string, stopped: Promise<void>): void {
    this.#environment.shutdown.awaitCleanup('background', address, stopped)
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
    if (kind !== 'actor') return false
    if (this.#phase === 'stopping' || this.#operation !== undefined || this.#stopping.size > 0) return true

    // The last turns, such as `onClose`, can start work too. It is awaited only once new calls cannot add to it.
    const isLate = this.#environment.shutdown.hasReached('stop')
    return isLate && [...this.#host.backgroundWork].some(({ owner }) => owner.type.gracePeriod > 0)
  }

  advance(nodePhase: ShutdownPhase): void {
    const { acquireLock, hasSuccessor, offer, shutdown } = this.#environment
    if (nodePhase === 'grace') return this.#startGrace()
    if (!this.isPastGrace) this.#endGrace()
    if (nodePhase === 'cancel') for (const work of this.#host.backgroundWork) work.cutShort('its node closed')
    if (nodePhase === 'close') return this.#reportUnfinishedTurns()

    const mayResume = this.#phase === 'left' && !shutdown.hasReached('stop') && this.#operation === undefined
    if (mayResume && this.#isLastHost && shutdown.expectsCalls) {
      acquireLock()
      this.#enter('draining')
    }
    if (this.#phase === 'draining' && shutdown.hasReached('stop')) this.#enter('stopping')

    this.#watchHooks()

    // Until its peers have confirmed the withdrawal, the host does not know which of them are leaving too.
    if (shutdown.hasReached('drain') && this.#phase !== 'left' && this.#operation === undefined) this.#stopActors()
    for (const name of this.#host.classes.keys()) offer(name, this.#phase !== 'left' && !hasSuccessor(name))
  }

  /** Called when the host closes, with or without `leave()`. */
  close(): void {
    this.#enter('left')
  }

  get #isLastHost(): boolean {
    return ![...this.#host.classes.keys()].every(this.#environment.hasSuccessor)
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
      if (gracePeriod === 0 || !work.isStarted) continue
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
    for (const { running, type } of this.#stopping) {
      if (running?.name !== STOP || this.#hooks.get(type) === 'slow') continue
      this.#hooks.set(type, now - running.startedAt < SLOW_HOOK_MS ? 'running' : 'slow')
    }
  }

  /** Takes the next step toward the `left` phase. A timer or a call can start a turn in an actor that was at rest. */
  #stopActors(): void {
    const now = this.#host.environment.clock.now()
    const sweptAt = this.#sweptAt
    const isStandingIn = this.#phase === 'draining' && this.#isLastHost
    if (isStandingIn && sweptAt !== undefined) return

    this.#stragglers = this.#stragglers.filter(({ isStopped }) => !isStopped)
    this.#stragglingMethods = new Set(
      this.#stragglers.flatMap(({ running, type }) => (running ? `${type.name}.${running.name}` : [])),
    )

    if (this.#stopping.size === 0) {
      if (!isStandingIn && this.#host.activations.every(({ isAtRest }) => isAtRest)) return this.#release()
      this.#rounds++
    } else if (sweptAt !== undefined && now - sweptAt < SWEEP_INTERVAL_MS) return

    const hasDrainJustEnded = this.#phase === 'stopping' && sweptAt === undefined
    this.#sweptAt = now
    this.#start(this.#host.visitAll((activation) => activation.isAtRest || this.#stop(activation, hasDrainJustEnded)))
  }

  /** Queued calls move if they can. Otherwise they run first, unless the drain has ended without getting to them. */
  #stop(activation: Activation, hasDrainJustEnded: boolean): void {
    const isKnown = this.#stopping.has(activation)
    this.#stopping.add(activation)
    if (hasDrainJustEnded) this.#stragglers.push(activation)

    const runsQueue = !hasDrainJustEnded && !this.#environment.hasSuccessor(activation.type.name)
    if (!runsQueue || activation.mailbox.length === 0) activation.stop()
    else if (!isKnown) void activation.stopAfterQueued(() => true)
  }

  #release(): void {
    this.#enter('left')
    this.#start(this.#host.evictAll().then(this.#environment.releaseLock))
  }

  #start(operation: Promise<void>): void {
    this.#operation = operation.then(() => {
      this.#operation = undefined
    })
  }

  #reportUnfinishedTurns(): void {
    for (const { address, record, running } of this.#host.activations) {
      if (running !== undefined) this.cutShort(`${running.label}() was still running`, address)
      else if (record?.isCommitted === false) this.cutShort('the store did not confirm the last commit', address)
    }
  }
}
