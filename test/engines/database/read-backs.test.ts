import { expect, test } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ReadBacks } from '../../../src/engines/database/read-backs.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'

/** Starts a write for each key. `finish` ends one write's own wait, and the key `loading` has no copy yet. */
function startWrites(keys: string[]) {
  const reads = keys.map(() => deferred())
  const readBacks = new ReadBacks({
    catchUp: (version: number) => reads[version]?.promise,
    hasApplied: (_version: number, [key]: string[]) => key !== 'loading',
  } as never)
  const resolved: string[] = []
  const writes = keys.map((key, version) => readBacks.wait(version, [key]).then(() => resolved.push(key)))

  return async function finish(index: number) {
    reads[index]?.resolve()
    await writes[index]
    return resolved
  }
}

test('a write that has been read back resumes the earlier writes first, without waiting for their reads', async () => {
  const finish = startWrites(['a', 'b', 'c'])
  expect(await finish(1)).toEqual(['a', 'b'])
  expect(await finish(0)).toEqual(['a', 'b'])
  expect(await finish(2)).toEqual(['a', 'b', 'c'])
})

test('a write whose copy is loading keeps waiting, and delays no other write', async () => {
  const finish = startWrites(['loading', 'a', 'b'])
  expect(await finish(2)).toEqual(['a', 'b'])
  expect(await finish(0)).toEqual(['a', 'b', 'loading'])
})

test.each([
  ['ERR_STORE_REFUSED', 'ERR_TIMEOUT'],
  ['ERR_NO_QUORUM', 'ERR_NO_QUORUM'],
] as const)('a read that fails with %s fails its write with %s, because the write may exist', async (cause, code) => {
  const readBacks = new ReadBacks({ catchUp: () => Promise.reject(new StoreError(cause, 'failed')) } as never)
  await expect(readBacks.wait(1, ['a'])).rejects.toMatchObject({ code })
})
