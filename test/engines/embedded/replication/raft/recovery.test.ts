import { expect, it } from 'vitest'
import type { RecoverReply } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Recovery } from '../../../../../src/engines/embedded/replication/raft/recovery.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const term = (epoch: number) => ({ epoch, loader: 'a' })
const reply = (epoch: number, more = {}) => ({ recovered: true, currentTerm: term(epoch), ...more }) as RecoverReply

it("a voter recovers once a majority of recovered members has replied, and it has stored their leader's log", () => {
  const recovery = new Recovery(2)
  const isComplete = (epoch: number, storedIndex: number) =>
    recovery.isComplete({ term: term(epoch), termStart: 1, storedIndex, unanimous: false })

  recovery.replyReceived('a', reply(3, { leaderLast: new Version(3, 'a', 10) }), true)
  recovery.replyReceived('a', reply(3, { leaderLast: new Version(3, 'a', 20) }), true)
  recovery.replyReceived('stranger', reply(3), false)
  recovery.replyReceived('b', reply(3, { recovered: false }), true)
  expect(isComplete(3, 10)).toBe(false)

  expect(recovery.replyReceived('b', reply(2), true)).toEqual(term(3))
  // A later reply does not move the target, or a voter could never recover during frequent elections.
  expect(recovery.replyReceived('c', reply(9), true)).toBeUndefined()
  expect([isComplete(3, 9), isComplete(3, 10), isComplete(4, 10)]).toEqual([false, true, false])
})

it('after a unanimous election, a voter recovers with the first entry of the term, once a majority knows of it', () => {
  const recovery = new Recovery(2)
  const isComplete = (storedIndex: number) =>
    recovery.isComplete({ term: term(1), termStart: 5, storedIndex, unanimous: true })

  recovery.replyReceived('stranger', reply(1), false)
  expect(isComplete(5)).toBe(false)
  recovery.replyReceived('a', reply(1, { recovered: false }), true)
  expect([isComplete(4), isComplete(5)]).toEqual([false, true])
})
