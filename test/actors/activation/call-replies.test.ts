import { expect, it } from 'vitest'
import { REPEATED } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import { ADDRESS, answersOf, type Body, fail, startLoneHost } from '../lone-host.ts'

const read: Body = () => 'read'
const write: Body = ({ state }) => state.items.push('item')

it.for([
  ['lets later calls pass if its caller has given up', true, 'ran'],
  ['keeps its place if it will be sent again', false, 'again'],
] as const)('an abandoned call does not run, and %s', async ([, isWithdrawn, answer]) => {
  const { occupy, send } = startLoneHost()
  const finish = await occupy()
  const abandoned = Object.assign(send(undefined, { previous: 1 }), { isCanceled: true, isWithdrawn })
  const next = send(undefined, { previous: 2 })
  await finish()
  expect(answersOf([abandoned, next])).toEqual(['again', answer])
})

it('a call that has run gets its earlier reply, once that reply is committed', async () => {
  const { call, holdCommits, send, settle } = startLoneHost()
  await call(() => 'earlier')
  const commit = holdCommits()
  const repeated = send(() => 'later', { number: 1 })
  await settle()
  expect(repeated.answer).toBe('pending')

  await commit()
  expect(repeated.answer).toBe('earlier')
})

it.for([
  ['not stored for a read', read, 0, 'ran again'],
  ['stored for a change', write, 0, 1],
  ['stored for a repeated read', read, REPEATED, 'read'],
] as const)('a reply is %s', async ([, body, flags, answer]) => {
  const { call, store } = startLoneHost()
  await call(body, { flags })
  expect(await startLoneHost({ store }).call(() => 'ran again', { number: 1 })).toBe(answer)
})

it.for([
  ['keeps its result', read, 'read'],
  ['does not keep its error', fail, 'ran again'],
] as const)('a call that is canceled while it runs %s for another attempt', async ([, body, answer]) => {
  const { call, send, settle } = startLoneHost()
  const { promise, resolve } = deferred()
  const canceled = send((self) => promise.then(() => body(self)))
  await settle()
  canceled.isCanceled = true
  resolve()
  expect(await call(() => 'ran again', { number: 1 })).toBe(answer)
})

it.for([
  ['drops a large reply', 5000, 2, 1],
  ['drops a small reply', 10, 2, 0],
  ['leaves a large reply', 5000, 1, 0],
] as const)('the commits for a receipt that %s', async ([, length, oldest, commits]) => {
  const { call, countCommits, host } = startLoneHost()
  await call((self) => write(self) && 'x'.repeat(length))
  expect(await countCommits(() => host.find(ADDRESS)?.acknowledge(1, oldest))).toBe(commits)
})

it('a receipt causes no commit while the actor stops', async () => {
  const { call, countCommits, host } = startLoneHost({ onStop: () => deferred().promise })
  await call((self) => write(self) && 'x'.repeat(5000))
  void host.release(ADDRESS)
  expect(await countCommits(() => host.find(ADDRESS)?.acknowledge(1, 2))).toBe(0)
})
