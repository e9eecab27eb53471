import { TsunagiError } from '../../base/errors.ts'
import { atom, isTuple, Pid, type Reference, type Term, tuple } from '../../erlang/term/index.ts'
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

/** The sender of a message, and the `MapSet` layout that it used, if the message has any sets. */
interface FromReplica {
  readonly replica: ReplicaKey
  readonly shape?: MapSetShape | undefined
}

/** A message between trackers. */
export type TrackerMessage = FromReplica &
  (
    | { readonly kind: 'heartbeat'; readonly delta: Delta | undefined; readonly context: Context }
    | { readonly kind: 'transfer-request'; readonly ref: Term; readonly context: Context }
    | { readonly kind: 'transfer'; readonly delta: Delta }
    | { readonly kind: 'transfer-all'; readonly state: Mergeable }
    | { readonly kind: 'permdown' }
  )

export function heartbeat(replica: ReplicaKey, delta: Delta | undefined, context: Context, shape: MapSetShape): Term {
  const changes = delta === undefined ? EMPTY : deltaTerm(replica, delta, shape)
  return tuple(PUB, HEARTBEAT, replicaTerm(replica), changes, clockTerm(replica, context))
}

export function transferRequest(ref: Reference, replica: ReplicaKey, context: Context): Term {
  return tuple(PUB, TRANSFER_REQ, ref, replicaTerm(replica), clockTerm(replica, context))
}

export function transferDelta(ref: Term, replica: ReplicaKey, delta: Delta, shape: MapSetShape): Term {
  return tuple(PUB, TRANSFER_ACK, ref, replicaTerm(replica), deltaTerm(replica, delta, shape))
}

export function transferAll(ref: Term, replica: ReplicaKey, state: Mergeable, shape: MapSetShape): Term {
  return tuple(PUB, TRANSFER_ACK, ref, replicaTerm(replica), stateTerm(replica, state, shape))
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
  if (!isTuple(message) || message[0] !== PUB) return undefined
  const reader = new StateReader(maxItems)
  const replica = readReplica(message[message[1] === TRANSFER_REQ || message[1] === TRANSFER_ACK ? 3 : 2])
  if (replica === undefined) return undefined

  switch (message[1]) {
    case HEARTBEAT: {
      if (message.length !== 5) return undefined
      const context = readClock(reader, message[4])
      const delta = message[3] === EMPTY ? undefined : reader.delta(message[3])
      if (context === undefined || (delta === undefined && message[3] !== EMPTY)) return undefined
      return { kind: 'heartbeat', replica, delta, context, shape: reader.shape }
    }
    case TRANSFER_REQ: {
      const context = message.length === 5 ? readClock(reader, message[4]) : undefined
      return context === undefined ? undefined : { kind: 'transfer-request', replica, ref: message[2], context }
    }
    case TRANSFER_ACK: {
      if (message.length !== 5) return undefined
      const what = message[4]
      if (!isTuple(what)) {
        const delta = reader.delta(what)
        return delta === undefined ? undefined : { kind: 'transfer', replica, delta, shape: reader.shape }
      }
      const state = what.length === 2 ? reader.state(what[0], what[1]) : undefined
      return state === undefined ? undefined : { kind: 'transfer-all', replica, state, shape: reader.shape }
    }
    case GRACEFUL_PERMDOWN:
      return message.length === 3 ? { kind: 'permdown', replica } : undefined
    default:
      return undefined
  }
}

function readClock(reader: StateReader, term: Term): Context | undefined {
  return isTuple(term) && term.length === 2 ? reader.context(term[1]) : undefined
}

function clockTerm(replica: ReplicaKey, context: Context): Term {
  return tuple(replicaTerm(replica), contextTerm(context))
}

function contextTerm(context: Context): Map<Term, Term> {
  return new Map(Array.from(context, ([replica, clock]) => [replicaTerm(replica), clock]))
}

/** `%Phoenix.Tracker.State{mode: :delta}`, which contains its values. */
function deltaTerm(replica: ReplicaKey, delta: Delta, shape: MapSetShape): Term {
  return struct({
    replica: replicaTerm(replica),
    context: new Map(),
    clouds: cloudsTerm(delta, shape),
    values: valuesTerm(delta),
    mode: DELTA,
    replicas: new Map(),
    range: tuple(contextTerm(delta.start), contextTerm(delta.end)),
  })
}

/** `{%Phoenix.Tracker.State{mode: :normal}, Values}`. */
function stateTerm(replica: ReplicaKey, state: Mergeable, shape: MapSetShape): Term {
  const term = struct({
    replica: replicaTerm(replica),
    context: contextTerm(state.context),
    clouds: cloudsTerm(state, shape),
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

function cloudsTerm({ clouds }: Mergeable, shape: MapSetShape): Term {
  const term = new Map<Term, Term>()
  for (const [replica, cloud] of clouds) {
    const name = replicaTerm(replica)
    term.set(
      name,
      makeMapSet(
        Array.from(cloud, (clock) => tuple(name, clock)),
        shape,
      ),
    )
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
 * Reads the parts of one message, with a common limit on their size. The methods return undefined if any part is
 * malformed: merging only the rest could remove valid entries.
 */
export class StateReader {
  /** The `MapSet` layout of the sets that were read. */
  shape: MapSetShape | undefined
  #remainingItems: number

  /** @param maxItems maximum number of entries, tags and clocks */
  constructor(maxItems: number) {
    this.#remainingItems = maxItems
  }

  /** `%Phoenix.Tracker.State{mode: :delta}` */
  delta(term: Term): Delta | undefined {
    if (!isState(term, DELTA)) return undefined
    const range = term.get(RANGE)
    if (!isTuple(range) || range.length !== 2) return undefined
    const start = this.context(range[0])
    const end = this.context(range[1])
    const clouds = this.#clouds(term.get(CLOUDS))
    const values = this.#values(term.get(VALUES))
    if (start === undefined || end === undefined || clouds === undefined || values === undefined) return undefined
    return { context: noContext, clouds, values, start, end }
  }

  /** `{%Phoenix.Tracker.State{mode: :normal}, Values}` */
  state(term: Term, list: Term): Mergeable | undefined {
    if (!isState(term, NORMAL)) return undefined
    const context = this.context(term.get(CONTEXT))
    const clouds = this.#clouds(term.get(CLOUDS))
    const values = this.#values(list)
    if (context === undefined || clouds === undefined || values === undefined) return undefined
    return { context, clouds, values }
  }

  /** `%{{Name, Vsn} => Clock}` */
  context(term: Term): Context | undefined {
    if (!this.#isMap(term)) return undefined
    const context = new Map<ReplicaKey, number>()
    for (const [key, clock] of term) {
      const replica = readReplica(key)
      if (replica === undefined || !isClock(clock)) return undefined
      context.set(replica, clock)
    }
    return context
  }

  /** `%{Replica => MapSet.new([{Replica, Clock}])}` */
  #clouds(term: Term): Clouds | undefined {
    if (!this.#isMap(term)) return undefined
    const clouds: MutableClouds = new Map()
    for (const [key, set] of term) {
      const replica = readReplica(key)
      const read = readMapSet(set)
      if (replica === undefined || read === undefined) return undefined
      this.shape = read.shape
      const cloud = new Set<number>()
      for (const element of read.elements) {
        const tag = --this.#remainingItems < 0 ? undefined : readTag(element)
        if (tag === undefined || tag.replica !== replica) return undefined
        cloud.add(tag.clock)
      }
      clouds.set(replica, cloud)
    }

    return clouds
  }

  /** `%{{Replica, Clock} => {Pid, Topic, Key, Meta}}` */
  #values(term: Term): PresenceValues | undefined {
    if (!this.#isMap(term)) return undefined
    const values: MutableValues = new Map()
    for (const [key, value] of term) {
      const tag = readTag(key)
      if (tag === undefined || !isTuple(value) || value.length !== 4) return undefined
      const [pid, topic, name, meta] = value as unknown as [Term, Term, Term, Term]
      if (!(pid instanceof Pid) || !(meta instanceof Map)) return undefined
      const entry = makeEntry(tag, { pid, topic, key: name, meta })
      if (entry === undefined) return undefined
      addToValues(values, entry)
    }

    return values
  }

  #isMap(term: Term): term is ReadonlyMap<Term, Term> {
    if (!(term instanceof Map)) return false
    this.#remainingItems -= term.size
    return this.#remainingItems >= 0
  }
}

function isState(term: Term, mode: Term): term is ReadonlyMap<Term, Term> {
  return term instanceof Map && term.get(STRUCT) === STATE && term.get(MODE) === mode
}

function isClock(term: Term): term is number {
  return typeof term === 'number' && Number.isSafeInteger(term) && term >= 0 && !Object.is(term, -0)
}

function readTag(term: Term): { readonly replica: ReplicaKey; readonly clock: number } | undefined {
  if (!isTuple(term) || term.length !== 2) return undefined
  const replica = readReplica(term[0])
  const clock = term[1]
  return replica === undefined || !isClock(clock) || clock === 0 ? undefined : { replica, clock }
}

/** Returns undefined for a key that is nested too deeply. */
function makeEntry(
  { replica, clock }: { readonly replica: ReplicaKey; readonly clock: number },
  tracked: ConstructorParameters<typeof Entry>[2],
): Entry | undefined {
  try {
    return new Entry(replica, clock, tracked)
  } catch (error) {
    if (error instanceof TsunagiError) return undefined
    throw error
  }
}

const MAP_SET = atom('Elixir.MapSet')
const MAP = atom('map')
const VERSION = atom('version')

/**
 * The layout of a `MapSet`, which depends on the Elixir version. Every layout has a `map` field, whose keys are the
 * elements. Elixir up to at least 1.14 also writes `version: 2`; 1.18 and later do not.
 */
export type MapSetShape = 'versioned' | 'plain'

/** Reads a `MapSet` of any Elixir version. Returns undefined for other terms. */
export function readMapSet(term: Term): { readonly elements: Iterable<Term>; readonly shape: MapSetShape } | undefined {
  if (!(term instanceof Map) || term.get(STRUCT) !== MAP_SET) return undefined
  const map: unknown = term.get(MAP)
  if (!(map instanceof Map)) return undefined
  return { elements: map.keys() as Iterable<Term>, shape: term.has(VERSION) ? 'versioned' : 'plain' }
}

export function makeMapSet(elements: Iterable<Term>, shape: MapSetShape): Term {
  const map = new Map<Term, Term>()
  for (const element of elements) map.set(element, [])
  const set = new Map<Term, Term>([
    [STRUCT, MAP_SET],
    [MAP, map],
  ])
  return shape === 'versioned' ? set.set(VERSION, 2) : set
}
