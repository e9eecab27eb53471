import { expect, it } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { CallDurations } from '../../../src/erlang/process/call-durations.ts'
import { MAX_TARGETS_PER_KIND, ResponseTimes } from '../../../src/erlang/process/response-times.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('response times are kept for a limited number of targets of each kind, and no call is lost', () => {
  const times = new ResponseTimes(new FakeClock())
  const undef = new TsunagiError('ERR_RPC_UNDEF', 'undefined')
  times.record('rpc', 'm', 'typo', 1, 'error', undef)
  for (let i = 1; i < MAX_TARGETS_PER_KIND + 2; i++) times.record('rpc', 'm', `f${i}`, 1, 'ok')
  times.record('rpc', 'm', 'other_typo', 1, 'error', undef)
  times.record('rpc', 'm', 'f1', 4, 'rejected')
  times.record('server', 'cache', '', 1, 'timeout')

  const report = times.report()
  expect(report).toHaveLength(MAX_TARGETS_PER_KIND + 2)
  expect([...report.slice(0, 2), ...report.slice(-2)]).toMatchObject([
    { method: '(undefined)', error: 2 },
    { method: 'f1', ok: 1, error: 1, totalMs: 5 },
    { module: '(other)', ok: 2, error: 0 },
    { module: 'cache', timeout: 1 },
  ])
})

it('call durations are recorded until their last user has left', () => {
  const durations = new CallDurations(new FakeClock())
  const heard: string[] = []
  const record = (ms: number): void => durations.record('call', ms, 'ok', 'target')
  record(1)
  const leaveFirst = durations.enable((_, ms) => heard.push(`first ${ms}`))
  const leaveSecond = durations.enable((_, ms) => heard.push(`second ${ms}`))
  record(2)
  leaveFirst()
  leaveFirst()
  record(4)
  leaveSecond()
  record(8)
  expect(heard).toEqual(['first 2', 'second 2', 'second 4'])
  expect(durations.report()).toMatchObject([{ kind: 'call', result: 'ok', totalMs: 6 }])
})
