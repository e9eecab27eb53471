import { expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { adoptDataLoss, encodeDataLoss } from '../../../src/observe/report/report-service.ts'
import { FakeClock } from '../../../src/testing/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { openScene, reported } from '../fake-time-scene.ts'

function reportLoss(conditions: Conditions): void {
  const loss = { message: 'the server has lost writes', reason: 'at least 1', advice: 'Check its persistence.' }
  conditions.report({ kind: 'store-rewound', subject: 'shop', ...loss })
}

it('a loss that one node notices is a warning on every node, until it is dismissed', async () => {
  const { a, b, elapse } = await openScene()
  reportLoss(b.conditions)
  await elapse(10)
  for (const node of [a, b]) expect(reported(node)).toEqual(['the server has lost writes: at least 1'])

  const observatory = openObservatory(a, { actions: true })
  expect(observatory.section('overview').verdict.problems).toContainEqual(
    expect.objectContaining({ kind: 'at-risk', level: 'warning', dismissible: ['store-rewound'] }),
  )
  await observatory.act({ action: 'dismiss', peer: 'store-rewound' })
  await elapse(1)
  expect([a, b].flatMap(reported)).toEqual([])
})

it('a node that joins later inherits the warning', async () => {
  await using cluster = await Cluster.create()
  reportLoss((await cluster.start('old')).conditions)
  const replacement = await cluster.join('new')
  await expect.poll(() => reported(replacement), { timeout: 10_000 }).toHaveLength(1)
})

it('the warning ends ten minutes after the loss, however late a node has learned of it', () => {
  const clock = new FakeClock()
  const [first, second] = [new Conditions(clock), new Conditions(clock)]
  reportLoss(first)
  clock.advance(599_000)
  adoptDataLoss(second, encodeDataLoss(first.list()[0]!, clock.now()), clock.now())
  expect(second.list()).toEqual(first.list())
  clock.advance(1000)
  expect([...first.list(), ...second.list()]).toEqual([])
})

it("the only copy of node-cron's claims is not at risk", async () => {
  const { a, elapse, elapseUntil } = await openScene()
  await elapseUntil(Promise.all(['node-cron', 'shop'].map((name) => a.store({ name }).put('key', 1))))
  await elapse(75)
  expect(reported(a)).toEqual([expect.stringContaining('store shop has only one copy')])
})
