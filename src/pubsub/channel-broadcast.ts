import { types } from 'node:util'
import { EncodeError } from '../erlang/term/errors.ts'
import { type Atom, atom, Float, isAtom, type Term } from '../erlang/term/index.ts'
import { isList, isMapLike } from '../erlang/term/term.ts'
import { isPlainObject } from '../erlang/term/type-guards.ts'

const STRUCT = '__struct__'
/** The maximum nesting depth of a payload. */
const MAX_DEPTH = 500
const BROADCAST: Atom = atom('Elixir.Phoenix.Socket.Broadcast')
/** The structs that Elixir's JSON libraries can always encode. `Decimal` has an encoder only where it is installed. */
const JSON_STRUCTS = new Set(['Date', 'Time', 'DateTime', 'NaiveDateTime'].map((name) => atom(`Elixir.${name}`)))

/** A message from a Phoenix channel or `Endpoint.broadcast`: `%Phoenix.Socket.Broadcast{}`. */
export interface Broadcast {
  readonly topic: string
  readonly event: string
  /** The payload. Maps with only string or atom keys become plain objects, regardless of the decode options. */
  readonly payload: Term
}

/**
 * Reads a `Phoenix.Socket.Broadcast`. Returns undefined for any other message.
 *
 * @example
 * for await (const message of pubsub.subscribe('room:1')) console.log(readBroadcast(message)?.payload)
 */
export function readBroadcast(message: Term): Broadcast | undefined {
  const [topic, event, payload] = readFields(message) ?? []
  return typeof topic === 'string' && typeof event === 'string'
    ? { topic, event, payload: toPlain(payload) }
    : undefined
}

/** Recursively converts maps with only string or atom keys to plain objects. */
function toPlain(value: Term): Term {
  if (isList(value)) return value.map(toPlain)
  if (value instanceof Map) {
    const entries = Array.from(value, ([key, item]) => [isAtom(key) ? key.name : key, toPlain(item)] as const)
    if (!entries.every(([key]) => typeof key === 'string')) return new Map(entries)
    return Object.fromEntries(entries as [string, Term][])
  }
  if (!isPlainObject(value)) return value
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, toPlain(item as Term)]))
}

/**
 * Creates a `Phoenix.Socket.Broadcast` with a payload that Phoenix can convert to JSON: keys become strings, as in
 * `JSON.stringify`. {@link PubSub.channelBroadcast} calls this for you.
 *
 * @throws EncodeError with the path to a value that JSON cannot represent, such as bytes.
 */
export function makeBroadcast({ topic, event, payload }: { topic: string; event: string; payload: unknown }): Term {
  const json = payloadTerm(payload, 'payload')
  if (!(json instanceof Map)) throw new EncodeError('the payload of a channel must be an object', 'payload')
  return broadcastTerm(topic, event, json)
}

/** `%Phoenix.Socket.Broadcast{}` */
export function broadcastTerm(topic: string, event: string, payload: Term): Term {
  return { [STRUCT]: BROADCAST, topic, event, payload }
}

/**
 * Checks that Phoenix.Channel.Server can convert the payload of a broadcast to JSON. Otherwise the dispatching process
 * on each Phoenix node would crash. Any other message is accepted, because that dispatcher forwards it unchanged.
 *
 * @throws EncodeError
 */
export function checkBroadcast(message: Term): void {
  const fields = readFields(message)
  if (fields === undefined) return
  const [topic, event, payload] = fields
  if (typeof topic !== 'string')
    throw new EncodeError('the topic of a Phoenix.Socket.Broadcast must be a string', 'topic')
  if (typeof event !== 'string')
    throw new EncodeError('the event of a Phoenix.Socket.Broadcast must be a string', 'event')
  if (!isMapLike(payload)) {
    throw new EncodeError('the payload of a channel must be an object', 'payload')
  }
  checkJson(payload, 'payload')
}

/** The fields of a `Phoenix.Socket.Broadcast`; undefined for other terms. */
function readFields(message: Term): readonly [topic: Term, event: Term, payload: Term] | undefined {
  if (typeof message !== 'object' || message === null) return undefined
  // With `atoms: 'strings'`, the keys and the module are strings.
  const field = (name: string): Term =>
    message instanceof Map ? (message.get(atom(name)) ?? message.get(name)) : Reflect.get(message, name)
  const module = field(STRUCT)
  if (module !== BROADCAST && module !== BROADCAST.name) return undefined
  return [field('topic'), field('event'), field('payload')]
}

/** Whether a value is one of the {@link JSON_STRUCTS}. */
function isJsonStruct(value: object): boolean {
  const field = (name: string): unknown => (value instanceof Map ? value.get(atom(name)) : Reflect.get(value, name))
  return JSON_STRUCTS.has(field(STRUCT) as Atom) && field('calendar') === atom('Elixir.Calendar.ISO')
}

/**
 * Checks that a BEAM node can convert this term to JSON, because the channel or presence that tried would crash.
 * Unlike `payloadTerm`, it does not convert anything.
 *
 * @param allowsDates whether a `Date` is sent as a `DateTime`
 * @throws EncodeError with the path to the value
 */
export function checkJson(value: Term, path: string, allowsDates = false, depth = 0): void {
  if (depth > MAX_DEPTH) throw tooDeepError()
  if (allowsDates && types.isDate(value)) return
  if (typeof value !== 'object' || value === null || isAtom(value) || value instanceof Float) return
  // A struct made from an object would lose its atom keys with `keys: 'strings'`.
  if (depth > 0 && value instanceof Map && isJsonStruct(value)) return

  if (isList(value)) {
    for (const [i, item] of value.entries()) checkJson(item, `${path}[${i}]`, allowsDates, depth + 1)
  } else if (isMapLike(value)) {
    const entries = value instanceof Map ? (value as ReadonlyMap<Term, Term>) : Object.entries(value)
    for (const [key, item] of entries) {
      const name = jsonKey(key, path)
      // Only the receiving node knows whether it can convert a struct to JSON.
      if (name === STRUCT)
        throw new EncodeError('Phoenix may have no JSON encoder for this struct: use a string or a plain object', path)
      checkJson(item, `${path}.${name}`, allowsDates, depth + 1)
    }
  } else throw notJsonError(path)
}

/** Returns a term that a BEAM node converts to the same JSON as `JSON.stringify` does here. */
function payloadTerm(value: unknown, path: string, depth = 0): Term {
  if (depth > MAX_DEPTH) throw tooDeepError()
  if (typeof value === 'number' && !Number.isFinite(value)) throw notJsonError(path)
  if (value === null || typeof value === 'boolean' || typeof value === 'number' || typeof value === 'bigint')
    return value
  if (typeof value === 'string' || isAtom(value) || value instanceof Float) return value

  if (typeof value === 'object' && !(value instanceof Uint8Array)) {
    if (Array.isArray(value))
      return Array.from(value, (item, i) => payloadTerm(item ?? null, `${path}[${i}]`, depth + 1))
    if (isJsonStruct(value)) {
      return value instanceof Map ? value : new Map(Object.entries(value).map(([key, field]) => [atom(key), field]))
    }
    if (value instanceof Map) return jsonMap(value, path, depth)
    const { toJSON } = value as { toJSON?: unknown }
    if (typeof toJSON === 'function') return payloadTerm(toJSON.call(value), path, depth + 1)
    if (isPlainObject(value)) return jsonMap(Object.entries(value), path, depth)
  }

  throw notJsonError(path)
}

function jsonMap(entries: Iterable<readonly [unknown, unknown]>, path: string, depth: number): Term {
  const map = new Map<string, Term>()
  for (const [key, value] of entries) {
    const name = jsonKey(key, path)
    if (value !== undefined) map.set(name, payloadTerm(value, `${path}.${name}`, depth + 1))
  }
  return map
}

function jsonKey(key: unknown, path: string): string {
  if (isAtom(key)) return key.name
  if (key === null) return 'nil'
  if (['string', 'number', 'boolean', 'undefined'].includes(typeof key)) return String(key)
  throw new EncodeError('Phoenix sends JSON, which only allows string keys', path)
}

function notJsonError(path: string): EncodeError {
  return new EncodeError('Phoenix sends JSON, which cannot represent this value', path)
}

function tooDeepError(): EncodeError {
  return new EncodeError('the payload is nested too deeply or contains itself', 'payload')
}
