import { describe, expect, it } from 'vitest'
import { heapLimitBytes } from '../../../src/base/heap.ts'
import { tuple } from '../../../src/erlang/term/index.ts'
import { encodeValue, FrozenValues, StoredEntry } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const version = new Version(1, 'a', 1)
const long = (text: string) => encodeValue({ text: text.padEnd(1000, 'x') }, {})

describe('a stored entry', () => {
  it.each([0, 1, 100, 200, 1000])('returns the bytes of a value of %i bytes', (length) => {
    const bytes = Uint8Array.from({ length }, (_, i) => i)
    const entry = new StoredEntry(new FrozenValues({}), 'k', version, bytes, undefined, undefined)
    expect(Buffer.compare(entry.bytes, bytes)).toBe(0)
    expect(entry.size).toBe(length + 1)
  })

  it('shares one deeply frozen copy of a value that contains a tuple', () => {
    const entry = new StoredEntry(
      new FrozenValues({}),
      'k',
      version,
      encodeValue([tuple({})], {}),
      undefined,
      undefined,
    )
    const [pair] = entry.value as [[object]]
    expect([pair, pair[0]].map(Object.isFrozen)).toEqual([true, true])
    expect(entry.value).toBe(entry.value)
  })

  it('drops its decoded value if it is not read for a while', () => {
    const clock = new FakeClock()
    const values = new FrozenValues({}, clock)
    const entries = ['used', 'unused', 'short'].map((key) => {
      const value = { text: key.padEnd(key === 'short' ? 5 : 1000, 'x') }
      return new StoredEntry(values, key, version, encodeValue(value, {}), undefined, undefined)
    })
    const before = entries.map(({ value }) => value)
    for (let i = 0; i < 100; i++) {
      clock.advance(250)
      expect(entries[0]?.value).toBe(before[0])
    }
    expect(entries.map(({ value }, i) => value === before[i])).toEqual([true, false, true])
    expect(entries.map(({ value }) => value)).toEqual(before)
  })

  it('keeps its decoded value for 10 s after a read, even if it is the only entry', () => {
    const clock = new FakeClock()
    const entry = new StoredEntry(new FrozenValues({}, clock), 'k', version, long('v'), undefined, undefined)
    const { value } = entry
    clock.advance(9_900)
    expect(entry.value).toBe(value)
    clock.advance(10_000)
    expect(entry.value).toBe(value)
    clock.advance(20_000)
    expect(entry.value).not.toBe(value)
    clock.advance(20_000)
    expect(clock.pending).toBe(0)
  })

  it('drops its decoded value early if decoded values would fill the heap', () => {
    const values = new FrozenValues({}, new FakeClock())
    const [first, second] = ['a', 'b'].map((key) =>
      Object.defineProperty(new StoredEntry(values, key, version, long(key), undefined, undefined), 'size', {
        value: heapLimitBytes() / 2,
      }),
    )
    const before = [first?.value, second?.value]
    expect(second?.value).toBe(before[1])
    expect(first?.value).not.toBe(before[0])
  })

  it('drops its bytes, remembers their size, and can restore them', () => {
    const clock = new FakeClock()
    let canDrop = false
    const rules = { isExempt: (key: string) => key === 'exempt', canDrop: () => canDrop }
    const values = new FrozenValues({}, clock, rules)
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
    const values = new FrozenValues({}, clock, { isExempt: () => false, canDrop: () => true })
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
    const values = new FrozenValues({}, clock, { isExempt: () => false, canDrop: () => true })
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
