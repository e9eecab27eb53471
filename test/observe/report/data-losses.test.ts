import { expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { adoptDataLoss, encodeDataLoss } from '../../../src/observe/report/data-losses.ts'
import { ConflictWarnings } from '../../../src/store/engine/conflict-warnings.ts'
import { FakeClock } from '../../../src/testing/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { openScene, reported } from '../fake-time-scene.ts'

function discard(conditions: Conditions, store: string, key: string): void {
  const warnings = new ConflictWarnings(store, silentLogger, new FakeClock(), conditions)
  warnings.add({ key, bytes: undefined })
  warnings.flush()
}

it('a merge that discards a write is a warning on every node, until it is dismissed', async () => {
  const { a, b, cluster, elapse, elapseUntil } = await openScene()
  await elapseUntil(Promise.all([a, b].map((node) => node.store().ready({ nodes: 1 }))))
  cluster.partition([a])
  await elapseUntil(Promise.all([a, b].map((node) => node.store().put('order', node.name))))
  await elapseUntil(cluster.heal())
  await elapse(10)
  for (const node of [a, b]) expect(reported(node)).toEqual([expect.stringMatching(/merge discarded.*at least 1,/)])

  const observatory = openObservatory(a, { actions: true })
  expect(observatory.section('overview').verdict.problems).toContainEqual(
    expect.objectContaining({ kind: 'at-risk', level: 'warning', dismissible: ['discarded-writes'] }),
  )
  await observatory.act({ action: 'dismiss', peer: 'discarded-writes' })
  await elapse(1)
  expect([a, b].flatMap(reported)).toEqual([])
})

it('a node that joins later inherits the warning', async () => {
  await using cluster = await Cluster.create()
  discard((await cluster.start('old')).conditions, 'shop', 'order')
  const replacement = await cluster.join('new')
  await expect.poll(() => reported(replacement), { timeout: 10_000 }).toHaveLength(1)
})

it('the warning ends ten minutes after the loss, however late a node has learned of it', () => {
  const clock = new FakeClock()
  const [first, second] = [new Conditions(clock), new Conditions(clock)]
  discard(first, 'shop', 'order')
  clock.advance(599_000)
  adoptDataLoss(second, encodeDataLoss(first.list()[0]!, clock.now()), clock.now())
  expect(second.list()).toEqual(first.list())
  clock.advance(1000)
  expect([...first.list(), ...second.list()]).toEqual([])
})

it.each([
  ['tsunagi_actor_store', 'actor:Room:1', 1],
  ['tsunagi_actor_store', 'tasks:Room:1', 0],
  ['shop', 'tasks:1', 1],
  ['node-cron', 'invoices', 0],
])('in the store %s, discarding %s causes %i warnings', (store, key, count) => {
  const conditions = new Conditions(new FakeClock())
  discard(conditions, store, key)
  expect(conditions.list()).toHaveLength(count)
})

it("the only copy of node-cron's claims is not at risk", async () => {
  const { a, elapse, elapseUntil } = await openScene()
  await elapseUntil(Promise.all(['node-cron', 'shop'].map((name) => a.store({ name }).put('key', 1))))
  await elapse(75)
  expect(reported(a)).toEqual([expect.stringContaining('store shop has only one copy')])
})
