import { expect, it } from 'vitest'
import { ChildFailureLog } from '../../../../src/erlang/process/supervisor/failures.ts'

it('counts the crashes of a child until it has run for a minute', () => {
  const log = new ChildFailureLog()
  for (const at of [0, 59_999, 119_998]) log.crashed('top', 'worker', 'boom', at)
  expect(log.current(179_997)).toMatchObject([{ crashes: 3, firstAt: 0, lastAt: 119_998 }])
  log.crashed('top', 'worker', 'boom', 179_998)
  expect(log.current(179_998)).toMatchObject([{ crashes: 1, firstAt: 179_998 }])
  expect(log.current(239_998)).toEqual([])
})

it('remembers that a supervisor gave up until that supervisor is resolved', () => {
  const log = new ChildFailureLog()
  log.crashed('second', 'flaky', 'recovered', 0)
  for (const supervisor of ['first', 'second']) {
    log.crashed(supervisor, 'worker', `fatal in ${supervisor}`, 0)
    log.gaveUp(supervisor, 'worker')
  }
  expect([log.resolve('second'), log.resolve('second')]).toEqual(['fatal in second', undefined])
  expect(log.current(3_600_000)).toMatchObject([{ supervisor: 'first', gaveUp: true }])
})

it('keeps the 200 children that crashed last, newest first', () => {
  const log = new ChildFailureLog()
  for (const child of [...new Array(200).keys(), 0, 200]) log.crashed('top', `${child}`, 'boom', 0)
  const children = log.current(0).map(({ child }) => child)
  expect([children.length, children[0], children[1], children.at(-1)]).toEqual([200, '200', '0', '2'])
})
