import { types } from 'node:util'
import { OptionError } from '../../base/errors.ts'
import { boolean, checkGracePeriod, duration, fn, listOf, string } from '../../base/options.ts'
import { TimeSlice } from '../../base/time-slice.ts'
import { keepContext } from '../../calls/context/current-call.ts'
import type { ErrorDetails } from '../../calls/protocol/errors.ts'
import { MethodTable, type ProviderOptions } from '../../calls/provider/methods.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { Actor } from '../api/actor.ts'
import { ConnectedActor } from '../api/connected-actor.ts'
import { CONNECTION_METHODS } from '../protocol/connection-wire.ts'
import {
  checkClassName,
  DELETE_METHOD,
  decodeHeader,
  STOP_METHOD,
  splitAddress,
  WAKE_METHOD,
} from '../protocol/wire.ts'
import { snapshotState } from '../records/snapshot.ts'
import { keepTurn } from './turn.ts'

/** Looking for changes between turns doubles the cost of a turn, so a class checks its first turns and then a sample. */
const SAMPLE_BURST_MS = 100_000
const MIN_SAMPLE_INTERVAL_MS = 1000
const SAMPLED_BYTES_PER_MS = 100
/** Calls to a method that is at least this slow time out before they can fill a mailbox. */
const SLOW_MS = 5
/** The weight of the latest turn in a method's average duration. */
const AVERAGE_GAIN = 1 / 8
const BUILT_IN_METHODS = [WAKE_METHOD, STOP_METHOD, DELETE_METHOD]
const HOOKS = ['onStart', 'onAlarm', 'onStop', 'onConnect', 'onMessage', 'onReattach', 'onClose']

/** An actor as its host sees it, including the hooks, which are `protected`. */
export type HostedActor = Pick<Actor, 'state'> & Record<'onStart' | 'onAlarm' | 'onStop', (attempt?: number) => unknown>

/** The settings of one class. */
export interface ClassSettings extends ProviderOptions {
  readonly queue?: number | undefined
  readonly idleTimeout: number
  readonly errors: ErrorDetails
  readonly schemas?: unknown
  readonly migrate?: unknown
  readonly turnTimeout?: number | undefined
  readonly gracePeriod?: number | undefined
  readonly rebalance?: boolean | undefined
}

/** An actor class on a host. */
export class HostedClass {
  readonly name: string
  readonly Class: new () => Actor
  readonly methods: MethodTable
  readonly readOnly: ReadonlySet<string>
  readonly idleTimeout: number
  readonly errors: ErrorDetails
  readonly queue: number
  readonly turnTimeout: number
  readonly gracePeriod: number
  readonly migrate: ((stored: unknown, id: string) => unknown) | undefined
  readonly hasStopHook: boolean
  readonly takesConnections: boolean
  readonly rebalance: boolean
  readonly initialStates: InitialStates = new InitialStates()
  /** Whether turns can outlast their first `await`. It also becomes true when an ordinary function returns a promise. */
  isAsync: boolean
  /** The number of actors that this host has claimed. */
  actors = 0
  /** The number of turns that have run. */
  turns = 0
  /** By method: a moving average of its duration. */
  readonly #averages = new Map<string, { ms: number }>()
  readonly #slice: TimeSlice | undefined
  #nextSampleAt = Number.NEGATIVE_INFINITY

  /** @throws OptionError */
  constructor(name: string, Class: unknown, settings: ClassSettings) {
    const { adaptArgs, context, intercept, migrate, queue, schemas } = settings
    this.name = checkClassName(name)
    if (typeof Class !== 'function' || !(Class.prototype instanceof Actor)) {
      throw new OptionError(`classes.${name}`, Class, 'a class that extends Actor')
    }

    const prototype = Class.prototype as unknown as Record<string, unknown>
    this.Class = Class as new () => Actor
    this.takesConnections = Class.prototype instanceof ConnectedActor
    this.rebalance = boolean(settings.rebalance ?? true, 'rebalance')
    const base = (this.takesConnections ? ConnectedActor : Actor).prototype
    this.methods = new MethodTable(name, prototype, {
      base,
      schemas,
      schemasOption: `schemas.${name}`,
      intercept,
      context,
      adaptArgs,
      bindNext: (next) => keepTurn(keepContext(next)),
      actorIdOf: (target) => splitAddress(decodeHeader(target)?.address ?? '')[1],
    })
    this.#slice = queue === undefined ? undefined : new TimeSlice()
    this.queue = queue ?? Number.POSITIVE_INFINITY
    this.readOnly = new Set(listOf(string)((Class as typeof Actor).readOnly, `${name}.readOnly`))
    this.idleTimeout = settings.idleTimeout
    this.errors = settings.errors
    this.turnTimeout = duration(settings.turnTimeout ?? Number.POSITIVE_INFINITY, 'turnTimeout')
    this.gracePeriod = checkGracePeriod(settings.gracePeriod ?? 0, 'gracePeriod')
    this.migrate = migrate === undefined ? undefined : fn(migrate, `migrate.${name}`)
    this.hasStopHook = prototype.onStop !== (Actor.prototype as unknown as HostedActor).onStop

    const functions = [...this.methods.names, ...HOOKS]
      .filter((name) => this.methods.has(name) || name in base)
      .map((method) => prototype[method])
    const isAsyncMethod = (method: unknown): boolean =>
      types.isAsyncFunction(method) && !types.isGeneratorFunction(method)
    this.isAsync = (schemas ?? intercept) !== undefined || context === true || functions.some(isAsyncMethod)

    for (const method of this.readOnly) {
      if (!this.methods.has(method)) throw new OptionError(`${name}.readOnly`, method, `only methods of ${name}`)
    }
  }

  accepts(method: string): boolean {
    return this.methods.has(method) || this.isConnectionEvent(method) || BUILT_IN_METHODS.includes(method)
  }

  isConnectionEvent(method: string): boolean {
    return this.takesConnections && CONNECTION_METHODS.has(method)
  }

  /**
   * Records a finished turn, and returns whether the actor must yield to the event loop. Otherwise the calls of a
   * synchronous method would wait in the sockets, where they can be neither counted nor rejected in time.
   */
  mustYieldAfter({ name, isBlocking }: { readonly name: string; readonly isBlocking: boolean }, ms: number): boolean {
    const average = this.#averages.get(name)
    if (average === undefined) this.#averages.set(name, { ms })
    else average.ms += AVERAGE_GAIN * (ms - average.ms)
    return (isBlocking && ms >= SLOW_MS) || this.#slice?.take() === false
  }

  isSlow(method: string): boolean {
    return (this.#averages.get(method)?.ms ?? 0) >= SLOW_MS
  }

  /** Whether a state of this size may be checked for mistakes now. */
  takeSample(now: number, bytes: number): boolean {
    if (now < this.#nextSampleAt) return false
    const interval = Math.max(MIN_SAMPLE_INTERVAL_MS, bytes / SAMPLED_BYTES_PER_MS)
    this.#nextSampleAt = Math.max(this.#nextSampleAt, now - SAMPLE_BURST_MS) + interval
    return true
  }
}

/** Two states that were created closer together can have the same timestamp, even in seconds. */
const MIN_PROOF_MS = 1000

/**
 * Learns whether a class always starts from the same state. One with a random id or a timestamp must be stored before a
 * caller sees it. Storing all of them would leave a permanent record for each id that was only read, and constructing a
 * second instance to compare would repeat the constructor's side effects.
 */
class InitialStates {
  #first: { readonly snapshot: EncodedTerm; readonly at: number } | undefined
  #hasVaried = false

  /** Whether the actor's next instance may start from another state. @throws EncodeError */
  mayVary(initial: unknown, id: string, now: number, types: TypeRegistry | undefined): boolean {
    if (this.#hasVaried) return true

    const fields = isPlainObject(initial) ? Object.values(initial).filter((value) => value !== id) : [initial]
    const snapshot = snapshotState(fields, this.#first?.snapshot, types)
    this.#first ??= { snapshot, at: now }
    this.#hasVaried = snapshot !== this.#first.snapshot
    return this.#hasVaried || (now - this.#first.at < MIN_PROOF_MS && !fields.every(isBlank))
  }
}

function isBlank(value: unknown): boolean {
  if (value instanceof Map || value instanceof Set) return value.size === 0
  return Array.isArray(value) || isPlainObject(value) ? Object.values(value).every(isBlank) : !value
}
