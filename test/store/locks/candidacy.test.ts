import { setImmediate } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { Candidacy } from '../../../src/store/locks/candidacy.ts'
import type { Roles } from '../../../src/store/locks/roles.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A candidacy that gets its role at once. The test ends each tenure, and each retry has its longest delay. */
async function startCandidacy() {
  const random = vi.spyOn(Math, 'random').mockReturnValue(1)
  onTestFinished(() => random.mockRestore())

  const clock = new FakeClock()
  const tenures: Deferred<void>[] = []
  const [abort, failed] = [vi.fn(), vi.fn()]
  const roles = {
    ready: async () => {},
    hold: (_kind: string, _name: string, use: (request: object) => unknown) => use({ abort }),
  } as unknown as Roles
  const use = (): Promise<void> => {
    const tenure = deferred()
    tenures.push(tenure)
    return tenure.promise
  }
  const candidacy = new Candidacy(roles, clock, ['leader', 'main'], use, failed)
  await setImmediate()

  const endTenure = (error?: Error): Promise<void> => {
    if (error === undefined) tenures.at(-1)?.resolve()
    else tenures.at(-1)?.reject(error)
    return setImmediate()
  }
  /** Ends the tenure, and returns the time until the next one. */
  const retryDelay = async (error?: Error): Promise<number> => {
    const [endedAt, count] = [clock.now(), tenures.length]
    for (await endTenure(error); tenures.length === count && clock.pending > 0; await setImmediate()) clock.advance(500)
    return clock.now() - endedAt
  }
  return { abort, candidacy, clock, endTenure, failed, retryDelay, tenures }
}

it('queues again after each loss, with a delay that doubles up to 30 s', async () => {
  const { retryDelay } = await startCandidacy()
  for (const delayMs of [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]) expect(await retryDelay()).toBe(delayMs)
})

it('resets the delay only after an attempt that has lasted 30 s', async () => {
  const { clock, retryDelay } = await startCandidacy()
  await retryDelay()
  clock.advance(29_999)
  expect(await retryDelay()).toBe(1000)
  clock.advance(30_000)
  expect(await retryDelay()).toBe(500)
  expect(await retryDelay()).toBe(1000)
})

it('retries after any failure, but does not report an outage', async () => {
  const { failed, retryDelay, tenures } = await startCandidacy()
  const crash = new Error('crash')
  await retryDelay(new TsunagiError('ERR_NO_QUORUM', 'outage'))
  await retryDelay(new TsunagiError('ERR_NO_LOADER', 'outage'))
  await retryDelay(crash)
  expect([tenures.length, failed.mock.calls]).toEqual([4, [[crash]]])
})

it('ends silently when the store has closed', async () => {
  const { clock, endTenure, failed } = await startCandidacy()
  await endTenure(new TsunagiError('ERR_CLOSED', 'closed'))
  expect([clock.pending, failed.mock.calls]).toEqual([0, []])
})

it('gives up the role when it is closed, and waits until its holder has stopped', async () => {
  const { abort, candidacy, endTenure, failed } = await startCandidacy()
  const closed = candidacy.close().then(() => 'closed')
  expect(abort.mock.calls).toMatchObject([[{ code: 'ERR_CLOSED' }]])
  expect(await Promise.race([closed, setImmediate('waiting')])).toBe('waiting')

  await endTenure(new Error('aborted'))
  expect([await closed, failed.mock.calls]).toEqual(['closed', []])
})

it('cancels its retry when it is closed', async () => {
  const { candidacy, clock, endTenure, tenures } = await startCandidacy()
  await endTenure()
  void candidacy.close()
  await setImmediate()
  expect([clock.pending, tenures.length]).toEqual([0, 1])
})
