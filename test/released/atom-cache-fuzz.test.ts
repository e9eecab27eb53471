/** @module-tag slow */
// Like `codec-fuzz.test.ts`, for the messages of a link: with an atom cache, each frame depends on all earlier ones.

import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { SEND } from '../../src/erlang/link/control.ts'
import { atom, Pid, type Term } from '../../src/erlang/term/index.ts'
import { withUndefinedAtoms } from '../../src/erlang/term/json-values.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped } from '../support/tools.ts'
import { LAST_RELEASE, releasedDirectory } from './build.ts'
import { applyEdits, type Codec, edits, loadCodec, numRuns, outcome, TYPES, value } from './codec-samples.ts'

/** After the length, the version and the header's tag. */
const HEADER_OFFSET = 6
const RECEIVER = new Pid(atom('b@host'), 1, 2, 3)

/** Their ids are consecutive, so those that are 256 apart share a slot in a new cache, and 2,048 apart in a full-size one. */
const ATOMS = Array.from({ length: 2400 }, (_, i) => atom(`cached_${i}`))
const TOO_LONG_TO_CACHE = atom('語'.repeat(100))

const someAtom = fc.constantFrom(TOO_LONG_TO_CACHE, ...[0, 1, 2, 3, 256, 257, 700, 2048, 2049].map((i) => ATOMS[i]))
const part = fc.oneof(
  { weight: 12, arbitrary: someAtom },
  { weight: 3, arbitrary: someAtom.map((key) => ({ [String(key)]: 1 })) },
  { weight: 2, arbitrary: value },
  // These fill a header, and evict enough atoms to make the cache grow.
  fc
    .tuple(fc.constantFrom(0, 256, 1900), fc.constantFrom(40, 40, 253, 260))
    .map(([from, count]) => ATOMS.slice(from, from + count)),
)

/** A message starts with some parts of the one before, because the cache has a shortcut for that. */
const step = fc.record({
  kept: fc.nat(6),
  added: fc.array(part, { maxLength: 3 }),
  fails: fc.constantFrom(false, false, false, true),
})

/** One direction of a link, in one version. */
class Link {
  readonly #writer: InstanceType<Codec['MessageWriter']>
  readonly #budget: InstanceType<Codec['AtomBudget']>
  readonly #incoming: InstanceType<Codec['IncomingAtomCache']>
  readonly #decoder: InstanceType<Codec['Decoder']>

  /** @param peerAtoms the atom limit of a BEAM peer, or undefined for a Tsunagi peer */
  constructor(codec: Codec, peerAtoms: number | undefined) {
    this.#budget = new codec.AtomBudget({ keyAtoms: 20, peerAtoms: peerAtoms ?? 0 })
    if (peerAtoms === undefined) this.#budget.removeLimits()
    const cache = new codec.OutgoingAtomCache(this.#budget)
    // The release takes the framing and the options in its constructor. The current codec has properties for the options.
    const isForTsunagi = peerAtoms === undefined
    const options = { stringKeys: false, markBytes: isForTsunagi, nativeRecords: true }
    this.#writer = Reflect.construct(codec.MessageWriter, [new codec.Writer(16), { header: true }, cache, options])
    Object.assign(this.#writer, { isForTsunagi, nativeRecords: true })
    this.#writer.types = new codec.TypeRegistry(TYPES[0], 'a@host', silentLogger)
    // The release marks a small bigint only on request. The current codec ignores this property.
    Object.assign(this.#writer.types, { keepsBigints: true })
    this.#incoming = new codec.IncomingAtomCache()
    this.#decoder = new codec.Decoder()
    this.#decoder.types = this.#writer.types
  }

  write(payload: Term): Buffer {
    const writer = this.#writer
    this.#budget.begin()
    writer.begin(3, SEND)
    try {
      writer.unused()
      writer.pid(RECEIVER)
      // The release sends `undefined` to a BEAM node as the atom.
      writer.payload(writer.forBeam ? withUndefinedAtoms(payload) : payload)
    } catch (error) {
      throw writer.fail(payload, error)
    }
    writer.end()
    this.#budget.sent()
    return Buffer.from(writer.out.bytes.subarray(writer.out.start, writer.out.position))
  }

  read(frame: Buffer, end = frame.length): Term[] {
    const decoder = this.#decoder
    decoder.reset(frame, this.#incoming.readHeader(frame, HEADER_OFFSET, end), end)
    decoder.refs = this.#incoming.refs
    decoder.refCount = this.#incoming.count
    return [decoder.read(), decoder.read(), decoder.position]
  }
}

function comparisons(): void {
  let current: Codec
  let released: Codec
  beforeAll(async () => {
    current = await loadCodec(fileURLToPath(new URL('../..', import.meta.url)))
    released = await loadCodec(releasedDirectory)
  })

  it('writes and reads the same frames, or fails in the same way', () => {
    const steps = fc.array(step, { minLength: 8, maxLength: 24 })
    const atomLimit = fc.constantFrom(undefined, undefined, 8, 300)
    const property = fc.property(steps, atomLimit, edits, (messages, peerAtoms, damage) => {
      const [link, releasedLink] = [new Link(current, peerAtoms), new Link(released, peerAtoms)]
      const expectSame = (run: (side: Link) => unknown): void =>
        expect(outcome(() => run(link))).toBe(outcome(() => run(releasedLink)))

      let parts: unknown[] = []
      let frame: Buffer = Buffer.alloc(0)
      for (const { kept, added, fails } of messages) {
        parts = [...parts.slice(0, kept), ...added]
        const previous = frame
        expectSame((side) => {
          frame = side.write((fails ? [...parts, Symbol()] : parts) as Term)
          return frame
        })
        if (frame !== previous) expectSame((side) => side.read(frame))
      }

      for (let end = HEADER_OFFSET; end < Math.min(frame.length, 20); end++) expectSame((side) => side.read(frame, end))
      const start = applyEdits(frame.subarray(0, 20), damage)
      expectSame((side) => side.read(Buffer.concat([start, frame.subarray(20)])))
    })
    // Each run has many messages.
    fc.assert(property, { numRuns: Math.ceil(numRuns / 4) })
  })
}

const title = `a link's atom cache, compared with that of ${LAST_RELEASE} (seed ${seed})`
if (existsSync(releasedDirectory)) describe(title, comparisons)
else describeSkipped(title, ['the released build'], comparisons)
