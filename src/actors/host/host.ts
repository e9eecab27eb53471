import { every, pollingClock, type Timer } from '../../base/clock.ts'
import { errorMessage, hasCode } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { deferred } from '../../base/wait.ts'
import { UNAVAILABLE } from '../../calls/protocol/wire.ts'
import { type Term, tuple } from '../../erlang/term/index.ts'
import { RECORD_PREFIX } from '../../store/engine/actor-keys.ts'
import { Activation, type ActivationHost } from '../activation/activation.ts'
import { fireAlarm, suspectAlarm } from '../activation/alarm.ts'
import { CONNECTION_METHODS } from '../protocol/connection-wire.ts'
import {
  AGAIN,
  DECLINED,
  decodeHeader,
  FROM_TURN,
  isValidId,
  MOVED,
  type Probe,
  REDIRECTED,
  REJECTED,
  refusalWithError,
  splitAddress,
  UNOWNED,
  WAKE_METHOD,
} from '../protocol/wire.ts'
import { ActorRecord, Committer } from '../records/record.ts'
import type { BackgroundWork } from '../runtime/background.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { HostEvent, Verdict } from '../runtime/host-phase.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { ActorProblems } from '../runtime/problems.ts'
import { CallTurn, type Invocation, TaskTurn, type Turn, WakeTurn } from '../runtime/turn.ts'
import { TaskHandover } from '../tasks/task-handover.ts'
import { WaitingTasks } from '../tasks/waiting-tasks.ts'
import { receiveProbe, startProbe } from './cycles.ts'
import { type DepartureEnvironment, HostDeparture } from './departure.ts'
import { type ActorsReport, SlowTurns } from './report.ts'

/** Bounds on the time between two searches for idle actors. */
const MIN_SWEEP_INTERVAL_MS = 10
const MAX_SWEEP_INTERVAL_MS = 5000
/** How long a pass over all actors may occupy one turn of the event loop. */
const SLICE_MS = 10

/** The live actors of one node. It claims an actor when a call arrives for it, unless another host has it. */
export class ActorHost implements ActivationHost {
  readonly environment: HostEnvironment
  readonly classes = new Map<string, HostedClass>()
  readonly problems: ActorProblems
  readonly backgroundWork = new Set<BackgroundWork>()
  readonly departure: HostDeparture
  readonly taskHandover: TaskHandover = new TaskHandover(this)
  readonly waitingTasks: WaitingTasks = new WaitingTasks(this)
  readonly #live = new Map<string, Activation>()
  readonly #stopWaiters = new WeakMap<Activation, ReturnType<typeof deferred<void>>>()
  /** By address. See {@link ActorHost.holdBack}. */
  readonly #holds = new Map<string, Promise<unknown>>()
  readonly #committer: Committer
  readonly #slowTurns = new SlowTurns()
  /** The number of actors that are claimed or being claimed. */
  #claims = 0
  #sweepTimer: Timer | undefined
  #isSweeping = false

  constructor(environment: HostEnvironment, leaving: DepartureEnvironment) {
    this.departure = new HostDeparture(this, leaving)
    this.environment = environment
    this.problems = new ActorProblems(environment)
    this.#committer = new Committer(environment)
  }

  /** The actors of a class that this one replaces stop gracefully, and restart with the new code. */
  add(type: HostedClass): void {
    const replaced = this.classes.get(type.name)
    this.classes.set(type.name, type)
    if (replaced !== undefined) void this.visitAll((activation) => activation.type === replaced && activation.stop())

    const idleTimeouts = Array.from(this.classes.values(), ({ idleTimeout }) => idleTimeout)
    const interval = Math.max(MIN_SWEEP_INTERVAL_MS, Math.min(MAX_SWEEP_INTERVAL_MS, Math.min(...idleTimeouts) / 4))
    this.#sweepTimer?.cancel()
    this.#sweepTimer = every(interval, pollingClock(this.environment.clock), () => void this.#sweep())
  }

  /** Queues a call at its actor, which is claimed first unless it is live here, or else refuses the call. */
  receive(call: Invocation): void {
    const header = decodeHeader(call.target)
    if (header === undefined) return call.refuse(refusalWithError(REJECTED, 'ERR_PROTOCOL', 'invalid call to an actor'))

    const known = this.#live.get(header.address)
    const type = known?.type ?? this.#findClass(header.address)
    if (type === undefined) return call.refuse(UNAVAILABLE)

    const isFromTurn = (header.flags & FROM_TURN) !== 0
    const verdict = this.departure.routeCall(call, type, header.address, isFromTurn)
    if (isFromTurn && known?.isStopping && known.runner.running !== undefined) {
      // The call is refused when the running turn ends. The two turns may be waiting for each other, and deadlock probes
      // can follow only calls that are in a mailbox.
      known.mailbox.push(new CallTurn(call, header, type.errors))
      return startProbe(known)
    }
    if (!staysHere(verdict)) {
      if ((header.flags & REDIRECTED) !== 0) this.#abandonStaleClaim(header.address)
      return call.refuse(UNAVAILABLE)
    }

    call.stats = type.methods.stats.get(call.method)
    if (call.stats === undefined && !type.accepts(call.method)) {
      if (type !== this.classes.get(type.name)) return call.refuse(AGAIN)
      const lack = CONNECTION_METHODS.has(call.method)
        ? 'does not extend ConnectedActor'
        : `has no method ${call.method}`
      const message = `the actor class ${type.name} ${lack} on ${this.environment.node.name}`
      return call.refuse(refusalWithError(DECLINED, 'ERR_RPC_UNDEF', message))
    }

    const activation = known ?? this.#activate(type, header.address, header.flags)
    if (activation === undefined) return call.refuse(UNAVAILABLE)

    const turn = new CallTurn(call, header, type.errors)
    this.departure.accepted(activation, turn)
    activation.runner.enqueue(turn)
    if (isFromTurn && activation.mailbox.turns.at(-1) === turn) startProbe(activation)
  }

  #findClass(address: string): HostedClass | undefined {
    const [className, id] = splitAddress(address)
    return isValidId(id) ? this.classes.get(className) : undefined
  }

  #activate(type: HostedClass, address: string, flags = 0): Activation | undefined {
    const hostLock = this.environment.hostLock(this.environment.clock.now())
    if (hostLock === undefined) return undefined

    const activation = new Activation(this, type, address)
    this.#live.set(address, activation)
    this.#claim(activation, hostLock, (flags & REDIRECTED) !== 0).then(
      (refusal) => refusal === undefined || activation.abort(refusal),
      (error: unknown) => activation.abort(toRefusal(error)),
    )
    return activation
  }

  /** Claims an actor and starts it. Otherwise resolves with the refusal for its calls. */
  async #claim(activation: Activation, hostLock: string, isRedirected: boolean): Promise<Term> {
    const { environment } = this
    const { address, type } = activation
    const self = environment.node.name
    while (this.#holds.has(address)) await this.#holds.get(address)

    const entry = await environment.read(RECORD_PREFIX + address)
    const record = new ActorRecord(address, entry, this.#committer, activation)

    const owner = record.owner === null ? undefined : await environment.locate(record.owner)
    if (activation.isStopped) return AGAIN
    const isNamesake = owner === self && environment.isHeldByNamesake?.(record.owner as string) === true
    if (isNamesake) skipWakes(activation)
    if (isNamesake || (owner !== undefined && owner !== self)) return tuple(MOVED, owner)
    // The caller must choose a host afresh. Otherwise actors would never move to hosts that have joined.
    if (owner === undefined && isRedirected) return UNOWNED

    const { actors } = environment.limits
    if (this.#claims >= actors) {
      return refusalWithError(DECLINED, 'ERR_LIMIT', `${self} already hosts ${actors} actors (limits.actors)`)
    }

    record.owner = hostLock
    record.replies.expire(environment.wallClock())
    suspectAlarm(address, record, this)
    record.save()
    this.#claims++
    try {
      if (!(await record.flush())) return AGAIN
      if (type.takesConnections) await activation.loadConnections(record)
    } finally {
      this.#claims--
    }
    if (activation.isStopped) return AGAIN

    this.#claims++
    type.actors++
    activation.start(record)
    return undefined
  }

  /** See `AlarmEnvironment.wake`. The actor usually belongs on this host, so `call` is only the fallback. */
  wake(address: string, call: (address: string) => Promise<unknown>): Promise<unknown> {
    const activation = this.#activateFor('alarm', address)
    if (activation === undefined) return call(address)

    const turn = new WakeTurn(address, () => fireAlarm(activation), call)
    this.departure.accepted(activation, turn)
    activation.runner.enqueue(turn)
    return turn.result
  }

  /**
   * Starts an actor for its tasks, unless another host has it. That host watches the same key, so a call would be of
   * no use.
   */
  async wakeTasks(address: string): Promise<void> {
    const previous = this.#live.get(address)
    if (previous?.fence && !previous.isRunning) await this.#untilStopped(previous)

    const activation = this.#activateFor('task', address)
    if (activation === undefined) return
    if (activation.hasStarted) return activation.context.tasks.wake()

    const turn = new TaskTurn('(tasks)', address, () => activation.context.tasks.wake())
    activation.runner.enqueue(turn)
    await turn.result
  }

  get activations(): Activation[] {
    return [...this.#live.values()]
  }

  find(address: string): Activation | undefined {
    return this.#live.get(address)
  }

  receiveProbe(probe: Probe): void {
    const activation = this.#live.get(probe[0])
    if (activation !== undefined) receiveProbe(activation, probe)
  }

  isRunning(address: string): boolean {
    return (this.#live.get(address)?.fence ?? 0) > 0
  }

  /** See `RebalancerEnvironment.release`. */
  async release(address: string): Promise<boolean> {
    const activation = this.#live.get(address)
    if (activation === undefined || !(await activation.stopUnlessInUse())) return false
    await this.#untilStopped(activation)
    return true
  }

  async #untilStopped(activation: Activation): Promise<void> {
    if (!activation.isStopped) await getOrAdd(this.#stopWaiters, activation, () => deferred()).promise
  }

  /** Drops one actor without a commit, because its record has been replaced. */
  evict(address: string): void {
    this.#live.get(address)?.abort()
  }

  /** Keeps an actor from starting until `hold` has resolved. */
  holdBack(address: string, hold: Promise<void>): void {
    const holds = Promise.all([this.#holds.get(address), hold]).then(() => {
      if (this.#holds.get(address) === holds) this.#holds.delete(address)
    })
    this.#holds.set(address, holds)
  }

  /** Drops all actors without a commit, because the lock is lost. */
  evictAll(): Promise<void> {
    return this.visitAll((activation) => activation.abort())
  }

  close(): void {
    this.departure.close()
    this.#sweepTimer?.cancel()
    void this.evictAll()
    for (const work of this.backgroundWork) if (work.isLate) work.cutShort('its node closed')
  }

  report(): ActorsReport {
    const now = this.environment.clock.now()
    const queued = new Map<HostedClass, number>()
    const tasks = new Map<HostedClass, number>()
    for (const { address, mailbox, runner, runningTasks, type } of this.#live.values()) {
      if (runner.running !== undefined) this.#slowTurns.add(address, runner.running, now)
      if (mailbox.turns.length > 0) queued.set(type, (queued.get(type) ?? 0) + mailbox.turns.length)
      if (runningTasks > 0) tasks.set(type, (tasks.get(type) ?? 0) + runningTasks)
    }

    const classes = Array.from(this.classes.values(), (type) => {
      const { name, actors, turns } = type
      const [runningTasks, failingTasks] = [tasks.get(type) ?? 0, this.problems.tasks.countFailing(name)]
      return { name, actors, turns, queued: queued.get(type) ?? 0, runningTasks, failingTasks }
    })
    return { classes, slowest: this.#slowTurns.list(now) }
  }

  // Called by activations

  /** The one place where a turn is counted, timed and, if it has failed, reported. */
  turnEnded(activation: LiveActor, turn: Turn, now: number): void {
    activation.type.turns++
    this.#slowTurns.add(activation.address, turn, now)
    this.problems.turnEnded(activation, turn)
  }

  remove(activation: Activation, hasStarted: boolean): void {
    this.#live.delete(activation.address)
    this.#stopWaiters.get(activation)?.resolve()
    if (activation.isDeleted) this.problems.deleted(activation.address)
    if (hasStarted) {
      this.#claims--
      activation.type.actors--
      const hasLostHook = activation.type.hasStopHook && !activation.isReleased
      if (hasLostHook) this.departure.cutShort('onStop() did not finish and commit', activation.address)
    }
    this.departure.removed(activation)
  }

  workLost(address: string, work: string, outcome: string): void {
    if (!this.departure.cutShort(`${work} ${outcome}`, address)) this.problems.workLost(address, work, outcome)
  }

  /** Returns the actor that an alarm or a task should run in, unless this host does not take the event. */
  #activateFor(event: HostEvent, address: string): Activation | undefined {
    const type = this.#findClass(address)
    if (type === undefined || !staysHere(this.departure.route(event, type, address))) return undefined
    return this.#live.get(address) ?? this.#activate(type, address)
  }

  /**
   * An activation that is aborted, during its claim or by a failed commit, leaves this host's lock in its record, so
   * other hosts keep redirecting calls here. A serving host starts the actor again, but a leaving host must give it up.
   * Otherwise the actor cannot start elsewhere until this host's other actors stop, and one of them may be waiting for it.
   */
  #abandonStaleClaim(address: string): void {
    // The actor may have caused the crash, so the next host must not start it while this node counts as a copy of the store.
    if (this.departure.isCrash) return
    if (this.departure.phase === 'left' || this.#live.has(address) || this.#holds.has(address)) return

    const { environment } = this
    const abandon = async (): Promise<void> => {
      const entry = await environment.read(RECORD_PREFIX + address)
      const record = new ActorRecord(address, entry, this.#committer, { isStopped: false, abort: () => {} })
      if (record.owner !== environment.hostLock(environment.clock.now())) return
      // Name a lock that nobody holds. Null would mean a graceful stop, and hide an earlier crash from the next host.
      record.owner += ' abandoned'
      record.save()
      await record.flush()
    }
    // After a failure, the caller's next attempt gets here again.
    const attempt = abandon().catch(() => {})
    // The claim of a new activation on this host would look like the stale one.
    this.holdBack(address, attempt)
  }

  async #sweep(): Promise<void> {
    if (this.#isSweeping) return
    const { clock, wallClock } = this.environment
    const [now, wallTime] = [clock.now(), wallClock()]

    this.problems.tasks.expire(wallTime)
    this.waitingTasks.check(now)
    this.#isSweeping = true
    await this.visitAll((activation) => activation.sweep(now, wallTime))
    this.#isSweeping = false
  }

  /** Visits the actors that are live now, and yields to the event loop between slices. */
  async visitAll(visit: (activation: Activation) => void): Promise<void> {
    const { clock, later } = this.environment
    let sliceEndsAt = clock.now() + SLICE_MS
    for (const activation of this.activations) {
      if (!activation.isStopped) visit(activation)
      if (clock.now() < sliceEndsAt) continue

      await new Promise<void>(later)
      sliceEndsAt = clock.now() + SLICE_MS
    }
  }
}

/** No call can reach a namesake, and it watches the same alarms. With this reply, the sender checks again in a second. */
function skipWakes(activation: Activation): void {
  for (const turn of activation.mailbox.remove(({ name }) => name === WAKE_METHOD)) {
    turn.finish(false, null)
    turn.committed()
  }
}

function staysHere(verdict: Verdict): boolean {
  return verdict === 'run' || verdict === 'wait'
}

/** Most store errors are resolved by a failover, so the caller tries again until its timeout. */
function toRefusal(error: unknown): Term {
  return hasCode(error, 'ERR_UNSUPPORTED') ? refusalWithError(REJECTED, 'ERR_UNSUPPORTED', errorMessage(error)) : AGAIN
}
