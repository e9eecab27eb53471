import { expect, it } from 'vitest'
import { estimateBytes } from '../../src/base/estimate-bytes.ts'

const bytes = new Uint8Array(10_000)
const cycle: unknown[] = [bytes, bytes]
cycle.push(cycle)

it.each<[string, unknown]>([
  ['a Latin-1 string', 'é'.repeat(10_000)],
  ['a two-byte string', 'あ'.repeat(5000)],
  ['an ArrayBuffer', bytes.buffer],
  ['nested values', { list: [new Set([bytes])] }],
  ['the keys and values of a Map', new Map([['k'.repeat(5000), 'v'.repeat(5000)]])],
  ['many small values', new Array(625).fill(0)],
  ['shared and cyclic objects only once', cycle],
])('counts %s', (_, value) => {
  expect(Math.floor(estimateBytes(value) / 1000)).toBe(10)
})
