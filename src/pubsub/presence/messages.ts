import { TsunagiError } from '../../base/errors.ts'
import {
  atom,
  DecodeError,
  isTuple,
  Pid,
  type Reference,
  type Term,
  type Tuple,
  tuple,
} from '../../erlang/term/index.ts'
import { type Delta, type Mergeable, noContext } from './delta.ts'
import {
  addToValues,
  type Clouds,
  type Context,
  Entry,
  type MutableClouds,
  type MutableValues,
  type PresenceValues,
} from './entry.ts'
import { type ReplicaKey, readReplica, replicaTerm } from './replicas.ts'

const PUB = atom('pub')
const HEARTBEAT = atom('heartbeat')
const TRANSFER_REQ = atom('transfer_req')
const TRANSFER_ACK = atom('transfer_ack')
const GRACEFUL_PERMDOWN = atom('graceful_permdown')
const EMPTY = atom('empty')
const DELTA = atom('delta')
const NORMAL = atom('normal')
const UNSET = atom('unset')
const UP = atom('up')

const STRUCT = atom('__struct__')
const STATE = atom('Elixir.Phoenix.Tracker.State')

/** A message between trackers. */
export type TrackerMessage = { readonly replica: ReplicaKey } & (
  | { readonly kind: 'heartbeat'; readonly delta: Delta | undefined; readonly context: Context }
  | { readonly kind: 'transfer-request'; readonly ref: Term; readonly context: Context }
  | { readonly kind: 'transfer'; readonly delta: Delta }
  | { readonly kind: 'transfer-all'; readonly state: Mergeable }
  | { readonly kind: 'permdown' }
)

export function heartbeat(replica: ReplicaKey, delta: Delta | undefined, context: Context): Term {
  const changes = delta === undefined ? EMPTY : deltaTerm(replica, delta)
  return tuple(PUB, HEARTBEAT, replicaTerm(replica), changes, clockTerm(replica, context))
}

export function transferRequest(ref: Reference, replica: ReplicaKey, context: Context): Term {
  return tuple(PUB, TRANSFER_REQ, ref, replicaTerm(replica), clockTerm(replica, context))
}

export function transferDelta(ref: Term, replica: ReplicaKey, delta: Delta): Term {
  return tuple(PUB, TRANSFER_ACK, ref, replicaTerm(replica), deltaTerm(replica, delta))
}

export function transferAll(ref: Term, replica: ReplicaKey, state: Mergeable): Term {
  return tuple(PUB, TRANSFER_ACK, ref, replicaTerm(replica), stateTerm(replica, state))
}

export function gracefulPermdown(replica: ReplicaKey): Term {
  return tuple(PUB, GRACEFUL_PERMDOWN, replicaTerm(replica))
}

/**
 * Reads a message that was decoded with `maps: 'map'` and `floats: 'exact'`. Returns undefined if any part is
 * malformed, or if it contains more than `maxItems` entries, tags and clocks.
 *
 *     {pub, heartbeat, {Name, Vsn}, empty | Delta, {Replica, Context}}
 *     {pub, transfer_req, Ref, {Name, Vsn}, {Replica, Context}}
 *     {pub, transfer_ack, Ref, {Name, Vsn}, Delta | {State, Values}}
 *     {pub, graceful_permdown, {Name, Vsn}}
 *
 * They are broadcast on `phx_presence:<name>_shard<N>`, where `N` is `erlang:phash2(Topic, PoolSize)`.
 *
 * Source: `Phoenix.Tracker.Shard`, identical in phoenix_pubsub 2.0 to 2.2.
 */
export function readMessage(message: Term, maxItems: number): TrackerMessage | undefined {
  try {
    return new MessageReader(maxItems).message(message)
  } catch (error) {
    // Besides a malformed part, this can be a key that is nested too deeply.
    if (error instanceof TsunagiError) return undefined
    throw error
  }
}

function clockTerm(replica: ReplicaKey, context: Context): Term {
  return tuple(replicaTerm(replica), contextTerm(context))
}

function contextTerm(context: Context): Map<Term, Term> {
  return new Map(Array.from(context, ([replica, clock]) => [replicaTerm(replica), clock]))
}

/** `%Phoenix.Tracker.State{mode: :delta}`, which contains its values. */
function deltaTerm(replica: ReplicaKey, delta: Delta): Term {
  return struct({
    replica: replicaTerm(replica),
    context: new Map(),
    clouds: cloudsTerm(delta),
    values: valuesTerm(delta),
    mode: DELTA,
    replicas: new Map(),
    range: tuple(contextTerm(delta.start), contextTerm(delta.end)),
  })
}

/** `{%Phoenix.Tracker.State{mode: :normal}, Values}`. */
function stateTerm(replica: ReplicaKey, state: Mergeable): Term {
  const term = struct({
    replica: replicaTerm(replica),
    context: contextTerm(state.context),
    clouds: cloudsTerm(state),
    values: null,
    mode: NORMAL,
    replicas: new Map([[replicaTerm(replica), UP]]),
    range: tuple(new Map(), new Map()),
  })
  return tuple(term, valuesTerm(state))
}

/** Builds the struct as a Map, so that its keys are encoded as atoms regardless of the pub/sub's options. */
function struct(fields: Readonly<Record<string, Term>>): Term {
  const term = new Map<Term, Term>([
    [STRUCT, STATE],
    [atom('pids'), null],
    [atom('delta'), UNSET],
  ])
  for (const [name, value] of Object.entries(fields)) term.set(atom(name), value)
  return term
}

function cloudsTerm({ clouds }: Mergeable): Term {
  const term = new Map<Term, Term>()
  for (const [replica, cloud] of clouds) {
    const name = replicaTerm(replica)
    const tags = Array.from(cloud, (clock) => tuple(name, clock))
    term.set(name, makeMapSet(tags))
  }

  return term
}

function valuesTerm({ values }: Mergeable): Term {
  const term = new Map<Term, Term>()
  for (const [replica, own] of values) {
    const name = replicaTerm(replica)
    for (const { clock, pid, topic, key, meta } of own.values()) {
      term.set(tuple(name, clock), tuple(pid, topic, key, meta))
    }
  }
  return term
}

const MODE = atom('mode')
const CONTEXT = atom('context')
const CLOUDS = atom('clouds')
const VALUES = atom('values')
const RANGE = atom('range')

/**
 * Reads the parts of one message, with a common limit on their size. The methods throw if any part is malformed: merging
 * only the rest could remove valid entries.
 */
class MessageReader {
  #remainingItems: number

  /** @param maxItems maximum number of entries, tags and clocks */
  constructor(maxItems: number) {
    this.#remainingItems = maxItems
  }

  message(message: Term): TrackerMessage {
    check(isTuple(message) && message[0] === PUB)
    if (message[1] === GRACEFUL_PERMDOWN) return { kind: 'permdown', replica: toReplica(elements(message, 3)[2]) }
    if (message[1] === HEARTBEAT) {
      const [, , sender, changes, clock] = elements(message, 5)
      const context = this.#context(elements(clock, 2)[1])
      const delta = changes === EMPTY ? undefined : this.#delta(changes)
      return { kind: 'heartbeat', replica: toReplica(sender), delta, context }
    }

    const [, type, ref, sender, content] = elements(message, 5)
    const replica = toReplica(sender)
    if (type === TRANSFER_REQ) {
      return { kind: 'transfer-request', replica, ref, context: this.#context(elements(content, 2)[1]) }
    }
    check(type === TRANSFER_ACK)
    if (isTuple(content)) return { kind: 'transfer-all', replica, state: this.#state(content) }
    return { kind: 'transfer', replica, delta: this.#delta(content) }
  }

  /** `%Phoenix.Tracker.State{mode: :delta}` */
  #delta(term: Term): Delta {
    check(isState(term, DELTA))
    const [start, end] = elements(term.get(RANGE), 2)
    const [clouds, values] = [this.#clouds(term.get(CLOUDS)), this.#values(term.get(VALUES))]
    return { context: noContext, clouds, values, start: this.#context(start), end: this.#context(end) }
  }

  /** `{%Phoenix.Tracker.State{mode: :normal}, Values}` */
  #state(term: Term): Mergeable {
    const [state, values] = elements(term, 2)
    check(isState(state, NORMAL))
    const context = this.#context(state.get(CONTEXT))
    return { context, clouds: this.#clouds(state.get(CLOUDS)), values: this.#values(values) }
  }

  /** `%{{Name, Vsn} => Clock}` */
  #context(term: Term): Context {
    return new Map(Array.from(this.#map(term), ([replica, clock]) => [toReplica(replica), toClock(clock)]))
  }

  /** `%{Replica => MapSet.new([{Replica, Clock}])}` */
  #clouds(term: Term): Clouds {
    const clouds: MutableClouds = new Map()
    for (const [key, set] of this.#map(term)) {
      const replica = toReplica(key)
      const cloud = new Set<number>()
      for (const element of readMapSet(set)) {
        const tag = toTag(element)
        check(--this.#remainingItems >= 0 && tag.replica === replica)
        cloud.add(tag.clock)
      }
      clouds.set(replica, cloud)
    }

    return clouds
  }

  /** `%{{Replica, Clock} => {Pid, Topic, Key, Meta}}` */
  #values(term: Term): PresenceValues {
    const values: MutableValues = new Map()
    for (const [tag, value] of this.#map(term)) {
      const { replica, clock } = toTag(tag)
      const [pid, topic, key, meta] = elements(value, 4)
      check(pid instanceof Pid && meta instanceof Map)
      addToValues(values, new Entry(replica, clock, { pid, topic, key, meta }))
    }

    return values
  }

  #map(term: Term): ReadonlyMap<Term, Term> {
    check(term instanceof Map && term.size <= this.#remainingItems)
    this.#remainingItems -= term.size
    return term
  }
}

function check(isValid: boolean): asserts isValid {
  if (!isValid) throw new DecodeError('the message of a tracker is malformed')
}

function elements(term: Term, size: number): Tuple {
  check(isTuple(term) && term.length === size)
  return term
}

function isState(term: Term, mode: Term): term is ReadonlyMap<Term, Term> {
  return term instanceof Map && term.get(STRUCT) === STATE && term.get(MODE) === mode
}

function toReplica(term: Term): ReplicaKey {
  const replica = readReplica(term)
  check(replica !== undefined)
  return replica
}

function toClock(term: Term): number {
  check(typeof term === 'number' && Number.isSafeInteger(term) && term >= 0 && !Object.is(term, -0))
  return term
}

function toTag(term: Term): { readonly replica: ReplicaKey; readonly clock: number } {
  const [replica, clock] = elements(term, 2)
  check(clock !== 0)
  return { replica: toReplica(replica), clock: toClock(clock) }
}

const MAP_SET = atom('Elixir.MapSet')
const MAP = atom('map')

// The keys of a `MapSet`'s `map` field are its elements. Elixir up to 1.14 also writes `version: 2`. Every version reads
// both layouts, and Phoenix.Tracker never compares sets with `==`, so this node always writes the newer one.

function readMapSet(term: Term): Iterable<Term> {
  check(term instanceof Map && term.get(STRUCT) === MAP_SET)
  const map: unknown = term.get(MAP)
  check(map instanceof Map)
  return map.keys()
}

export function makeMapSet(elements: readonly Term[]): Term {
  return new Map<Term, Term>([
    [STRUCT, MAP_SET],
    [MAP, new Map(elements.map((element) => [element, []]))],
  ])
}
