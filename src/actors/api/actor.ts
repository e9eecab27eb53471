import { type FakeTime, systemClock } from '../../base/clock.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { fn, rejectArgument } from '../../base/options.ts'
import { matchAcrossCopies, sharedAcrossCopies } from '../../base/package-copies.ts'
import { pause } from '../../base/wait.ts'
import type { TypedCallOptions } from '../../calls/caller/call-settings.ts'
import type { Remote } from '../../calls/types.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { PubSubOptions } from '../../pubsub/pubsub-options.ts'
import type { KeyRange } from '../../store/engine/engine.ts'
import type { Store } from '../../store/store.ts'
import type { StoreOptions } from '../../store/store-options.ts'
import { rejectEarlyTime, synchronous } from './argument-checks.ts'
import { currentRun } from './background-run.ts'
import type { ConnectedActorMember, ConnectionList } from './connection.ts'
import { MemoryTasks, type TaskBackend } from './task-backend.ts'

/** How often an actor without a host checks the condition of `waitForState`. */
const DETACHED_POLL_MS = 5

/**
 * The members of {@link Actor} that a subclass can make public. Indexing a tuple strips the union of this name, which is
 * not exported, so that an application's inferred declarations can spell out the type of a proxy.
 */
export type ActorMember<A = Actor> = [
  | 'state'
  | 'onStart'
  | 'onAlarm'
  | 'onStop'
  | (0 extends 1 & A ? never : A extends { readonly '~connectionData': unknown } ? ConnectedActorMember : never),
][0]

/** A proxy for an actor's methods. Returned by `node.actor`. */
export type RemoteActor<A extends Actor> = Remote<A, ActorMember<A>>

/** Options of `node.actor`. They apply to each call. */
export interface ActorOptions extends TypedCallOptions {
  /** How long a call may take, in milliseconds, including any failover. Default 15,000, and at most 300,000. */
  readonly timeout?: number | undefined
}

/** The node that hosts an actor, as returned by `startNode`. */
export interface ActorNode extends LocalNode {
  actor<A extends Actor>(className: string, id: string, options?: ActorOptions): RemoteActor<A>
  pubsub(name: string, options?: PubSubOptions): PubSub
  store(options?: StoreOptions): Store
  stores(): Store[]
  withStoreDefaults(options?: StoreOptions): StoreOptions
}

/** Holds the encoded values of one actor. */
export interface StorageBackend {
  readonly types?: TypeRegistry | undefined
  read(key: string): Promise<Buffer | undefined>
  /** Without `bytes`, deletes the key. */
  write(key: string, bytes: Buffer | undefined): void
  list(range: KeyRange): Promise<[key: string, bytes: Buffer][]>
}

/** What a host provides to an actor. */
export interface ActorContext {
  readonly id: string
  readonly node: ActorNode
  readonly fence: number
  readonly signal: AbortSignal
  readonly alarm: number | null
  readonly connections?: ConnectionList | undefined
  readonly storage?: StorageBackend
  readonly tasks: TaskBackend
  /** @internal */
  readonly fakeTime?: FakeTime | undefined
  setAlarm(time: number | null): void
  deleteSelf(): void
  runExclusive<T>(work: () => T): Promise<Awaited<T>>
  runInBackground(work: (signal: AbortSignal) => unknown): AbortController
  waitForState(condition: () => boolean, signal: AbortSignal | undefined): Promise<void>
}

/** The context of the actor that is being constructed. Passing it this way frees subclasses from forwarding it. */
const next = sharedAcrossCopies('actor-context.v1', () => ({ context: undefined as ActorContext | undefined }))

/** Returns an actor's context, for the base classes that extend {@link Actor}. */
export let contextOf: (actor: Actor) => ActorContext

/** Constructs an actor for a host. */
export function createActor(Class: new () => Actor, context: ActorContext): Actor {
  next.context = context
  try {
    return new Class()
  } finally {
    next.context = undefined
  }
}

/**
 * The base class of actors: objects of which the cluster has one live instance per id. An actor starts on its first
 * call and stops when it is idle. Its methods run one at a time. See `docs/actors/actors.md`.
 *
 * Any node can call the methods of a subclass, including `private` ones, so use `#name` for helpers. The members of
 * `Actor` itself are never callable.
 *
 * @example
 * class Counter extends Actor {
 *   override state = { count: 0 }
 *   add(amount: number) {
 *     return (this.state.count += amount)
 *   }
 * }
 * await node.hostActors({ Counter })
 * await node.actor<Counter>('Counter', 'visits').add(1)
 */
export abstract class Actor {
  /** The names of methods that never change the state. One that does fails with `ERR_UNSUPPORTED`. */
  static readOnly: readonly string[] = []

  /**
   * The data that outlives this instance. It is committed before a method's reply is sent, and restored if the method
   * throws. Top-level fields of the initial value that the stored state lacks are added to it. A host copies whatever is
   * assigned to `state`, so edit `this.state` rather than the object that you assigned.
   */
  state?: unknown
  readonly #context: ActorContext

  static {
    contextOf = (actor) => actor.#context
    matchAcrossCopies(Actor, 'Actor')
  }

  /** @param id the id of an actor that runs without a host, as in a unit test */
  constructor(id = '') {
    this.#context = next.context ?? new DetachedContext(id)
    next.context = undefined
  }

  /** The id that callers pass to `node.actor`. */
  protected get id(): string {
    return this.#context.id
  }

  /** The node that hosts this instance. @throws TsunagiError `ERR_UNSUPPORTED` in an actor without a host */
  protected get node(): ActorNode {
    return this.#context.node
  }

  /** A fencing token that is higher for each instance with this id. Use it to guard writes to a database. */
  protected get fence(): number {
    return this.#context.fence
  }

  /** Aborts with `ERR_ACTOR_STOPPED` when this instance stops. */
  protected get signal(): AbortSignal {
    return this.#context.signal
  }

  /** When `onAlarm` is due, in milliseconds since 1970, or null if no alarm is set. */
  protected get alarm(): number | null {
    const { alarm, fakeTime } = this.#context
    return alarm === null ? null : (fakeTime?.toDate(alarm) ?? alarm)
  }

  /**
   * Schedules `onAlarm`, replacing any earlier alarm. `null` cancels it. The alarm is committed with the state, and
   * wakes the actor if it has stopped.
   *
   * @param time a date, or milliseconds since 1970. A time in the past, such as 0, is due immediately.
   * @throws OptionError for a time that looks like a delay or like seconds; TsunagiError `ERR_UNSUPPORTED` if the class
   *   has no `onAlarm`
   */
  protected setAlarm(time: Date | number | null): void
  protected setAlarm(time: Date | number | null, ignored?: unknown): void {
    const at = time instanceof Date ? time.getTime() : time
    if (at !== null && !Number.isFinite(at)) throw new OptionError('time', time, 'a date, a timestamp or null')
    if (at !== null) rejectEarlyTime('time', at)
    rejectArgument(ignored, 'setAlarm()', 'For a timer with data, use defineTask()')
    if (at !== null && this.onAlarm === Actor.prototype.onAlarm) {
      throw new TsunagiError('ERR_UNSUPPORTED', 'setAlarm() would have no effect: add an onAlarm() method to the class')
    }
    this.#context.setAlarm(at === null ? null : (this.#context.fakeTime?.fromDate(at) ?? at))
  }

  /**
   * Deletes the state, the alarm and all tasks when the current method succeeds. A later call starts from the initial
   * state. It has no effect in a background task that other code has replaced or canceled. In a generator, call it last:
   * the stream fails if the generator then waits for a timer or for I/O.
   *
   * @throws TsunagiError `ERR_UNSUPPORTED` if the method has scheduled a task
   */
  protected deleteSelf(): void {
    this.#context.deleteSelf()
  }

  /**
   * Starts `work` once the current method has been committed. It keeps the actor from stopping when idle, and does not
   * block methods. It must change the state only through {@link Actor.runExclusive}. An error is logged.
   * If the actor is stopping by then, the work still starts, and has up to 5 s.
   *
   * @param work receives a signal that aborts when the actor stops or the returned controller is aborted
   */
  protected runInBackground(work: (signal: AbortSignal) => unknown): AbortController
  protected runInBackground(work: (signal: AbortSignal) => unknown, ignored?: unknown): AbortController {
    if (isPlainObject(ignored))
      rejectArgument(
        ignored,
        'runInBackground()',
        'For a delay, use defineTask(). To stop the work, abort its controller',
      )
    return this.#context.runInBackground(fn(work, 'work'))
  }

  /**
   * Queues `work` like a method call, and resolves with its result once its changes are committed. Use it in background
   * work, streams, timers and listeners. A method that awaits it would wait for itself. An error is logged, and never
   * becomes an unhandled rejection, but code that awaits the promise must catch it.
   *
   * @throws any error from `work`; TsunagiError `ERR_ACTOR_STOPPED`, `ERR_LIMIT`
   */
  protected runExclusive<T>(work: () => T): Promise<Awaited<T>>
  protected runExclusive<T>(work: () => T, ignored?: unknown): Promise<Awaited<T>> {
    if (isPlainObject(ignored))
      rejectArgument(ignored, 'runExclusive()', 'Set `turnTimeout` in hostActors(), or use this.signal')
    return this.#context.runExclusive(fn<() => T>(work, 'work'))
  }

  /**
   * Resolves when `condition` is true. It is checked now and after each change. Use it in streams and background work.
   * A method that awaits it blocks the change that it waits for.
   *
   * @param condition must be synchronous
   * @throws OptionError; TsunagiError `ERR_ACTOR_STOPPED`; the signal's reason
   */
  protected waitForState(condition: () => boolean, signal?: AbortSignal): Promise<void> {
    return this.#context.waitForState(synchronous(fn(condition, 'condition')), signal)
  }

  /** Runs before the first method, with the stored state. If it throws, the waiting calls fail with its error. */
  protected onStart(): unknown {
    return undefined
  }

  /**
   * Runs when the alarm is due. If it throws, it is retried with exponential backoff.
   *
   * @param _attempt 1 at first, and one more after each failure
   */
  protected onAlarm(_attempt?: number): unknown {
    return undefined
  }

  /** Runs when the actor is idle or deleted, or its node leaves, but not after a crash. It can change the state. */
  protected onStop(): unknown {
    return undefined
  }
}

/** Lets an actor run without a host. Nothing is stored, and alarms and tasks do not fire. */
class DetachedContext implements ActorContext {
  readonly id: string
  readonly fence = 0
  readonly signal = new AbortController().signal
  readonly tasks = new MemoryTasks()
  alarm: number | null = null

  constructor(id: string) {
    this.id = id
  }

  get node(): never {
    throw new TsunagiError('ERR_UNSUPPORTED', 'this actor has no node, because it was created with `new`')
  }

  setAlarm(time: number | null): void {
    this.alarm = time
  }

  deleteSelf(): void {
    if (currentRun.getStore()?.mayDeleteActor(this.tasks) === false) return
    this.alarm = null
    this.tasks.scheduled.clear()
  }

  runExclusive<T>(work: () => T): Promise<Awaited<T>> {
    return (this.tasks.turns?.runExclusive(work) ?? Promise.resolve().then(work)) as Promise<Awaited<T>>
  }

  runInBackground(work: (signal: AbortSignal) => unknown): AbortController {
    const controller = new AbortController()
    const start = (): unknown => work(controller.signal)
    const result = this.tasks.turns?.afterTurn(start) ?? Promise.resolve().then(start)
    result.catch((error: unknown) => {
      if (!controller.signal.aborted) throw error
    })
    return controller
  }

  waitForState(condition: () => boolean, signal = this.signal): Promise<void> {
    const poll = async (stop: AbortSignal): Promise<void> => {
      while (!condition()) await pause(DETACHED_POLL_MS, systemClock, stop)
    }
    return this.tasks.turns?.waitForState(poll, signal) ?? poll(signal)
  }
}
