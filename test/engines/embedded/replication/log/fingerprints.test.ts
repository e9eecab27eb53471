import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import {
  Fingerprints,
  Sketch,
  seedOf,
  type Turns,
} from '../../../../../src/engines/embedded/replication/log/fingerprints.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const VECTOR = [new Version(1, 'a', 1000)]

const entry = (key: string, sequence: number, loader = 'a') =>
  ({ key, size: 10, version: new Version(1, loader, sequence) }) as StoredEntry
const numbered = (length: number) => Array.from({ length }, (_, i) => entry(`k${i}`, i + 1))
const emptySketch = (capacity: number) => new Sketch(new Int32Array(Sketch.wordsFor(capacity)))

function finish<Result>(turns: Turns<Result>): Result {
  for (;;) {
    const { done, value } = turns.next()
    if (done) return value
  }
}

function scan(entries: StoredEntry[], seed = 1): Fingerprints {
  const fingerprints = new Fingerprints(entries, 7)
  finish(fingerprints.scan(VECTOR, seed, Number.POSITIVE_INFINITY))
  return fingerprints
}

it("an entry that the other side's vector does not cover is a difference", () => {
  const own = scan([entry('later', 1001), entry('last seen', 1000), entry('other leader', 1, 'b')])
  expect([[...own.differences.keys()], own.differingBytes, own.seen]).toEqual([['later', 'other leader'], 20, 1])
})

it('a scan takes one turn per batch, and ends early once it has found too many differences', () => {
  const run = (maxDifferences: number) => {
    const own = new Fingerprints(numbered(30), 10)
    return { turns: 1 + [...own.scan([], 1, maxDifferences)].length, found: own.differences.size }
  }
  expect([run(30), run(10)]).toEqual([
    { turns: 3, found: 30 },
    { turns: 2, found: 20 },
  ])
})

it('a sketch finds exactly the entries that only one side has, after which the checksums agree', () => {
  const shared = numbered(200)
  // Some differ only in their version, and some only in their key.
  const unshared = ['x', 'y'].map((name, side) =>
    Array.from({ length: 50 }, (_, i) => (i % 2 ? entry(`both${i}`, 300 + side) : entry(`${name}${i}`, 400))),
  )
  const sides = unshared.map((own) => scan([...own, ...shared]))
  const sketch = emptySketch(100)
  for (const side of sides) finish(side.addTo(sketch))
  const prefixes = sketch.drain() as Int32Array

  const checksums = sides.map((side) => finish(side.select(prefixes)))
  expect(sides.map(({ differences }) => [...differences.values()])).toEqual(unshared)
  expect(checksums[0]).toBe(checksums[1])
})

it('a sketch that is too small lists nothing', () => {
  const sketch = emptySketch(16)
  finish(scan(numbered(500)).addTo(sketch))
  expect(sketch.drain()).toBeUndefined()
})

it('a sketch with a fingerprint in only one of its rows is rejected, although it never empties', () => {
  const sketch = emptySketch(16)
  sketch.toggle(1, 2)
  sketch.words.fill(0, sketch.words.length / 3)
  expect(sketch.drain()).toBeUndefined()
})

// The expected values were computed by 1.0.0. With any others, every comparison with it ends in a full transfer.
it('sketches and checksums are the same as those of released nodes', () => {
  const entries = [1, 2, 3].map((sequence) => entry(`ключ ${sequence}`, sequence))
  const own = scan(entries, seedOf('a#1', 1))
  const sketch = emptySketch(16)
  finish(own.addTo(sketch))

  expect(createHash('sha256').update(sketch.words.join()).digest('hex').slice(0, 16)).toBe('7904fcf9891364c5')
  expect(finish(own.select(new Int32Array()))).toBe(7505352571048633)
})
