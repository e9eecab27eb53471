import { expect, it } from 'vitest'
import { REPLY_TTL_MS, ReplyCache, type SavedReply } from '../../../src/actors/records/reply-cache.ts'
import { randomRuns } from '../../support/random-runs.ts'

const LARGE_REPLY = 'x'.repeat(4096)

/** What an actor must remember about one caller. */
interface Caller {
  /** The last call that has run or was rejected. */
  last: number
  /** The last call that is part of a commit. */
  lastStored: number
  usedAt: number
  /** The replies that the caller has not confirmed. */
  replies: SavedReply[]
}

const header = (caller: number, number: number, oldest = 1) => ({
  address: 'Log:a',
  caller,
  number,
  previous: number - 1,
  oldest,
  flags: 0,
})

it('keeps each reply until its caller confirms it or can no longer resend the call, and runs no call twice', () => {
  for (const random of randomRuns(40)) {
    let cache = new ReplyCache([])
    const callers = new Map<number, Caller>()
    let now = 0

    for (let i = 0; i < 60; i++) {
      const id = random.below(3)
      const caller = callers.get(id) ?? { last: 0, lastStored: 0, usedAt: now, replies: [] }
      const next = caller.last + 1
      const oldest = Math.max(1, next - random.below(5))
      const unconfirmed = caller.replies.filter(([number]) => number >= oldest)

      const step = random.pick(['call', 'call', 'call', 'call', 'reject', 'receipt', 'store', 'restart', 'wait'])
      if (step === 'call') {
        const [isError, isStored] = [random.chance(0.2), random.chance(0.5)]
        const outcome = random.chance(0.3) ? LARGE_REPLY : `reply ${i}`
        cache.add(header(id, next, oldest), isError, outcome, isStored, now)
        const replies: SavedReply[] = [...unconfirmed, [next, isError, outcome]]
        callers.set(id, { last: next, lastStored: isStored ? next : caller.lastStored, usedAt: now, replies })
      } else if (step === 'reject') {
        const number = oldest + random.below(3)
        cache.skip(header(id, number), now)
        if (number === next) callers.set(id, { ...caller, last: next })
      } else if (step === 'receipt') {
        cache.acknowledge(id, oldest)
        caller.replies = unconfirmed
      } else if (step === 'store' && caller.replies.length > 0) {
        const [number] = random.pick(caller.replies)
        expect(cache.store(header(id, number))).toBe(number > caller.lastStored)
        caller.lastStored = Math.max(caller.lastStored, number)
      } else if (step === 'restart') {
        cache = new ReplyCache(cache.toStored())
        for (const [id, { lastStored, usedAt, replies }] of callers) {
          const stored = replies.filter(([number]) => number <= lastStored)
          // A record has whole seconds, and rounding down would let a reply expire early.
          callers.set(id, { last: lastStored, lastStored, usedAt: Math.ceil(usedAt / 1000) * 1000, replies: stored })
          if (lastStored === 0) callers.delete(id)
        }
      } else if (step === 'wait') {
        now = random.chance(0.5)
          ? now + random.below(5000)
          : Math.max(now, caller.usedAt + REPLY_TTL_MS - random.below(2))
        cache.expire(now)
        for (const [id, { usedAt }] of callers) if (now >= usedAt + REPLY_TTL_MS) callers.delete(id)
      }

      const checked = random.chance(0.5) ? id : random.below(3)
      const { last = 0, lastStored = 0, replies = [] } = callers.get(checked) ?? {}
      const calls = Array.from({ length: last + 2 }, (_, i) => header(checked, i + 1))
      const large = replies.find(([, , outcome]) => outcome === LARGE_REPLY)
      const largeReplyIs = large && (large[0] <= lastStored ? 'stored' : 'in-memory')
      expect({
        decisions: calls.map((call) => cache.check(call)),
        passed: calls.filter((call) => cache.hasPassed(call)).length,
        large: [cache.findUnconfirmed(checked), cache.storesLargeReply(checked)],
      }).toEqual({
        decisions: calls.map(({ number }) =>
          number === last + 1 ? 'run' : (replies.find((reply) => reply[0] === number) ?? 'out-of-order'),
        ),
        passed: last,
        large: [largeReplyIs, largeReplyIs === 'stored'],
      })
    }
  }
})
