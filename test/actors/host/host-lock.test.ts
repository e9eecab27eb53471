import { expect, it, vi } from 'vitest'
import { type Store, storeInternals } from '../../../src/store/store.ts'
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
