import { existsSync } from 'node:fs'
import fc from 'fast-check'
import { atom, Float, isAtom, tuple } from '../../src/erlang/term/index.ts'
import { toStruct } from '../../src/erlang/term/js-values.ts'
import { type Label, labelKey, noteLabel, ORIGIN, setLabel } from '../../src/erlang/term/labeled-maps.ts'
import { arbitraryTerm } from '../support/arbitrary-term.ts'
import { arbitraryJsValue } from '../support/js-values.ts'

/** A run here encodes and decodes many values twice, so it counts as 50 runs of the other fuzz tests. */
export const numRuns = Math.ceil(Number(process.env.TSUNAGI_FUZZ_RUNS ?? 20_000) / 50)

export type Codec = typeof import('../../src/erlang/term/encoder.ts') &
  typeof import('../../src/erlang/term/decoder.ts') &
  typeof import('../../src/erlang/term/writer.ts') &
  typeof import('../../src/erlang/term/type-registry.ts') &
  typeof import('../../src/erlang/link/atom-cache.ts') &
  typeof import('../../src/erlang/link/message-writer.ts')

/** The `origins` of each version, which 1.1.0 calls `copiedFields`. */
const fieldOrigins: WeakMap<object, unknown>[] = []

export async function loadCodec(root: string): Promise<Codec> {
  const path = ['labeled-maps', 'ecto-records'].map((name) => `${root}/src/erlang/term/${name}.ts`).find(existsSync)
  const { copiedFields, noteRecord, origins } = await import(path as string)
  fieldOrigins.push(origins ?? copiedFields)
  // An encoder looks for labels only after its own version has seen one.
  noteRecord?.(METAS[0])
  const names = [
    'term/encoder',
    'term/decoder',
    'term/writer',
    'term/type-registry',
    'link/atom-cache',
    'link/message-writer',
  ]
  return Object.assign({}, ...(await Promise.all(names.map((name) => import(`${root}/src/erlang/${name}.ts`)))))
}

export class Money {
  readonly amount: unknown

  constructor(amount: unknown) {
    this.amount = amount
  }
}

class LocalDate extends Date {
  override getUTCHours(): number {
    return 0
  }
}

const money = {
  is: (it: unknown) => it instanceof Money,
  encode: (it: Money) => it.amount,
  decode: (it: unknown) => new Money(it),
}
const dateAsNumber = { is: (it: unknown) => it instanceof Date, encode: Number, decode: (it: number) => new Date(it) }
export const TYPES = [{ money }, { money, dateAsNumber }]

const yearStart = (year: number): number => new Date(0).setUTCFullYear(year)
export const TIMESTAMP = new Date('2024-02-29T23:59:59.999Z')
export const MIDNIGHT = new Date('2023-02-28T00:00:00Z')

const commonDate = fc.date({ min: new Date(yearStart(1800)), max: new Date(yearStart(2200)), noInvalidDate: true })
const date = fc.oneof(
  { weight: 3, arbitrary: commonDate },
  commonDate.map((it) => new Date(new Date(it).setUTCMilliseconds(0))),
  fc
    .tuple(
      fc.constantFrom(-271_820, -1, 0, 1, 100, 255, 256, 257, 1970, 9999, 10_000, 275_760),
      fc.integer({ min: -1, max: 1 }),
    )
    .map(([year, offsetMs]) => new Date(yearStart(year) + offsetMs)),
  fc.date(),
  commonDate.map((it) => new LocalDate(it)),
)

/** Maps that are marked like a date and nearly are one: with other values, zones or keys, or in another order. */
export const nearDate = fc
  .tuple(
    commonDate,
    fc.oneof(
      fc.record({
        year: fc.constantFrom(1900, 2000, 2023, 2024),
        month: fc.constantFrom(2, 4, 12),
        day: fc.integer({ min: 28, max: 32 }),
      }),
      fc.dictionary(
        fc.constantFrom(
          'year',
          'month',
          'day',
          'hour',
          'minute',
          'second',
          'utc_offset',
          'std_offset',
          'calendar',
          'extra',
        ),
        fc.constantFrom<unknown>(
          -1,
          0,
          1,
          12,
          13,
          23,
          24,
          59,
          60,
          255,
          256,
          3600,
          275_761,
          2 ** 31 - 1,
          new Float(1),
          null,
        ),
        { minKeys: 1, maxKeys: 2 },
      ),
      fc.record({
        microsecond: fc
          .tuple(fc.constantFrom(-1000, 0, 1, 255, 256, 123_456, 999_999, 1_000_000), fc.constantFrom(0, 3, 3, 6))
          .map((it) => tuple(...it)),
      }),
      fc.record({ time_zone: fc.constantFrom('Etc/GMT', 'Europe/Oslo'), utc_offset: fc.constantFrom(0, 3600) }),
    ),
    fc.constantFrom(false, false, false, true),
  )
  .map(([base, changes, isSorted]) => {
    const pairs = Object.entries({ ...toStruct(base), ...changes })
    if (isSorted) pairs.sort(([a], [b]) => (a < b ? -1 : 1))
    return { __js__: atom('tsunagi'), ...Object.fromEntries(pairs) }
  })

const text = fc.oneof(
  fc.string({ maxLength: 45, size: 'max' }),
  fc.string({ unit: fc.constantFrom('a', 'é', '語', '🌊', '\uFFFD', '\uFEFF', '\uD800', '\0'), maxLength: 20 }),
  fc
    .tuple(fc.integer({ min: 250, max: 260 }), fc.constantFrom('', 'é', '\uFFFD'))
    .map(([length, last]) => 'x'.repeat(length) + last),
)
const bigint = fc
  .tuple(fc.constantFrom(31n, 32n, 40n, 48n, 53n, 56n, 63n, 64n), fc.bigInt(-2n, 2n), fc.constantFrom(1n, -1n))
  .map(([bits, offset, sign]) => sign * (2n ** bits + offset))
/** Several of these are the same Erlang term. */
const member = fc.constantFrom<unknown>(
  'a',
  'b',
  '\uD800',
  '\uDC00',
  '\uFFFD',
  Buffer.from('a'),
  1,
  1n,
  2,
  1.5,
  new Float(1.5),
  2 ** 53,
  Number.NaN,
)

const cell = fc.oneof(
  { weight: 6, arbitrary: date },
  { weight: 4, arbitrary: nearDate },
  { weight: 4, arbitrary: text },
  { weight: 2, arbitrary: bigint },
  fc.array(member, { maxLength: 4 }).map((members) => new Set(members)),
  fc.array(fc.tuple(member, date), { maxLength: 3 }).map((pairs) => new Map(pairs)),
  date.map((it) => new Money(it)),
  fc.constantFrom(null, true, 7, 2.5, Uint8Array.of(0xc3, 0x28)),
)

export const METAS: readonly Label[] = [
  ['Elixir.Order', 'loaded', '<<"orders">>', 'nil'],
  ['Elixir.Order', 'loaded', '<<"orders">>', '<<"acme">>'],
  ['%Elixir.Point', 'nil', 'nil', 'nil'],
]

const LABELS = METAS.slice(0, 2).map((meta) => labelKey(meta).name)

/** Rows with few possible keys, so that some have the same shape and others differ slightly. */
const row = fc
  .tuple(
    fc.array(fc.tuple(fc.constantFrom('id', 'at', 'year', '__proto__', 'constructor', '0', 'é', '', ...LABELS), cell), {
      maxLength: 4,
    }),
    fc.constantFrom('plain', 'plain', 'getter', 'record', 'map record'),
    fc.constantFrom(...METAS),
    fc.constantFrom(undefined, '{"id":"i"}', '{"at":"n"}'),
  )
  .map(([pairs, kind, meta, outline]) => {
    const fields = Object.fromEntries(pairs)
    if (kind === 'getter')
      return Object.defineProperty(fields, 'now', { enumerable: true, get: () => new Date(TIMESTAMP) })
    if (kind === 'plain') return fields
    noteLabel(meta)
    return setLabel(kind === 'record' ? fields : new Map(pairs), meta, outline)
  })

export const value = fc.oneof(
  { weight: 6, arbitrary: fc.array(row, { maxLength: 4 }) },
  { weight: 2, arbitrary: cell },
  arbitraryJsValue(date, bigint),
  arbitraryTerm({ records: true }),
)

/** Each edit replaces `removed` bytes at a relative position. */
export const edits = fc.array(
  fc.record({
    at: fc.nat(),
    removed: fc.constantFrom(0, 1, 1, 1, 3),
    inserted: fc.uint8Array({ maxLength: 1 }),
  }),
  { minLength: 1, maxLength: 2 },
)

export function applyEdits(bytes: Buffer, damage: Generated<typeof edits>): Buffer {
  for (const { at, removed, inserted } of damage) {
    const index = at % (bytes.length + 1)
    bytes = Buffer.concat([bytes.subarray(0, index), inserted, bytes.subarray(index + removed)])
  }
  return bytes
}

export type Generated<Arbitrary> = Arbitrary extends fc.Arbitrary<infer Value> ? Value : never

/** Text that differs if two values do, but not because their classes belong to different versions. */
function fingerprint(value: unknown): string {
  if (typeof value !== 'object' || value === null) return `${typeof value} ${Object.is(value, -0) ? '-0' : value}`
  if (isAtom(value)) return `atom ${value.name}`

  const parts: unknown[] = [Object.getPrototypeOf(value)?.constructor.name]
  if (value instanceof Date) parts.push(value.getTime())
  else if (value instanceof Error) parts.push(value.name, value.message, value.cause)
  else if (value instanceof URL || value instanceof RegExp) parts.push(String(value))
  else if (value instanceof Map || value instanceof Set) parts.push(...value)
  else if (value instanceof ArrayBuffer) parts.push(Buffer.from(value))
  else if (ArrayBuffer.isView(value))
    return `${parts} ${Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('hex')}`

  const origin = Reflect.get(value, ORIGIN)
  if (origin !== undefined) parts.push(Object.getOwnPropertyDescriptors(origin), String(origin))
  parts.push(fieldOrigins.map((origins) => origins.get(value)).find(Boolean))
  return `(${[...parts, ...Object.entries(value).flat()].map(fingerprint).join(', ')})`
}

export function outcome(run: () => unknown): string {
  try {
    return fingerprint(run())
  } catch (error) {
    return `throws ${fingerprint(error)}`
  }
}
