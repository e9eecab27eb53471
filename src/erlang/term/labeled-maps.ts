// A higher layer can attach an origin to an object: a label of four strings, and an outline. The codec interprets neither,
// but keeps them in every copy of the object, whether or not that layer is loaded. Between Tsunagi nodes and in stores,
// they become the map's first pair:
//
//   three wire marks, then %{"__meta__ TAB Part TAB Part TAB Part TAB Part": Outline, ...fields}
//
// Values that 0.6.0 has stored have `:undefined` instead of an outline. No application data can produce the marks, so a
// request's body cannot give itself a label.
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import { type Atom, atom, atomName, isAtom } from './atom.ts'
import { text, UnmarkedMaps } from './js-values.ts'

/** The key of an object's origin. It is enumerable, so that it survives a spread. */
export const ORIGIN: unique symbol = Symbol.for('tsunagi.elixir')

/** No part contains a tab. */
export type Label = readonly [string, string, string, string]

interface Origin {
  readonly meta?: Label
  readonly outline?: string
}

type Labeled = { [ORIGIN]?: Origin }

interface SeenLabels {
  /** Until a label has been seen, the encoder does not look for origins. */
  last: Label | undefined
  watcher: ((label: Label) => void) | undefined
  /** The distinct labels that were seen before there was a watcher. */
  readonly unwatched: Map<string, Label>
}

const LABEL_START = '__meta__\t'
const DIGIT_NINE = 0x39
const MAX_UNWATCHED_LABELS = 10_000

export const seenLabels: SeenLabels = sharedAcrossCopies<SeenLabels>('labels.1', () => ({
  last: undefined,
  watcher: undefined,
  unwatched: new Map(),
}))

export function noteLabel(label: Label): void {
  const { last, watcher, unwatched } = seenLabels
  // The rows of a decoded list share one label.
  if (label === last) return
  seenLabels.last = label
  if (watcher !== undefined) watcher(label)
  else if (unwatched.size < MAX_UNWATCHED_LABELS) unwatched.set(label.join('\t'), label)
}

/** Tells `watcher` about each label that this process has received or will receive. It replaces the previous watcher. */
export function watchLabels(watcher: (label: Label) => void): void {
  seenLabels.watcher = watcher
  for (const label of seenLabels.unwatched.values()) watcher(label)
  seenLabels.unwatched.clear()
}

export function labelOf(value: object): Label | undefined {
  return seenLabels.last === undefined ? undefined : (value as Labeled)[ORIGIN]?.meta
}

export function carriedOutline(value: object): string | undefined {
  return (value as Labeled)[ORIGIN]?.outline
}

/**
 * Recent origins by outline. An origin is immutable and slow to create, so equal ones are shared. The rows of a list
 * have a few different outlines, because an outline depends on the values.
 */
const recentOrigins = new Map<string | undefined, Origin>()
const MAX_RECENT_ORIGINS = 32
const MAX_SHARED_OUTLINE_CHARACTERS = 2048

function originFor(meta: Label, outline: string | undefined): Origin {
  if (outline !== undefined && outline.length > MAX_SHARED_OUTLINE_CHARACTERS) return createOrigin(meta, outline)
  const recent = recentOrigins.get(outline)
  if (recent?.meta !== undefined && isSameLabel(recent.meta, meta)) return recent

  if (recentOrigins.size >= MAX_RECENT_ORIGINS) recentOrigins.clear()
  const origin = createOrigin(meta, outline)
  recentOrigins.set(outline, origin)
  return origin
}

/** The outline is not enumerable, to keep it out of logs and comparisons. The tag makes deep clones share the origin. */
function createOrigin(meta: Label, outline: string | undefined): Origin {
  const origin = { meta: Object.freeze(meta) }
  Object.defineProperty(origin, 'outline', { value: outline })
  Object.defineProperty(origin, Symbol.toStringTag, { value: 'Origin' })
  return Object.freeze(origin)
}

function isSameLabel(a: Label, b: Label): boolean {
  return a === b || (a[0] === b[0] && a[1] === b[1] && a[2] === b[2] && a[3] === b[3])
}

export function setLabel<Value extends object>(value: Value, meta: Label, outline?: string): Value {
  const labeled: Labeled = value
  labeled[ORIGIN] = originFor(meta, outline)
  return value
}

/** Marks an object that was rebuilt from the properties of `source` as a copy, if `source` has a label. */
export function copyLabel<Value extends object>(source: object, rebuilt: Value): Value {
  const meta = labelOf(source)
  return meta === undefined ? rebuilt : setLabel(rebuilt, meta, carriedOutline(source))
}

/** The rows of a list have the same label, so the last conversion in each direction is remembered. */
let lastWritten: { readonly meta: Label; readonly label: Atom } | undefined
let lastRead: { readonly meta: Label; readonly label: string } | undefined

export function labelKey(meta: Label): Atom {
  if (lastWritten === undefined || !isSameLabel(lastWritten.meta, meta)) {
    lastWritten = { meta: [...meta], label: atom(LABEL_START + meta.join('\t')) }
  }
  return lastWritten.label
}

/** Whether `{ [label]: outline, ...fields }` would have the label as its first key, followed by all of the fields. */
export function canPrependLabel(fields: object, label: Atom): boolean {
  // An object lists its integer keys before all others.
  for (const key in fields) return key.charCodeAt(0) > DIGIT_NINE && !Object.hasOwn(fields, label.name)
  return true
}

/** Returns undefined unless the key is a label. */
export function parseLabel(label: string): Label | undefined {
  if (lastRead?.label === label) return lastRead.meta
  if (!label.startsWith(LABEL_START)) return undefined
  const meta = label.split('\t').slice(1) as unknown as Label
  if (meta.length !== 4) return undefined
  lastRead = { meta, label }
  return meta
}

function keyName(key: unknown): string {
  return typeof key === 'string' ? key : (atomName(key) ?? '')
}

/**
 * The origins of objects without a label. An object in a field of a labeled map's copy has `[outline, property]`, and a
 * higher layer adds the others. A local message's copy inherits the entries.
 */
export const origins = new WeakMap<object, object>()

/** Adds a field of a decoded map to {@link origins}, if it is an object. */
export function noteField(key: unknown, value: unknown, outline: string | undefined): void {
  if (typeof value === 'object' && value !== null && outline && !isAtom(value))
    origins.set(value, [outline, String(key)])
}

/** Adds the fields of a copy that was not decoded to {@link origins}. Does nothing unless the value has a label. */
export function noteFields<Value extends object>(record: Value): Value {
  const outline = carriedOutline(record)
  if (outline !== undefined)
    for (const [key, value] of record instanceof Map ? record : Object.entries(record)) noteField(key, value, outline)
  return record
}

/** Turns the label of a decoded map into its origin. */
export function restoreLabel(map: object): object {
  const keys: unknown[] = map instanceof Map ? [...map.keys()] : Object.keys(map)
  const label = keys.find((key) => keyName(key).startsWith(LABEL_START))
  const meta = parseLabel(keyName(label))
  if (meta === undefined) return map

  noteLabel(meta)
  const get = (key: unknown): unknown => (map instanceof Map ? map.get(key) : Reflect.get(map, key as string))
  const outline = text(get(label))

  // Deleting the label instead would turn an object into a slow dictionary.
  const { [keyName(label)]: _outline, ...fields } = map as Record<string, unknown>
  const record = map instanceof Map ? new Map([...map].filter(([key]) => key !== label)) : fields
  if (UnmarkedMaps.has(map)) UnmarkedMaps.add(record)
  return noteFields(setLabel(record, meta, outline))
}
