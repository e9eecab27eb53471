// The codec's shortcuts must be invisible: the same bytes, values and errors as in the last release. Links and stores use
// settings that the package does not export, so this test loads the release's source.
import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { noteRecord, ORIGIN, type RecordMeta, setRecordMeta } from '../../src/erlang/term/ecto-records.ts'
import { MAX_ENCODE_DEPTH } from '../../src/erlang/term/errors.ts'
import { type Atom, atom, type DecodeOptions, Float, isAtom, type Term, tuple } from '../../src/erlang/term/index.ts'
import { toStruct } from '../../src/erlang/term/js-values.ts'
import { arbitraryTerm } from '../support/arbitrary-term.ts'
import { arbitraryJsValue } from '../support/js-values.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped } from '../support/tools.ts'
import { directoryOf, LAST_RELEASE } from './build.ts'

/** A run here encodes and decodes many values twice, so it counts as 50 runs of the other fuzz tests. */
const numRuns = Math.ceil(Number(process.env.TSUNAGI_FUZZ_RUNS ?? 20_000) / 50)

type Codec = typeof import('../../src/erlang/term/encoder.ts') &
  typeof import('../../src/erlang/term/decoder.ts') &
  typeof import('../../src/erlang/term/writer.ts') &
  typeof import('../../src/erlang/term/type-registry.ts')

async function loadCodec(root: string): Promise<Codec> {
  const names = ['encoder', 'decoder', 'writer', 'type-registry']
  return Object.assign({}, ...(await Promise.all(names.map((name) => import(`${root}/src/erlang/term/${name}.ts`)))))
}

class Money {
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
const TYPES = [{ money }, { money, BigInt }, { money, dateAsNumber }]

const yearStart = (year: number): number => new Date(0).setUTCFullYear(year)
const TIMESTAMP = new Date('2024-02-29T23:59:59.999Z')
const MIDNIGHT = new Date('2023-02-28T00:00:00Z')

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
const nearDate = fc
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

const METAS: readonly RecordMeta[] = [
  ['Elixir.Order', 'loaded', '<<"orders">>', 'nil'],
  ['Elixir.Order', 'loaded', '<<"orders">>', '<<"acme">>'],
  ['%Elixir.Point', 'nil', 'nil', 'nil'],
]

/** Rows with few possible keys, so that some have the same shape and others differ slightly. */
const row = fc
  .tuple(
    fc.array(fc.tuple(fc.constantFrom('id', 'at', 'year', '__proto__', 'constructor', '0', 'é'), cell), {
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
    noteRecord(meta)
    return setRecordMeta(kind === 'record' ? fields : new Map(pairs), meta, outline)
  })

const value = fc.oneof(
  { weight: 6, arbitrary: fc.array(row, { maxLength: 4 }) },
  { weight: 2, arbitrary: cell },
  arbitraryJsValue(date, bigint),
  arbitraryTerm({ records: true }),
)

const encoding = fc.record({
  receiver: fc.constantFrom('tsunagi', 'tsunagi', 'beam', 'any'),
  marks: fc.constantFrom('all', 'all', 'non-terms', 'none'),
  stringKeys: fc.constantFrom(false, false, false, true),
  anyKeys: fc.boolean(),
  isExact: fc.boolean(),
  types: fc.constantFrom(0, 0, 1, 2),
  /** Which atoms get a reference. A real cache leaves out those that collide or come too late. */
  references: fc.constantFrom('none', 'all', 'some'),
})

const decoding = fc.record({
  binaries: fc.constantFrom('auto', 'buffer', 'string', 'bytes'),
  maps: fc.constantFrom('auto', 'object', 'map'),
  floats: fc.constantFrom('number', 'exact'),
})

/** Each edit replaces `removed` bytes at a relative position. */
const edits = fc.array(
  fc.record({
    at: fc.nat(),
    removed: fc.constantFrom(0, 1, 1, 1, 3),
    inserted: fc.uint8Array({ maxLength: 1 }),
  }),
  { minLength: 1, maxLength: 2 },
)

type Generated<Arbitrary> = Arbitrary extends fc.Arbitrary<infer Value> ? Value : never
type Encoding = Generated<typeof encoding>

interface Message {
  readonly bytes: Buffer
  /** The bytes after this are not part of the message. */
  readonly end: number
  readonly refs: readonly Atom[] | undefined
}

const FOR_TSUNAGI: Encoding = {
  receiver: 'tsunagi',
  marks: 'all',
  stringKeys: false,
  anyKeys: false,
  isExact: true,
  types: 0,
  references: 'none',
}

/** The ways in which a date can be written. */
const DATE_ENCODINGS: readonly Encoding[] = [
  FOR_TSUNAGI,
  { ...FOR_TSUNAGI, references: 'all' },
  { ...FOR_TSUNAGI, references: 'some', receiver: 'beam' },
]

/** One version of the codec. Like a link, it uses the same encoder and decoder for all messages. */
class Side {
  readonly #codec: Codec
  readonly #encoder: InstanceType<Codec['Encoder']>
  readonly #decoder: InstanceType<Codec['Decoder']>
  readonly #types: InstanceType<Codec['TypeRegistry']>[]

  constructor(codec: Codec) {
    this.#codec = codec
    this.#encoder = new codec.Encoder(new codec.Writer(0))
    this.#decoder = new codec.Decoder()
    this.#types = TYPES.map((types) => new codec.TypeRegistry(types, 'a@host', silentLogger))
  }

  /** Also returns the atoms that count towards the receiver's limits, in the order of their first use. */
  encode(value: unknown, { receiver, types, references, isExact, ...settings }: Encoding) {
    const refs: Atom[] = []
    const admitted = new Set<string>()
    const admit = ({ name }: Atom, isKey: boolean): void => void admitted.add(`${isKey} ${name}`)
    const index = (it: Atom, isKey: boolean): number => {
      admit(it, isKey)
      const fits = refs.length < 255 && (references === 'all' || it.name.length % 2 === 1)
      if (fits && !refs.includes(it)) refs.push(it)
      return refs.indexOf(it)
    }

    const encoder = Object.assign(this.#encoder, settings, {
      markBytes: receiver === 'tsunagi',
      forBeam: receiver === 'beam',
      types: this.#types[types],
      refs: references === 'none' ? undefined : { index, admit },
      sets: undefined,
    })
    // A small buffer has to grow in the middle of values.
    const { out } = encoder
    out.detach(16)
    encoder.write((isExact ? new this.#codec.ExactValue(value) : value) as Term)
    const bytes = out.detach(0)
    return { bytes, end: bytes.length, refs: encoder.refs && refs, admitted: [...admitted], sets: encoder.sets }
  }

  decode({ bytes, end, refs }: Message, options: DecodeOptions, limits?: { termDepth: number; termCount: number }) {
    const decoder = limits === undefined ? this.#decoder : new this.#codec.Decoder({}, limits)
    Object.assign(decoder, { refs, refCount: refs?.length ?? 0, types: this.#types[2] })
    decoder.configure(options)
    // The message does not start its buffer, which does not start its memory.
    decoder.reset(Buffer.concat([Buffer.alloc(4), bytes]).subarray(1), 3, 3 + end)
    return [decoder.read(), decoder.position]
  }
}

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
  if (origin !== undefined) parts.push(origin.meta, origin.outline)
  return `(${[...parts, ...Object.entries(value).flat()].map(fingerprint).join(', ')})`
}

function outcome(run: () => unknown): string {
  try {
    return fingerprint(run())
  } catch (error) {
    return `throws ${fingerprint(error)}`
  }
}

function comparisons(): void {
  let current: Side
  let released: Side
  beforeAll(async () => {
    current = new Side(await loadCodec(fileURLToPath(new URL('../..', import.meta.url))))
    released = new Side(await loadCodec(directoryOf(LAST_RELEASE)))
  })

  function expectSame(run: (side: Side) => unknown): void {
    expect(outcome(() => run(current))).toBe(outcome(() => run(released)))
  }

  function tryEncode(value: unknown, settings: Encoding): Message | undefined {
    try {
      return released.encode(value, settings)
    } catch {
      return undefined
    }
  }

  it('writes the same bytes, or fails in the same way', () => {
    const property = fc.property(value, encoding, (it, settings) => expectSame((side) => side.encode(it, settings)))
    fc.assert(property, { numRuns })
  })

  it('reads the same values with any options, and from damaged input', () => {
    const property = fc.property(
      value,
      encoding,
      decoding,
      fc.array(edits, { maxLength: 5 }),
      (it, settings, options, damages) => {
        const message = tryEncode(it, settings)
        if (message === undefined) return
        for (const damage of [[], ...damages]) {
          let { bytes } = message
          for (const { at, removed, inserted } of damage) {
            const index = at % (bytes.length + 1)
            bytes = Buffer.concat([bytes.subarray(0, index), inserted, bytes.subarray(index + removed)])
          }
          expectSame((side) => side.decode({ ...message, bytes, end: bytes.length }, options))
        }
      },
    )
    fc.assert(property, { numRuns })
  })

  it('accepts the same maps as dates', () => {
    const property = fc.property(
      fc.array(nearDate, { minLength: 3, maxLength: 3 }),
      fc.constantFrom(...DATE_ENCODINGS),
      decoding,
      (maps, settings, options) => {
        const message = released.encode(maps, settings)
        expectSame((side) => side.decode(message, options))
      },
    )
    fc.assert(property, { numRuns })
  })

  it('reads a date in the same way if any byte is changed, or the input ends there', () => {
    for (const settings of DATE_ENCODINGS) {
      for (const message of [released.encode(TIMESTAMP, settings), released.encode(MIDNIGHT, settings)]) {
        for (let at = 0; at < message.end; at++) {
          expectSame((side) => side.decode({ ...message, end: at }, {}))
          expectSame((side) => side.decode({ ...message, bytes: message.bytes.subarray(0, at), end: at }, {}))
          for (const change of [-1, 1, 128]) {
            const bytes = Buffer.from(message.bytes)
            bytes[at] = (bytes[at] as number) + change
            expectSame((side) => side.decode({ ...message, bytes }, {}))
          }
        }
      }
    }
  })

  it('counts dates towards the same limits', () => {
    for (const settings of DATE_ENCODINGS) {
      const message = released.encode([TIMESTAMP, MIDNIGHT, [1]], settings)
      for (let termDepth = 1; termDepth <= 4; termDepth++) {
        for (let termCount = 0; termCount <= 40; termCount++)
          expectSame((side) => side.decode(message, {}, { termDepth, termCount }))
      }
    }

    let nested: unknown = TIMESTAMP
    for (let depth = 1; depth <= MAX_ENCODE_DEPTH; depth++) {
      nested = [nested]
      if (depth >= MAX_ENCODE_DEPTH - 3) expectSame((side) => side.encode(nested, FOR_TSUNAGI))
    }
  })

  it('rejects an object that only inherits from Date', () => {
    expectSame((side) => side.encode(Object.create(Date.prototype), FOR_TSUNAGI))
  })
}

const title = `the codec, compared with that of ${LAST_RELEASE} (seed ${seed})`
if (existsSync(directoryOf(LAST_RELEASE))) describe(title, comparisons)
else describeSkipped(title, ['the released build'], comparisons)
