import { expect, it } from 'vitest'
import { compareKeys, rangeAfter, selectRange } from '../../../src/actors/api/key-order.ts'
import { StorageActor, type StorageListOptions } from '../../../src/actors/api/storage-actor.ts'

it('orders keys like their UTF-8 bytes', () => {
  const keys = ['\u{1F600}', '\uE000', 'ab', 'a', '9', '10', '', '\u{1F601}']
  expect(keys.toSorted(compareKeys)).toEqual(keys.toSorted((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b))))
})

it.each([false, true])('continues a range after a page without a gap or a repeat (reverse: %s)', (reverse) => {
  const entries = ['a', 'b', 'b\0', 'c', 'd'].map((key): [string, number] => [key, 1])
  const range = { start: 'a', end: 'z', limit: 4, reverse }
  const page = selectRange(entries, { ...range, limit: 2 })
  const rest = selectRange(entries, rangeAfter(range, page[1]![0], 2))
  expect([...page, ...rest]).toEqual((reverse ? entries.toReversed() : entries).slice(0, 4))
})

class Notes extends StorageActor {
  async keys(options: StorageListOptions): Promise<string> {
    for (const key of ['c', 'b2', 'a', 'b1', 'b3', 'gone']) this.storage.put(key, 0)
    this.storage.delete('gone')
    return [...(await this.storage.list(options)).keys()].join(' ')
  }
}

it.each<[StorageListOptions, string]>([
  [{}, 'a b1 b2 b3 c'],
  [{ start: 'b1', end: 'b3' }, 'b1 b2'],
  [{ prefix: 'b', start: 'a', end: 'd' }, 'b1 b2 b3'],
  [{ prefix: 'b', start: 'b2', end: 'b3' }, 'b2'],
  [{ prefix: 'b', start: 'c' }, ''],
  [{ prefix: 'b', reverse: true, limit: 2 }, 'b3 b2'],
])('storage.list(%j) has the keys "%s"', async (options, keys) => {
  expect(await new Notes().keys(options)).toBe(keys)
})
