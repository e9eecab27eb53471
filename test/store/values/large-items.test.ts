/** @module-tag long */
import { expect, it } from 'vitest'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'

const MiB = 2 ** 20

const outcomes = (promises: Promise<unknown>[]) => Promise.all(promises.map((it) => it.catch((error) => error.code)))

describeEveryEngine('large values', (open) => {
  it('fail only the update whose result is too large', async () => {
    await using scene = await open()
    const results = [1, 2, 3, Buffer.alloc(65 * MiB)]
    const updates = results.map((result) =>
      scene.stores[0].update('key', () => result, { timeout: 60_000 }).then(({ value }) => value),
    )
    expect(await outcomes(updates)).toEqual([1, 2, 3, 'ERR_LIMIT'])
  })

  it('are all read if they do not fit in one reply', async () => {
    await using scene = await open()
    const keys = [...'abcdef']
    for (const key of keys) await scene.stores[2].put(key, key.repeat(3 * MiB))
    const values = await scene.stores[2].getMany<string>([...keys, 'missing'])
    expect(values.map((value) => value?.[0])).toEqual([...keys, undefined])
  })

  it('are rejected while 1 GiB of writes are pending', { timeout: 120_000 }, async () => {
    await using scene = await open()
    const [store] = scene.stores
    const [value, abort] = [Buffer.alloc(60 * MiB), new AbortController()]
    const writes = Array.from({ length: 18 }, () => store.put('key', value, { signal: abort.signal }))
    abort.abort({ code: 'aborted' })
    expect((await outcomes(writes)).slice(-2)).toEqual(['aborted', 'ERR_LIMIT'])
    await store.put('key', value.subarray(0, 5 * MiB), { timeout: 60_000 })
  })
})

it('a burst of updates holds only a few large results at a time', async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  let [held, mostHeld] = [0, 0]
  const change = () => {
    mostHeld = Math.max(mostHeld, ++held)
    return 'x'.repeat(MiB)
  }
  await Promise.all(
    Array.from({ length: 60 }, () => store.update('key', change, { timeout: 60_000 }).then(() => held--)),
  )
  expect(mostHeld).toBeLessThan(40)
})
