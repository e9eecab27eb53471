import { expect, it } from 'vitest'
import { heal, keyValues, POLL, split, takeAll, write } from '../store/services/service-partition.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

describeReleased('a service that is partitioned between the released build and today', (released) => {
  it.each([
    { title: 'the released node is the loader', isLoaderReleased: true },
    { title: "today's node is the loader", isLoaderReleased: false },
  ])('keeps the changes of both sides if $title', { timeout: 120_000 }, async ({ isLoaderReleased }) => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const current = await cluster.start('current')
    const loader = isLoaderReleased ? [old.name, current.name] : [current.name, old.name]
    for (const node of [old, current]) await node.store({ heartbeat: 100, loader }).ready()
    await heal(old, current)
    const oldService = old.store().service('data', keyValues(takeAll))
    current.store().service('data', keyValues(takeAll))
    await write(old, { a: 0, b: 0 })
    await old.store().put('copied', true, { durability: 'all' })

    await split(old, current)
    await write(old, { old: 1, a: null })
    await write(current, { current: 1, b: null })
    await heal(old, current)

    await oldService.close()
    await expect.poll(() => write(old), POLL).toEqual({ old: 1, current: 1 })
  })
})
