import { hasCode, OptionError, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { decodeValue, VALUE_TERMS } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { checkRestored, findTypeFailure } from '../../erlang/term/opaque-value.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { applyLinks, type Link, ObjectGraph } from '../records/object-graph.ts'
import { adoptValue, copyValue, lostWriteError, OwnedValue } from '../records/owned-value.ts'
import { AnnotatedState, snapshotAnnotated, snapshotState } from '../records/snapshot.ts'
import { rejectUnstorable } from '../records/unstorable.ts'
import type { CommittedStream } from '../runtime/committed-stream.ts'
import type { HostedActor } from '../runtime/hosted-class.ts'
import type { ActorLifetime } from '../runtime/lifetime.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { MISTAKES } from '../runtime/mistakes.ts'
import { isFromFailedTurn, originTurn } from '../runtime/turn.ts'
import type { HostedContext } from './hosted-context.ts'

const NO_STATE = snapshotState(undefined)

interface StateOwner extends LiveActor {
  readonly context: HostedContext
  readonly hasBackgroundWork: boolean
  stop(): void
}

/** Loads, snapshots and rolls back the `state` of one instance, and refuses changes that would not be stored. */
export class ActorState {
  /**
   * An async turn or a stream has failed, and a branch of its code may still be running. Nothing tells when that
   * branch ends, or which edits are its own, so this instance undoes every later change that is made between turns.
   */
  hasFailedAsyncTurn = false
  /** `this.state` has been used since the latest turn started, so a stream that the turn returns may refer to it. */
  wasUsed = false
  /** The state after the last successful turn. */
  #snapshot: EncodedTerm
  /** The result of {@link ActorState.encode}, until its turn has been kept or rolled back. */
  #next: { readonly graph: ObjectGraph; readonly snapshot: EncodedTerm } | undefined
  /** A migration counts as a change of the first turn, so that its result is committed. So do defaults that may vary. */
  #mustStore = false
  /** Whether any part of the loaded state came from the initial one. */
  #hasDefaults: boolean
  /** Code outside a turn had changed the state before the running turn, so a `readOnly` method is not blamed for it. */
  #hadPendingChange = false
  /**
   * The top-level fields that the state has had by default. Each snapshot names the ones that are missing, so that the
   * next start can tell a removed field from one that a newer class adds.
   */
  #defaultFields: readonly string[] = []
  /** The objects of the state, or of connections' data, just before code from a failed turn used them during another turn. */
  #beforeLateCode: Map<OwnedValue, ObjectGraph> | undefined
  /** Such code has changed them, so the running turn must fail rather than commit that change. */
  #hasLateChange = false
  /** The state is about to be compared, to release the streams that wait for a turn without changes. */
  #isComparisonDue = false
  readonly #activation: StateOwner
  readonly #state: OwnedValue

  /** @throws EncodeError, DecodeError; any error from the class's migration */
  constructor(activation: StateOwner, actor: HostedActor) {
    this.#activation = activation

    const stored = activation.record.state
    const initial = actor.state
    this.#hasDefaults = stored === undefined
    // Adding defaults to a stored state would run a getter, and keep its result.
    rejectUnstorable(ObjectGraph.of(initial, this.#types), 'this.state', this.#types)
    if (stored === undefined) activation.context.connections?.linkData(undefined)
    const loaded = stored === undefined ? copyValue(initial, this.#types) : this.#load(stored, initial)
    if (isPlainObject(initial)) this.#defaultFields = [...new Set([...this.#defaultFields, ...Object.keys(initial)])]
    const state = new OwnedValue(loaded, this.#types, () => activation.context.connections?.usedData() ?? [])
    state.watchInitial(initial)
    this.#state = state
    this.#snapshot = stored ?? NO_STATE
    if (!this.#mustStore) {
      const snapshot = this.#takeSnapshot(state.scan())
      const { context, host, type } = activation
      const now = host.environment.clock.now()
      this.#mustStore = this.#hasDefaults && type.initialStates.mayVary(initial, context.id, now, this.#types)
      if (!this.#mustStore) this.#snapshot = snapshot
    }

    // A field initializer defines its property, so it would hide an accessor of the base class.
    Object.defineProperty(actor, 'state', {
      get: () => {
        this.#noteAccess()
        return state.value
      },
      set: (value: unknown) => {
        this.#noteAccess()
        state.value = value
      },
    })
  }

  /** The state's objects as they are now. */
  get graph(): ObjectGraph {
    return this.#next?.graph ?? this.#state.scan()
  }

  get #types(): TypeRegistry | undefined {
    return this.#activation.host.environment.types
  }

  #takeSnapshot(graph: ObjectGraph, previous = this.#snapshot): EncodedTerm {
    rejectUnstorable(graph, 'this.state', this.#types)
    const { root, links } = graph
    const removed = isPlainObject(root) ? this.#defaultFields.filter((name) => !Object.hasOwn(root, name)) : []
    try {
      return snapshotAnnotated(root, links, removed, previous, this.#types)
    } catch (error) {
      if (!hasCode(error, 'ERR_ENCODE')) throw error
      const { message, path = '' } = error as Partial<EncodeError>
      const explained = new EncodeError(`the state of ${this.#activation.address} cannot be stored: ${message}`)
      throw Object.assign(explained, { path })
    }
  }

  #decode(snapshot: EncodedTerm): unknown {
    const state = decodeValue(snapshot.bytes, VALUE_TERMS, this.#types)
    if (snapshot instanceof AnnotatedState) applyLinks(state, decodeValue(snapshot.links.bytes) as Link[])
    return state
  }

  #load(stored: EncodedTerm, initial: unknown): unknown {
    const { context, type } = this.#activation
    const decoded = checkRestored(this.#decode(stored))
    context.connections?.linkData(decoded)
    const removed = stored instanceof AnnotatedState ? stored.removed : undefined
    // The names are kept even if this class lacks the fields, because a rolling deploy may return to one that has them.
    if (removed !== undefined) this.#defaultFields = decodeValue(removed.bytes) as string[]
    const migrated = type.migrate === undefined ? decoded : this.#migrate(decoded, type.migrate, context.id)
    if (isPlainObject(decoded) && isPlainObject(initial) && !isPlainObject(migrated)) {
      throw new OptionError(`migrate.${type.name}`, migrated, 'a synchronous function that returns the new state')
    }
    this.#mustStore =
      type.migrate !== undefined && this.#takeSnapshot(ObjectGraph.of(migrated, this.#types), stored) !== stored

    if (!isPlainObject(migrated) || !isPlainObject(initial)) return migrated
    const defaults = copyValue(initial, this.#types) as Record<string, unknown>
    for (const name of this.#defaultFields) delete defaults[name]
    this.#hasDefaults = Object.keys(defaults).some((name) => !Object.hasOwn(migrated, name))
    return Object.setPrototypeOf({ ...defaults, ...migrated }, Object.getPrototypeOf(migrated))
  }

  /** What a migration adds is copied, because it may be a shared constant. The rest may be linked to a connection's data. */
  #migrate(decoded: unknown, migrate: (stored: unknown, id: string) => unknown, id: string): unknown {
    const own = new Set(ObjectGraph.of(decoded, this.#types).parts.map(({ object }) => object))
    return adoptValue(migrate(decoded, id) ?? decoded, this.#types, own)
  }

  /** Called whenever the actor's code uses `this.state`, to learn which code outside the running turn may change it. */
  #noteAccess(): void {
    this.wasUsed = true
    const { lifetime } = this.#activation.context
    const stream = lifetime && originTurn()?.stream
    if (stream !== undefined) this.#usedByStream(stream, lifetime as ActorLifetime)
    this.watchLateCode(this.#state)
  }

  /** A stream must not show a running turn's change, which may still be rolled back. */
  #usedByStream(stream: CommittedStream, lifetime: ActorLifetime): void {
    const { host, runner } = this.#activation
    if (!lifetime.stateUsedBy(stream) || runner.running === undefined) return
    lifetime.holdStream(stream)

    // Comparing the state for each item would take quadratic time for a stream of that state.
    if (this.#isComparisonDue) return
    this.#isComparisonDue = true
    host.environment.later(() => {
      this.#isComparisonDue = false
      if (lifetime.holdsStreams && !this.#hasChanged()) lifetime.releaseStreams(false)
    })
  }

  /** Called whenever the actor's code uses the state or a connection's data. */
  watchLateCode(value: OwnedValue): void {
    const { address, context, runner } = this.#activation
    if (context.lifetime === undefined && !this.hasFailedAsyncTurn) return

    // Late code may only be reading, and throwing in a timer would crash the process. So the state is compared as soon as
    // that code has yielded. Its change is not simply undone, because a shared queue can run the callback of the running
    // turn in the async context of a failed one.
    if (!isFromFailedTurn(address) || runner.running === undefined) return this.#checkLateCode()
    if (this.#beforeLateCode === undefined) queueMicrotask(() => this.#checkLateCode())
    this.#beforeLateCode ??= new Map()
    getOrAdd(this.#beforeLateCode, value, () => value.scan())
  }

  #checkLateCode(): void {
    const before = this.#beforeLateCode
    if (before === undefined) return
    this.#beforeLateCode = undefined
    try {
      for (const [{ value }, graph] of before) this.#hasLateChange ||= graph.update(value, this.#types) !== graph
    } catch {
      this.#hasLateChange = true
    }
  }

  /**
   * Undoes a change outside a turn, and fails the streams that may have made it. Otherwise, their callers would see a
   * success, although the next failed turn or a crash loses the change. Committing it instead would work only until
   * it coincides with an async turn, from whose changes it cannot be told apart.
   */
  checkStreams(): void {
    if (this.#activation.runner.running === undefined) this.#checkStreams()
  }

  #checkStreams(): void {
    const { address, context, host } = this.#activation
    const streams = context.lifetime?.streamsWithState
    if (streams === undefined || streams.size === 0 || !this.#hasChanged()) return

    const problem = `the state of ${address} changed outside a turn while a stream was using it, so the change was undone`
    const error = new TsunagiError(
      'ERR_ACTOR_STATE',
      `${problem}. Use runExclusive() in generators, timers and listeners`,
    )
    host.problems.failed(address, 'a stream', error)
    for (const stream of streams) stream.fail(error)
    this.hasFailedAsyncTurn = true
    this.rollBack()
  }

  /**
   * Called between turns, where no turn can be failed for a mistake. Reports a change of the state, which it looks for
   * only in a sample of the calls, unless `isThorough` is set. See also {@link ActorState.hasFailedAsyncTurn}.
   */
  checkBetweenTurns(now: number, isThorough: boolean): void {
    this.#hadPendingChange = false
    this.wasUsed = false
    this.#beforeLateCode = undefined
    this.#hasLateChange = false
    const { address, hasBackgroundWork, host, type } = this.#activation
    if (!hasBackgroundWork) this.#state.unpinOldCopies()
    const path = this.#state.findLostWrite()
    if (path !== undefined) host.problems.warnOnce(address, lostWriteError('this.state', path).message, 'lost write')
    this.#checkStreams()
    const mustCheck = this.hasFailedAsyncTurn || isThorough || type.takeSample(now, this.#snapshot.bytes.length)
    if (!mustCheck || !this.#hasChanged()) return

    if (this.hasFailedAsyncTurn) this.rollBack()
    else this.#hadPendingChange = true
    host.problems.warnOnce(address, this.hasFailedAsyncTurn ? MISTAKES.changeAfterFailure : MISTAKES.changeOutsideTurn)
  }

  /**
   * Encodes the state after a successful turn. Returns undefined if the state is unchanged.
   *
   * @throws EncodeError; TsunagiError `ERR_LIMIT`, `ERR_ACTOR_STATE`, `ERR_UNSUPPORTED`
   */
  encode(turnName: string, isReadOnly: boolean): EncodedTerm | undefined {
    const { address } = this.#activation
    this.#checkLateCode()
    if (this.#hasLateChange) {
      const message = `code that a failed method had started changed the state or a connection of ${address} while ${turnName}() was running`
      this.#fail(turnName, new TsunagiError('ERR_ACTOR_STATE', `${message}. Use Promise.allSettled() in that method`))
    }

    const graph = this.#state.scan()
    const snapshot = this.#mustStore || this.#state.mayDiffer(graph) ? this.#takeSnapshot(graph) : this.#snapshot
    const path = this.#state.findLostWrite()
    if (path !== undefined) this.#fail(turnName, lostWriteError('this.state', path))

    this.#next = { graph, snapshot }
    if (snapshot === this.#snapshot) return undefined
    if (isReadOnly && !this.#hadPendingChange) {
      const message = `${turnName}() changed the state of ${address}. Change a copy, or remove the method from readOnly`
      this.#fail(turnName, new TsunagiError('ERR_UNSUPPORTED', message))
    }

    // A state that is over a lowered limit may still shrink.
    const { length } = snapshot.bytes
    const { actorStateBytes } = this.#activation.host.environment.limits
    if (length <= actorStateBytes || length < this.#snapshot.bytes.length) return snapshot
    const message = `the state of ${address} would have ${length} bytes, and the limit is ${actorStateBytes}`
    const advice = 'Keep large data in the storage of a StorageActor'
    return this.#fail(turnName, new TsunagiError('ERR_LIMIT', `${message} (limits.actorStateBytes). ${advice}`))
  }

  /**
   * Adopts what {@link ActorState.encode} has found, if the turn has called it.
   *
   * @param startsWork the turn has started background work, which may refer to the objects that it has assigned
   */
  keep(startsWork: boolean): void {
    if (this.#next === undefined) return
    if (startsWork) this.#state.pinOldCopies()
    this.#state.save(this.#next.graph)
    this.#snapshot = this.#next.snapshot
    this.#next = undefined
    this.#mustStore = false
  }

  /** See {@link EncodedTerm.detach}. */
  detach(): void {
    this.#snapshot.detach()
  }

  /** Undoes a failed turn's changes in place, because the actor may refer to the state's objects. */
  rollBack(): void {
    this.#next = undefined
    const hadChanged = this.#state.rollBack(() => this.#decode(this.#snapshot))
    this.#activation.context.lifetime?.releaseStreams(hadChanged)
    // No method may see a value that its type could not restore. The next start reports the error.
    if (hadChanged && findTypeFailure(this.#state.value) !== undefined) this.#activation.stop()
  }

  /** Whether the state has a change that no successful turn has kept yet. */
  #hasChanged(): boolean {
    try {
      const graph = this.#state.scan()
      return this.#state.mayDiffer(graph) && this.#takeSnapshot(graph) !== this.#snapshot
    } catch {
      return true
    }
  }

  /** The method has returned normally and may have told others of its change, so the operator must know too. */
  #fail(turnName: string, error: TsunagiError): never {
    this.#activation.host.problems.failed(this.#activation.address, turnName, error)
    throw error
  }
}
