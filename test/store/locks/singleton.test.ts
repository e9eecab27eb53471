import { once } from 'node:events'
import { setTimeout } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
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

it.each(['ERR_CLOSED', 'ERR_NO_LOADER'] as const)('logs and restarts a singleton that fails with %s', async (code) => {
  await using cluster = await Cluster.create()
  let starts = 0
  const store = (await cluster.start('a')).store()
  store.singleton('job', () => {
    if (++starts === 1) throw new TsunagiError(code, 'another store is unusable')
  })
  await expect.poll(() => starts, { timeout: 10_000 }).toBe(2)
  expect(cluster.log.map(({ text }) => text)).toContainEqual(expect.stringContaining('another store is unusable'))
})

it.each(['leader', 'store', 'node'] as const)(
  'tells a leader that it has stepped down when the %s closes',
  async (what) => {
    await using cluster = await Cluster.create()
    await (await cluster.join('loader')).store().ready()
    const node = await cluster.join('a')
    const store = node.store()
    const leader = store.leader('billing')
    await once(leader, 'change')
    const changes: unknown[] = []
    leader.on('change', (name) => changes.push([name, leader.isSelf]))
    await { leader, store, node }[what].close()
    expect(changes).toEqual([[undefined, false]])
  },
)
