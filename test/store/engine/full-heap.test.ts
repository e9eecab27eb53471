/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { StoredEntry, ValueDecoder } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'

const heap = vi.hoisted(() => ({ usedBytes: 0 }))
vi.mock('../../../src/base/heap.ts', () => ({ heapLimitBytes: () => 2 ** 30, heapUsedBytes: () => heap.usedBytes }))

/** Stores enough values for the heap to be measured again, and returns whether the last one has kept its buffer. */
function keepsBuffers(): boolean {
  const [values, version, bytes] = [new ValueDecoder({}), new Version(1, 'a', 1), new Uint8Array(4000)]
  const entries = Array.from({ length: 200 }, () => new StoredEntry(values, 'k', version, bytes, undefined, undefined))
  return entries.at(-1)?.bytes.buffer === bytes.buffer
}

it('keeps medium-sized values outside the heap once the heap is filling up', () => {
  expect(keepsBuffers()).toBe(false)
  heap.usedBytes = 2 ** 29
  expect(keepsBuffers()).toBe(true)
})
