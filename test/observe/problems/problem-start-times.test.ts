/** @module-tag long */
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { getVitals } from '../../../src/observe/report/vitals.ts'
import { range } from '../../actors/hosts.ts'
import { openScene } from '../fake-time-scene.ts'

it('problems date from when they began, and are reported within 45 s', async () => {
  const { a, elapse } = await openScene()
  a.expose({ shop: { pay: () => Promise.reject(new Error('down')), hang: () => deferred().promise } })
  const shop = a.proxy('shop', { timeout: 10_000 })
  await elapse(1)

  const startedAt = a.clock.now()
  const sleeper = a.spawn(() => deferred<void>().promise, { name: 'orders' })
  for (const i of range(1000)) a.send(sleeper, i)
  await elapse(40, () => Promise.all([shop.pay?.(), shop.hang?.()]))

  const conditions = a.conditions.list().filter(({ kind }) => kind !== 'single-copy')
  expect(conditions.map(({ message }) => message).sort()).toEqual([
    'calls to shop:hang/0 keep timing out',
    'shop.pay() fails on nearly every call',
  ])
  for (const { message, since } of conditions) expect(since - startedAt, message).toBeLessThanOrEqual(1000)
  // Nobody has observed the node yet.
  expect(new Map(getVitals(a).onsets.all).get('mailbox orders')).toBeLessThanOrEqual(startedAt + 5000)
  a.exit(sleeper, 'done')
})
