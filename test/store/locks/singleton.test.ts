import { setTimeout } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'

it("logs an error in a singleton's cleanup, but not its abort", async () => {
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store()
  const singletons = [
    store.singleton('broken', () => () => Promise.reject(new Error('cannot flush'))),
    store.singleton('aborted', ({ signal }) => setTimeout(60_000, undefined, { signal })),
  ]
  for (const singleton of singletons) {
    await expect.poll(() => singleton.isRunning, { timeout: 20_000 }).toBe(true)
    await singleton.close()
  }
  const failures = cluster.log.map(({ text }) => text).filter((text) => /singleton .* failed/.test(text))
  expect(failures).toEqual([expect.stringContaining('broken failed: cannot flush')])
})
