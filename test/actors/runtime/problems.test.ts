import { describe, expect, it } from 'vitest'
import { WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import { defineTask } from '../../../src/index.ts'
import { range } from '../hosts.ts'
import { ADDRESS, fail, startLoneHost } from '../lone-host.ts'

it('reports an alarm from its third failure until it is canceled', async () => {
  const { call, conditions, deliver, pass, settle } = startLoneHost({ onAlarm: fail })
  async function failThrice(): Promise<unknown[]> {
    const reports: string[][] = []
    await call((self) => self.setAlarm(0))
    for (const _ of range(3)) {
      deliver(WAKE_METHOD)
      await settle()
      reports.push(conditions.list().map(({ kind, since }) => `${kind} since ${since}`))
      await pass(1000)
    }
    return reports
  }

  expect(await failThrice()).toEqual([[], [], ['failing-alarm since 2000']])
  await call((self) => self.setAlarm(null))
  expect(await failThrice()).toEqual([[], [], ['failing-alarm since 5000']])
})

describe('a call that joins a long queue', () => {
  it.for([
    ['reports ten calls that have waited for two seconds', 10, 2000, 1000, true],
    ['does not report a shorter wait', 10, 1999, 0, false],
    ['does not report fewer calls', 9, 2000, 0, false],
    ['does not report a wait that one turn explains', 10, 2000, 1001, false],
  ] as const)('%s', async ([, count, waitMs, runningMs, isReported]) => {
    const { conditions, occupy, send, time } = startLoneHost()
    const finish = await occupy()
    send(() => deferred().promise)
    range(count).map(() => send())
    time.advance(waitMs - runningMs)
    await finish()
    time.advance(runningMs)

    send()
    expect(conditions.has('backlogged-actor')).toBe(isReported)
  })

  it('updates the report once per second', async () => {
    const { conditions, occupy, send, time } = startLoneHost()
    const finish = await occupy()
    send(() => deferred().promise)
    range(10).map(() => send())
    time.advance(60_000)
    await finish()

    const reasons = [...range(21).map(() => 1000), 999, 1].map((ms) => {
      time.advance(ms)
      send()
      return conditions.list().find(({ kind }) => kind === 'backlogged-actor')?.reason
    })
    expect(reasons.slice(-3).map((reason) => Number.parseInt(reason ?? '', 10))).toEqual([30, 30, 32])
  })
})

it('logs an unknown task once a minute for each name', async () => {
  const { call, host, store } = startLoneHost()
  await call((self) => {
    for (const name of ['send', 'bill']) defineTask(self as never, name, () => {}).schedule(undefined, { delay: 1000 })
  })
  await host.release(ADDRESS)

  const next = startLoneHost({ store, onStart: (self) => defineTask(self as never, 'other', () => {}) })
  await next.call(undefined, { caller: 2 })
  for (const _ of range(60)) await next.pass(1000)
  expect(next.logged).toHaveLength(2)
  await next.pass(1000)
  expect(next.logged).toHaveLength(4)
})
