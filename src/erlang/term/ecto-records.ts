// `tsunagi/elixir` converts a struct to a plain object, and keeps its origin under a symbol. A copy without that would
// reach Elixir as a bare map, or be written to the wrong tenant, so the codec carries it between Tsunagi nodes as a label:
//
//   three wire marks, then %{"__meta__ TAB Module TAB State TAB Source TAB Prefix": Outline, ...fields}
//
// State, source and prefix are Erlang text. The outline is a string that only `elixir/client/outline.ts` reads. Version
// 0.6.0 ignores it, and writes `:undefined` instead. No application data can produce the marks, so a request's body
// cannot pose as a struct or choose a tenant.
import { getOrAdd } from '../../base/maps.ts'
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import { type Atom, atom, atomName, isAtom } from './atom.ts'
import { text, UnmarkedMaps } from './js-values.ts'

/** The key of a converted struct's origin. It is enumerable, so that it survives a spread. */
export const ORIGIN: unique symbol = Symbol.for('tsunagi.elixir')

/**
 * Which table an Ecto struct belongs to. All parts but `module` are Erlang text. For a struct without a table, they are
 * `nil`, and `module` starts with `%`, so that version 0.6.0 does not treat it as a schema.
 */
export type RecordMeta = readonly [module: string, state: string, source: string, prefix: string]

type Labeled = { readonly [ORIGIN]?: { readonly meta?: RecordMeta; readonly outline?: string } }

interface SeenRecords {
  /** Until this is set, the encoder does not look for origins. */
  any: boolean
  /** The prefixes that have arrived, by schema. Two are enough to tell that one is not the schema's default. */
  readonly prefixes: Map<string, Set<string>>
}

const LABEL_START = '__meta__\t'
const MAX_SCHEMAS = 10_000

/** The structs that this process has received. */
export const seenRecords: SeenRecords = sharedAcrossCopies<SeenRecords>('records.1', () => ({
  any: false,
  prefixes: new Map(),
}))

export function noteRecord([module, , , prefix]: RecordMeta): void {
  seenRecords.any = true
  if (prefix === 'nil' || seenRecords.prefixes.size >= MAX_SCHEMAS) return
  const prefixes = getOrAdd(seenRecords.prefixes, module, () => new Set<string>())
  if (prefixes.size < 2) prefixes.add(prefix)
}

/** Returns undefined unless the value is a converted struct, or a copy of one. */
export function recordMeta(value: object): RecordMeta | undefined {
  return seenRecords.any ? (value as Labeled)[ORIGIN]?.meta : undefined
}

export function recordOutline(value: object): string | undefined {
  return (value as Labeled)[ORIGIN]?.outline
}

/** The outline is not enumerable, to keep it out of logs and comparisons. The tag makes deep clones share the origin. */
export function setRecordMeta<Value extends object>(value: Value, meta: RecordMeta, outline?: string): Value {
  const origin = Object.defineProperties(
    { meta: Object.freeze(meta) },
    { outline: { value: outline }, [Symbol.toStringTag]: { value: 'Origin' } },
  )
  return Object.assign(value, { [ORIGIN]: Object.freeze(origin) })
}

/** Marks an object that was rebuilt from the properties of `source` as a copy, if `source` is a struct. */
export function copyRecordMeta<Value extends object>(source: object, rebuilt: Value): Value {
  const meta = recordMeta(source)
  return meta === undefined ? rebuilt : setRecordMeta(rebuilt, meta, recordOutline(source))
}

/** The rows of a list have the same label, so the last conversion in each direction is remembered. */
let lastWritten: { readonly meta: RecordMeta; readonly label: Atom } | undefined
let lastRead: { readonly meta: RecordMeta; readonly label: string } | undefined

export function recordLabel(meta: RecordMeta): Atom {
  if (!lastWritten?.meta.every((part, i) => part === meta[i])) {
    lastWritten = { meta: [...meta], label: atom(LABEL_START + meta.join('\t')) }
  }
  return lastWritten.label
}

function parseLabel(label: string): RecordMeta | undefined {
  if (lastRead?.label === label) return lastRead.meta
  const meta = label.split('\t').slice(1) as unknown as RecordMeta
  if (meta.length !== 4) return undefined
  lastRead = { meta, label }
  return meta
}

function keyName(key: unknown): string {
  return typeof key === 'string' ? key : (atomName(key) ?? '')
}

/** Where each object in a copy's fields came from, so that it keeps its Elixir type when it is sent alone. */
export const copiedFields = new WeakMap<object, readonly [outline: string, property: string]>()

/** Turns the label of a decoded map into its origin. */
export function restoreRecord(map: object): object {
  const keys: unknown[] = map instanceof Map ? [...map.keys()] : Object.keys(map)
  const label = keys.find((key) => keyName(key).startsWith(LABEL_START))
  const meta = parseLabel(keyName(label))
  if (meta === undefined) return map

  noteRecord(meta)
  const get = (key: unknown): unknown => (map instanceof Map ? map.get(key) : Reflect.get(map, key as string))
  const outline = text(get(label))
  for (const key of keys) {
    const value = key === label ? undefined : get(key)
    if (outline && typeof value === 'object' && value !== null && !isAtom(value))
      copiedFields.set(value, [outline, String(key)])
  }

  // Deleting the label instead would turn an object into a slow dictionary.
  const { [keyName(label)]: _outline, ...fields } = map as Record<string, unknown>
  const record = map instanceof Map ? new Map([...map].filter(([key]) => key !== label)) : fields
  if (UnmarkedMaps.has(map)) UnmarkedMaps.add(record)
  return setRecordMeta(record, meta, outline)
}
