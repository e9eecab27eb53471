import { hasCode, OptionError, TsunagiError } from '../../base/errors.ts'
import { decodeValue, restoreValue, VALUE_TERMS } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { findTypeFailure } from '../../erlang/term/opaque-value.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { snapshotState } from '../records/snapshot.ts'
import { findSharedObject, ReplacedObjects, SharedDefaults } from '../records/state-graph.ts'
import type { HostedActor, HostedClass } from '../runtime/hosted-class.ts'
import type { ReportingHost } from '../runtime/problems.ts'

const NO_STATE = snapshotState(undefined)

interface StateOwner {
  readonly address: string
  readonly id: string
  readonly type: HostedClass
  stop(): void
}

/** Loads, snapshots and rolls back the `state` of one instance, and reports changes that would not be stored. */
export class ActorState {
  /** The state after the last successful turn. */
  #snapshot: EncodedTerm
  readonly #host: ReportingHost
  readonly #activation: StateOwner
  readonly #actor: HostedActor
  #replaced: ReplacedObjects | undefined

  /** @throws EncodeError, DecodeError; any error from the class's migration */
  constructor(host: ReportingHost, activation: StateOwner, actor: HostedActor, stored: EncodedTerm | undefined) {
    this.#host = host
    this.#activation = activation
    this.#actor = actor
    SharedDefaults.of(activation.type.Class).addInitial(actor.state)
    this.#snapshot = stored === undefined ? this.#takeSnapshot(actor.state, NO_STATE) : this.#load(stored)
  }

  get #types(): TypeRegistry | undefined {
    return this.#host.environment.types
  }

  #takeSnapshot(state: unknown, previous: EncodedTerm): EncodedTerm {
    try {
      return snapshotState(state, previous, this.#types)
    } catch (error) {
      if (!hasCode(error, 'ERR_ENCODE')) throw error
      const { message, path = '' } = error as Partial<EncodeError>
      const explained = new EncodeError(`the state of ${this.#activation.address} cannot be stored: ${message}`)
      throw Object.assign(explained, { path })
    }
  }

  #load(stored: EncodedTerm): EncodedTerm {
    const { id, type } = this.#activation
    const initial = this.#actor.state
    const decoded = restoreValue(stored.bytes, this.#types)
    const migrated = type.migrate?.(decoded, id) ?? decoded
    if (isPlainObject(decoded) && isPlainObject(initial) && !isPlainObject(migrated)) {
      throw new OptionError(`migrate.${type.name}`, migrated, 'a synchronous function that returns the new state')
    }
    const state = isPlainObject(migrated) && isPlainObject(initial) ? { ...initial, ...migrated } : migrated

    this.#actor.state = state
    this.#replaced = new ReplacedObjects(this.#types)
    this.#replaced.addInitial(initial, state)

    // A migration counts as a change of the first turn, so that its result is committed. Added defaults do not.
    const isMigrated = type.migrate !== undefined && this.#takeSnapshot(migrated, stored) !== stored
    return isMigrated ? stored : this.#takeSnapshot(state, stored)
  }

  /** Called between turns. Returns whether this was a thorough check, which also encodes the state. */
  checkBetweenTurns(now: number, isLast: boolean): boolean {
    const { problems } = this.#host
    const path = this.#replaced?.findWrite(this.#actor.state)
    if (path !== undefined) problems.warnOnce(this.#activation, 'replaced', describeLostWrite(path))
    if (!isLast && !this.#activation.type.takeSample(now, this.#snapshot.bytes.length)) return false
    if (this.#isUnchanged()) return true

    const message = 'its state changed outside a turn or in a readOnly method, so the change can be lost'
    problems.warnOnce(this.#activation, 'outside', `${message}. Use runExclusive() in timers, listeners and streams`)
    return true
  }

  /**
   * Encodes the state after a successful turn. Returns undefined if the state is unchanged.
   *
   * @throws EncodeError; TsunagiError `ERR_LIMIT`, `ERR_ACTOR_STATE`
   */
  encode(turnName: string, isThorough: boolean): EncodedTerm | undefined {
    const { state } = this.#actor
    const { address } = this.#activation
    const encoded = this.#takeSnapshot(state, this.#snapshot)
    const path = this.#replaced?.findWrite(state)
    if (path !== undefined) this.#fail(turnName, new TsunagiError('ERR_ACTOR_STATE', describeLostWrite(path)))

    if (isThorough) this.#warnOfSharedObjects(state)
    if (encoded === this.#snapshot) return undefined

    // A state that is over a lowered limit may still shrink.
    const { length } = encoded.bytes
    const { actorStateBytes } = this.#host.environment.limits
    if (length <= actorStateBytes || length < this.#snapshot.bytes.length) return encoded
    const message = `the state of ${address} would have ${length} bytes, and the limit is ${actorStateBytes}`
    const advice = 'Keep large data in the storage of a StorageActor'
    return this.#fail(turnName, new TsunagiError('ERR_LIMIT', `${message} (limits.actorStateBytes). ${advice}`))
  }

  #warnOfSharedObjects(state: unknown): void {
    const { problems } = this.#host
    const paths = findSharedObject(state)
    if (paths !== undefined) {
      const message = `${paths.join(' and ')} are the same object, but will be separate copies after a restart`
      problems.warnOnce(this.#activation, 'shared', `${message}. Store an id or a copy in one of them`)
    }

    const path = SharedDefaults.of(this.#activation.type.Class).findWrite(this.#activation.address, state)
    if (path !== undefined) {
      const message = `${path} has changed, but several actors of this class share that object, so they store each other's data`
      const advice = 'Give each actor new objects from a function, as in state = createDefaults()'
      problems.warnOnce(this.#activation, 'shared defaults', `${message}. ${advice}`)
    }
  }

  /** Adopts the result of {@link ActorState.encode}. */
  keep(snapshot: EncodedTerm): void {
    this.#snapshot = snapshot
  }

  /** See {@link EncodedTerm.detach}. */
  detach(): void {
    this.#snapshot.detach()
  }

  /** Replaces the objects that a failed turn has changed. The others are kept, because the actor may refer to them. */
  rollBack(): void {
    // Nothing is lost if a failed turn has written to a replaced object.
    this.#replaced?.findWrite(this.#actor.state)
    if (this.#isUnchanged()) return

    this.#replaced ??= new ReplacedObjects(this.#types)
    const restored = decodeValue(this.#snapshot.bytes, VALUE_TERMS, this.#types)
    this.#actor.state = this.#replaced.restore(this.#actor.state, restored)
    // No method may see a value that its type could not restore. The next start reports the error.
    if (findTypeFailure(this.#actor.state) !== undefined) this.#activation.stop()
  }

  #isUnchanged(): boolean {
    try {
      return snapshotState(this.#actor.state, this.#snapshot, this.#types) === this.#snapshot
    } catch {
      return false
    }
  }

  /** The method has returned normally and may have told others of its change, so the operator must know too. */
  #fail(turnName: string, error: TsunagiError): never {
    this.#host.problems.failed(this.#activation.address, turnName, error)
    throw error
  }
}

function describeLostWrite(path: string): string {
  const message = `a write went to an old copy of ${path}, which a restart or a rollback has replaced`
  return `${message}. Read this.state on each use, and do not keep its parts in fields or share them between actors`
}
