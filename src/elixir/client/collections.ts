// Lists, tuples, sets, and maps whose keys are data.
import { types } from 'node:util'
import { entries, isList, isMapLike, isTuple, type MapLike, type Term, Tuple } from '../../erlang/term/term.ts'
import { isMap, isPlainObject } from '../../erlang/term/type-guards.ts'
import { lacksDefaults, needsDefaults } from './defaults.ts'
import { findOrigin, remember, rememberMap, secretsOf, structName } from './origin.ts'
import { field, isBareMap, present, structModule, structTerm } from './terms.ts'
import { canDecode, type Decode, defineType, type Part, type Type, term } from './type.ts'

/** An array from JavaScript, as opposed to a raw tuple. */
export function isArray(value: unknown): value is readonly unknown[] {
  return Array.isArray(value) && !isTuple(value)
}

/** An object literal, as opposed to a received struct. */
export function isBareObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return isPlainObject(value) && structName(value) === undefined
}

/**
 * An object's properties, and the redacted fields that the program has assigned. Those that are `undefined` are left out,
 * unless their type has Erlang's `undefined`.
 */
export function definedEntries(value: object, typeOf?: (name: string) => Type | undefined): [string, unknown][] {
  const properties = Object.entries(value)
  for (const [name, secret] of secretsOf(value))
    if (secret.isAssigned && !properties.some(([it]) => it === name)) properties.push([name, secret.value])
  return properties.filter(([name, item]) => item !== undefined || typeOf?.(name)?.accepts(undefined))
}

/** `[item]`: an array. */
export function list(item: Type = term): Type {
  const type: Type = defineType<readonly unknown[], readonly Term[]>({
    expected: 'an array',
    accepts: isArray,
    fields: () => item.fields?.(),
    matches: (received) => isList(received) && (received.length === 0 || item.matches(received[0])),
    tolerates: (received) => isList(received) && (item.tolerates?.(received[0]) ?? false),
    parts: (received) => (isList(received) ? received.map((element): Part => ['[]', element, item]) : undefined),
    encode(value, encoding, original) {
      const before = isList(original) ? original.map(present) : []
      // An appended item probably has the type of the first one.
      const replaced = (i: number): Term => before[i < before.length ? i : 0]
      const isInPlace = (element: unknown, i: number): boolean =>
        (typeof element === 'object' && element !== null) || Object.is(element, encoding.decode(before[i]))
      const hasTypes = item !== term || before.length < 2
      const isUnchanged = hasTypes || (value.length === before.length && value.every(isInPlace))
      return Array.from(value, (element, i) =>
        hasTypes || (isUnchanged && typeof element !== 'object')
          ? encoding.encode(i, element, item, replaced(i))
          : encoding.encodeMoved(i, element, replaced(i), before),
      )
    },
    decode: (received, decode) =>
      remember(
        received.map((element) => decode(element, item)),
        received,
        type,
      ),
  })
  return type
}

/** A tuple: an array with one item for each type. Without arguments, a tuple of any size. */
export function tuple(...items: readonly Type[]): Type {
  const fits = (length: number): boolean => items.length === 0 || length === items.length
  const type: Type = defineType<readonly unknown[], Tuple>({
    expected: items.length === 0 ? 'an array' : `an array of ${items.length}`,
    accepts: (value) => isArray(value) && fits(value.length),
    matches: (received) =>
      isTuple(received) && fits(received.length) && items.every((item, i) => item.matches(received[i])),
    tolerates: (received) =>
      isTuple(received) && fits(received.length) && items.every((item, i) => canDecode(item, received[i])),
    parts: (received) =>
      isTuple(received) && fits(received.length)
        ? items.map((item, i): Part => [`[${i}]`, received[i], item])
        : undefined,
    encode(value, encoding, original) {
      const before = isTuple(original) ? Array.from(original, present) : []
      return Tuple.from(value, (element, i) => encoding.encode(i, element, items[i], before[i]))
    },
    decode: (received, decode) =>
      remember(
        Array.from(received, (element, i) => decode(element, items[i])),
        received,
        type,
      ),
  })
  return type
}

type Entry = readonly [key: Term, value: Term]

/**
 * Converts the keys of a map or the members of a set. Different terms, such as `:a` and `"a"`, can convert to the same
 * value. Then none of them is converted, so that no entry is lost.
 */
function decodeKeys(map: MapLike, type: Type, decode: Decode): Map<unknown, Entry> {
  const pairs = Array.from(entries(map), ([key, value]) => [present(key), present(value)] as const)
  const converted = new Map(pairs.map((pair) => [decode(pair[0], type), pair]))
  return converted.size === pairs.length ? converted : new Map(pairs.map((pair) => [pair[0], pair]))
}

/**
 * Returns a function that finds the received entry for a converted key. Converting a key again creates another object,
 * so such keys are found by their term.
 */
function receivedEntries(map: MapLike, type: Type, decode: Decode): (key: unknown) => Entry | undefined {
  const identity = (key: unknown): unknown => findOrigin(key)?.term ?? key
  const found = new Map(Array.from(decodeKeys(map, type, decode), ([key, entry]) => [identity(key), entry]))
  return (key) => found.get(identity(key))
}

/** `MapSet.t(item)`: a `Set`. */
export function set(item: Type = term): Type {
  const members = (received: Term): MapLike | undefined => {
    const map = field(received, 'map')
    return structModule(received) === 'Elixir.MapSet' && isMapLike(map) ? map : undefined
  }

  const type: Type = defineType<ReadonlySet<unknown>, Term>({
    expected: 'a Set',
    accepts: types.isSet,
    matches: (received) => members(received) !== undefined,
    parts(received) {
      const map = members(received)
      return map && Array.from(entries(map), ([member]): Part => ['[]', member, item])
    },
    encode(value, encoding, original) {
      const before = receivedEntries(members(original) ?? {}, item, encoding.decode)
      const received = Array.from(entries(members(original) ?? {}), ([member]) => present(member))
      // The members of a copy's set may only stand in for those that it arrived with.
      const isCopy = received.length > 0 && lacksDefaults(original as object)
      const terms = Array.from(value, (it, i) => {
        const [known] = before(it) ?? []
        if (item !== term || (known !== undefined && !isCopy)) return encoding.encode(i, it, item, known ?? received[0])
        return encoding.encodeMoved(i, it, known, received)
      })
      const map = new Map(terms.map((member) => [member, []]))

      // The other fields of a MapSet depend on the Elixir version.
      const struct = structTerm('Elixir.MapSet', { map })
      if (members(original) === undefined || lacksDefaults(original as object)) return needsDefaults(struct)
      return new Map([...entries(original as MapLike), ...struct])
    },
    decode: (received, decode) =>
      remember(new Set(decodeKeys(members(received) ?? {}, item, decode).keys()), received, type),
  })
  return type
}

function dictionary(key: Type, item: Type, form: 'Map' | 'object'): Type {
  const type: Type = defineType<object, MapLike>({
    expected: form === 'Map' ? 'a Map' : 'an object',
    accepts: (value) => isMap(value) || (form === 'object' && isBareObject(value)),
    matches: (received) =>
      isBareMap(received) && (form === 'Map' || Array.from(entries(received)).every(([name]) => key.matches(name))),
    parts(received) {
      if (!isBareMap(received)) return undefined
      return Array.from(entries(received)).flatMap(([name, it]): Part[] => [
        ['.keys()[]', name, key],
        ['[]', it, item],
      ])
    },
    encode(value, encoding, original) {
      const before = receivedEntries(isBareMap(original) ? original : {}, key, encoding.decode)
      const pairs = isMap(value) ? value : definedEntries(value, () => item)
      return new Map(
        Array.from(pairs, ([name, element], i) => {
          const step = typeof name === 'string' ? name : i
          const [oldKey, oldItem] = before(name) ?? []
          return [encoding.encode(step, name, key, oldKey), encoding.encode(step, element, item, oldItem)]
        }),
      )
    },
    decode(received, decode) {
      const pairs = Array.from(decodeKeys(received, key, decode), ([name, it]) => [name, decode(it[1], item)] as const)
      if (form === 'Map') return remember(new Map(pairs), received, type)
      return rememberMap(Object.fromEntries(pairs), received, type, decode)
    },
  })
  return type
}

/** A map whose keys are strings or atoms: an object. The keys are data, so they are not converted to camelCase. */
export function record(key: Type, item: Type = term): Type {
  return dictionary(key, item, 'object')
}

/** A map with any keys: a `Map`. */
export function map(key: Type = term, item: Type = term): Type {
  return dictionary(key, item, 'Map')
}
