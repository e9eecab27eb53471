import { describe, expect, it } from 'vitest'
import { heapLimitBytes } from '../../../src/base/heap.ts'
import { encodeValue, StoredEntry, ValueDecoder } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const version = new Version(1, 'a', 1)
const long = (text: string) => encodeValue({ text: text.padEnd(1000, 'x') }, {})

class CountingDecoder extends ValueDecoder {
  #count = 0

  override read(bytes) {
    this.#count++
    return super.read(bytes)
  }

  /** Reads an entry's value, and returns whether it had to be decoded. */
  decodes(entry) {
    const before = this.#count
    return entry.value !== undefined && this.#count > before
  }
}

describe('a stored entry', () => {
  it.each([0, 1, 100, 200, 1000])('returns the bytes of a value of %i bytes', (length) => {
    const bytes = Uint8Array.from({ length }, (_, i) => i)
    const entry = new StoredEntry(new ValueDecoder({}), 'k', version, bytes, undefined, undefined)
    expect(Buffer.compare(entry.bytes, bytes)).toBe(0)
    expect(entry.size).toBe(length + 1)
  })

  it('drops its decoded value if it is not read for a while', () => {
    const clock = new FakeClock()
    const values = new CountingDecoder({}, clock)
    const entries = ['used', 'unused', 'short'].map((key) => {
      const value = { text: key.padEnd(key === 'short' ? 5 : 1000, 'x') }
      return new StoredEntry(values, key, version, encodeValue(value, {}), undefined, undefined)
    })
    const before = entries.map(({ value }) => value)
    for (let i = 0; i < 100; i++) {
      clock.advance(250)
      expect(values.decodes(entries[0])).toBe(false)
    }
    expect(entries.map((entry) => values.decodes(entry))).toEqual([false, true, false])
    expect(entries.map(({ value }) => value)).toEqual(before)
  })

  it('keeps its decoded value for 10 s after a read, even if it is the only entry', () => {
    const clock = new FakeClock()
    const values = new CountingDecoder({}, clock)
    const entry = new StoredEntry(values, 'k', version, long('v'), undefined, undefined)
    const decodesAfter = (ms: number) => {
      clock.advance(ms)
      return values.decodes(entry)
    }
    expect([0, 9_900, 10_000, 20_000].map(decodesAfter)).toEqual([true, false, false, true])
    clock.advance(20_000)
    expect(clock.pending).toBe(0)
  })

  it('drops its decoded value early if decoded values would fill the heap', () => {
    const values = new CountingDecoder({}, new FakeClock())
    const [first, second] = ['a', 'b'].map((key) =>
      Object.defineProperty(new StoredEntry(values, key, version, long(key), undefined, undefined), 'size', {
        value: heapLimitBytes() / 2,
      }),
    )
    expect([first, second, second, first].map((entry) => values.decodes(entry))).toEqual([true, true, false, true])
  })

  it('drops its bytes, remembers their size, and can restore them', () => {
    const clock = new FakeClock()
    let canDrop = false
    const rules = { isExempt: (key: string) => key === 'exempt', canDrop: () => canDrop }
    const values = new ValueDecoder({}, clock, rules)
    const make = (key: string, bytes: Uint8Array) => new StoredEntry(values, key, version, bytes, undefined, undefined)
    const [entry, exempt, short] = [make('k', long('v')), make('exempt', long('v')), make('short', encodeValue(1, {}))]
    const { size, value } = entry
    const missing = () => [entry, exempt, short].map(({ missingBytes }) => missingBytes)
    clock.advance(30_000)
    expect(missing()).toEqual([undefined, undefined, undefined])
    canDrop = true
    clock.advance(20_000)
    const { length } = long('v')
    expect(missing()).toEqual([length, undefined, undefined])
    expect([entry.value, entry.bytes.length, entry.size]).toEqual([undefined, 0, size])
    expect(entry.restore(new Uint8Array(3))).toBe(false)
    expect(entry.restore(long('v'))).toBe(true)
    expect([entry.value, entry.missingBytes]).toEqual([value, undefined])
    clock.advance(20_000)
    expect(entry.missingBytes).toBe(length)
  })

  it('drops its bytes slightly later if many other entries are due', () => {
    const clock = new FakeClock()
    const values = new ValueDecoder({}, clock, { isExempt: () => false, canDrop: () => true })
    const bytes = long('v')
    const entries = Array.from(
      { length: 25_000 },
      () => new StoredEntry(values, 'k', version, bytes, undefined, undefined),
    )
    const dropped = () => entries.filter(({ missingBytes }) => missingBytes !== undefined).length
    clock.advance(250)
    const steps = [0, 1, 2, 3].map(() => {
      clock.advance(250)
      return dropped()
    })
    expect(steps).toEqual([10_000, 20_000, 25_000, 25_000])
    expect(clock.pending).toBe(0)
  })

  it('stays in memory if the value that it replaces was read recently', () => {
    const clock = new FakeClock()
    const values = new ValueDecoder({}, clock, { isExempt: () => false, canDrop: () => true })
    const make = () => new StoredEntry(values, 'k', version, long('v'), undefined, undefined)
    let entry = make()
    expect(entry.value).toBeDefined()
    const kept: boolean[] = []
    for (let second = 0; second < 30; second += 3) {
      const next = make()
      next.replace(entry)
      entry = next
      clock.advance(3000)
      kept.push(entry.missingBytes === undefined)
    }
    expect(kept).toEqual([true, true, true, true, false, false, false, false, false, false])
  })
})
