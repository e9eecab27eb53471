import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Mailbox, type MailboxLimits, receive } from '../../../src/erlang/process/mailbox.ts'
import type { Term } from '../../../src/erlang/term/term.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, sum } from '../../support/random-runs.ts'

class TestMailbox extends Mailbox {
  limits: MailboxLimits = { mailboxMessages: 1000, mailboxBytes: 1000 }
}

const multipleOf = (divisor: number) => (message: Term) => (message as number) % divisor === 0

it('a mailbox is full exactly when its unread messages reach a limit, in whatever order the others were read', () => {
  for (const random of randomRuns(15)) {
    const mailbox = new TestMailbox()
    const [mailboxMessages, mailboxBytes] = [random.pick([3, 20, 100]), random.pick([100, 2000])]
    mailbox.limits = { mailboxMessages, mailboxBytes }
    const unread: { message: number; bytes: number }[] = []

    for (let message = 0; message < 150; message++) {
      if (random.chance(0.6)) {
        const room = mailboxBytes - sum(unread.map(({ bytes }) => bytes))
        const bytes = random.chance(0.1) ? Math.max(0, room + random.below(2)) : random.below(40)
        const fits = unread.length === 0 || (unread.length < mailboxMessages && bytes <= room)
        expect(mailbox.push(message, bytes)).toBe(fits)
        if (fits) unread.push({ message, bytes })
      } else {
        const match = multipleOf(1 + random.below(4))
        const index = unread.findIndex(({ message }) => match(message))
        expect(mailbox.take(match)?.message).toBe(index === -1 ? undefined : unread.splice(index, 1)[0]?.message)
      }
      expect([mailbox.length, mailbox.bytes]).toEqual([unread.length, sum(unread.map(({ bytes }) => bytes))])
    }

    mailbox.close()
    expect([mailbox.length, mailbox.bytes]).toEqual([0, 0])
  }
})

it('a mailbox that has grown for a burst has its whole capacity again afterward', () => {
  const mailbox = new TestMailbox()
  mailbox.limits = { mailboxMessages: 3000, mailboxBytes: 10_000 }
  const burst = Array.from({ length: 3000 }, (_, i) => i)

  for (let round = 0; round < 2; round++) {
    expect(burst.filter((message) => !mailbox.push(message, message % 7))).toEqual([])
    expect(burst.map(() => mailbox.shift())).toEqual(burst)
    expect(mailbox.bytes).toBe(0)
  }
})

it('a receive that has timed out or was aborted takes no message, and leaves no timer behind', async () => {
  for (const random of randomRuns(15)) {
    const [mailbox, clock] = [new TestMailbox(), new FakeClock()]
    const receiver = { mailbox, clock, endError: () => 'closed' as unknown as Error }
    const unread: number[] = []
    let waiting: { id: number; match: (message: Term) => boolean; deadline: number; controller: AbortController }[] = []
    const [outcomes, expected] = [new Map<number, unknown>(), new Map<number, unknown>()]
    const settle = (ended: typeof waiting, outcome: unknown): void => {
      for (const { id } of ended) expected.set(id, outcome)
      waiting = waiting.filter(({ id }) => !expected.has(id))
    }

    for (let id = 0; id < 50; id++) {
      // A fresh turn has its whole time budget, so the mailbox delivers immediately.
      await turn()
      const step = random.pick(['send', 'send', 'receive', 'receive', 'receive', 'abort', 'wait'])
      if (step === 'send') {
        const first = waiting.find(({ match }) => match(id))
        if (first === undefined) unread.push(id)
        else settle([first], id)
        mailbox.push(id, 1)
      } else if (step === 'receive') {
        const [match, timeout, controller] = [
          multipleOf(1 + random.below(5)),
          1 + random.below(30),
          new AbortController(),
        ]
        const index = unread.findIndex(match)
        if (index === -1) waiting.push({ id, match, deadline: clock.now() + timeout, controller })
        else expected.set(id, unread.splice(index, 1)[0])
        void receive(receiver, match, { timeout, signal: controller.signal })
          .catch((error) => error.code ?? error)
          .then((outcome) => outcomes.set(id, outcome))
      } else if (step === 'wait') {
        clock.advance(random.below(10))
        const late = waiting.filter(({ deadline }) => deadline <= clock.now())
        settle(late, 'ERR_TIMEOUT')
      } else if (waiting.length > 0) {
        const aborted = random.pick(waiting)
        aborted.controller.abort('aborted')
        settle([aborted], 'aborted')
      }
      expect([mailbox.length, clock.pending]).toEqual([unread.length, waiting.length])
    }

    mailbox.close()
    settle(waiting, 'closed')
    await turn()
    expect(outcomes).toEqual(expected)
    expect(clock.pending).toBe(0)
  }
})
