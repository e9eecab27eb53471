import { expect, it, vi } from 'vitest'
import { Actor } from '../../../src/index.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log, range } from '../hosts.ts'
import { startObservedHost } from '../observed-host.ts'

it('checks the lock of a host once for all the calls of a millisecond', async () => {
  const clock = new FakeClock()
  const { node, passUntil } = await startObservedHost({ Log }, {}, { clock })
  const where = () => node.actor<Log>('Log', 'a').where()
  await passUntil(where())
  clock.advance(1)
  using check = vi.spyOn(storeInternals(node.stores()[0] as Store).roles, 'check')

  await Promise.all(range(10).map(where))
  expect(check).toHaveBeenCalledOnce()
})

it('does not delay an alarm that became due while the only host was frozen', async () => {
  const onAlarm = vi.fn()
  class Reminder extends Actor {
    remindAt(time: number): void {
      this.setAlarm(time)
    }

    override onAlarm(): void {
      onAlarm()
    }
  }
  const clock = new FakeClock()
  const { cluster, node, pass, passUntil } = await startObservedHost({ Reminder }, {}, { clock })
  const { roles } = storeInternals(node.stores()[0] as Store)
  const locksBefore = roles.list
  await passUntil(node.actor<Reminder>('Reminder', 'a').remindAt(Date.now() + 2000))

  cluster.pause(node)
  await pass(9000)
  cluster.resume(node)
  await pass(6000)

  expect(roles.list).not.toEqual(locksBefore)
  expect(onAlarm).toHaveBeenCalledOnce()
})
