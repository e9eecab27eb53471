import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ADDRESS, startLoneHost } from '../lone-host.ts'

const GRACE_MS = 1000

/** The last host of its class, with an actor that is running a method. */
async function busyHost() {
  const lone = startLoneHost({ gracePeriod: GRACE_MS, isLastHost: true })
  await lone.pass(5000)
  const finish = await lone.occupy()
  const { departure } = lone.host
  return { ...lone, finish, isOver: () => !departure.has('background'), leave: () => departure.advance('grace') }
}

it('lasts for the turns that were running or queued at its start, but not for later ones', async () => {
  const { finish, isOver, leave, occupy } = await busyHost()
  const finishQueued = await occupy()
  leave()
  await occupy()
  await finish()
  expect(isOver()).toBe(false)

  await finishQueued()
  expect(isOver()).toBe(true)
})

it('lasts for a turn that has arrived while background work was running', async () => {
  const { call, finish, isOver, leave, occupy, settle } = await busyHost()
  const work = deferred()
  await finish()
  await call((self) => void self.runInBackground(() => work.promise))
  leave()
  await occupy()
  work.resolve()
  await settle()
  expect(isOver()).toBe(false)
})

it('does not last for a turn whose actor has stopped', async () => {
  const { host, isOver, leave } = await busyHost()
  leave()
  host.evict(ADDRESS)
  expect(isOver()).toBe(true)
})

it.for(['a turn', 'background work'])("waits for %s no longer than its class's `gracePeriod`", async (what) => {
  const { finish, isOver, leave, pass, send } = await busyHost()
  send((self) => void self.runInBackground(() => deferred().promise))
  leave()
  if (what === 'background work') await finish()
  await pass(GRACE_MS - 1)
  expect(isOver()).toBe(false)
  await pass(1)
  expect(isOver()).toBe(true)
})
