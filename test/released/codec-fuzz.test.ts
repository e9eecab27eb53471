/** @module-tag slow */
// The codec's shortcuts must be invisible: the same bytes, values and errors as in the last release. Links and stores use
// settings that the package does not export, so this test loads the release's source.

import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { MAX_ENCODE_DEPTH } from '../../src/erlang/term/errors.ts'
import { type Atom, atom, type DecodeOptions, type Term } from '../../src/erlang/term/index.ts'
import { withUndefinedAtoms } from '../../src/erlang/term/json-values.ts'
import { type Label, noteLabel, setLabel } from '../../src/erlang/term/labeled-maps.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped } from '../support/tools.ts'
import { LAST_RELEASE, releasedDirectory } from './build.ts'
import {
  applyEdits,
  type Codec,
  edits,
  type Generated,
  loadCodec,
  METAS,
  MIDNIGHT,
  Money,
  nearDate,
  numRuns,
  outcome,
  TIMESTAMP,
  TYPES,
  value,
} from './codec-samples.ts'

const encoding = fc.record({
  receiver: fc.constantFrom('tsunagi', 'tsunagi', 'beam', 'any'),
  marks: fc.constantFrom('all', 'all', 'non-terms', 'none'),
  stringKeys: fc.constantFrom(false, false, false, true),
  anyKeys: fc.boolean(),
  isExact: fc.boolean(),
  types: fc.constantFrom(0, 0, 1),
  /** Which atoms get a reference. A real cache leaves out those that collide or come too late. */
  references: fc.constantFrom('none', 'all', 'some'),
})

const decoding = fc.record({
  binaries: fc.constantFrom('auto', 'buffer', 'string', 'bytes'),
  maps: fc.constantFrom('auto', 'object', 'map'),
  floats: fc.constantFrom('number', 'exact'),
})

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

function record<Fields extends object>(fields: Fields): Fields {
  const meta = METAS[0] as Label
  noteLabel(meta)
  return setLabel(fields, meta, '{}')
}

/** Values for the codec's direct paths. Changing a byte by one makes neighboring keys equal. */
function directValues(): unknown[] {
  const mixedKeys = new Map<unknown, unknown>([
    [atom('a'), [1]],
    ['b', 2],
  ])
  return [record({ a: [1], b: record({}), c: 2 }), record({ a: 1, 0: 2 }), record(mixedKeys), new Money([new Money(1)])]
}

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
      // The release marks a small bigint only on request. The current codec ignores this property.
      types: Object.assign(this.#types[types] as object, { keepsBigints: settings.marks === 'all' }),
      refs: references === 'none' ? undefined : { index, admit },
      sets: undefined,
    })
    // A small buffer has to grow in the middle of values.
    const { out } = encoder
    out.detach(16)
    // The release sends `undefined` to a BEAM node as the atom.
    const sent = receiver === 'beam' ? withUndefinedAtoms(value as Term) : value
    encoder.write((isExact ? new this.#codec.ExactValue(sent) : sent) as Term)
    const bytes = out.detach(0)
    return { bytes, end: bytes.length, refs: encoder.refs && refs, admitted: [...admitted], sets: encoder.sets }
  }

  decode({ bytes, end, refs }: Message, options: DecodeOptions, limits?: { termDepth: number; termCount: number }) {
    const decoder = limits === undefined ? this.#decoder : new this.#codec.Decoder({}, limits)
    Object.assign(decoder, { refs, refCount: refs?.length ?? 0, types: this.#types[1] })
    decoder.configure(options)
    // The message does not start its buffer, which does not start its memory.
    decoder.reset(Buffer.concat([Buffer.alloc(4), bytes]).subarray(1), 3, 3 + end)
    return [decoder.read(), decoder.position]
  }
}

function comparisons(): void {
  let current: Side
  let released: Side
  beforeAll(async () => {
    current = new Side(await loadCodec(fileURLToPath(new URL('../..', import.meta.url))))
    released = new Side(await loadCodec(releasedDirectory))
  })

  function expectSame(run: (side: Side) => unknown): void {
    expect(outcome(() => run(current))).toBe(outcome(() => run(released)))
  }

  function expectSameIfDamaged(message: Message): void {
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
          const bytes = applyEdits(message.bytes, damage)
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
        expectSameIfDamaged(message)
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

  it('treats Ecto records and registered values in the same way if they are damaged, or exceed a limit', () => {
    for (const settings of DATE_ENCODINGS) {
      for (const sample of directValues()) {
        expectSame((side) => side.encode(sample, settings))
        const message = released.encode(sample, settings)
        expectSameIfDamaged(message)
        for (let termDepth = 0; termDepth <= 4; termDepth++) {
          for (let termCount = 0; termCount <= 10; termCount++)
            expectSame((side) => side.decode(message, {}, { termDepth, termCount }))
        }
      }
    }
  })

  it('encodes Ecto records and registered values down to the same depth', () => {
    for (let nested of directValues()) {
      for (let depth = 1; depth <= MAX_ENCODE_DEPTH; depth++) {
        nested = [nested]
        if (depth >= MAX_ENCODE_DEPTH - 3) expectSame((side) => side.encode(nested, FOR_TSUNAGI))
      }
    }
  })

  it('rejects an object that only inherits from Date', () => {
    expectSame((side) => side.encode(Object.create(Date.prototype), FOR_TSUNAGI))
  })
}

const title = `the codec, compared with that of ${LAST_RELEASE} (seed ${seed})`
if (existsSync(releasedDirectory)) describe(title, comparisons)
else describeSkipped(title, ['the released build'], comparisons)
