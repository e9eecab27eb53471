import { describe, expect, it } from 'vitest'
import { Mailbox, type MailboxLimits, receive } from '../../../src/erlang/process/mailbox.ts'
import type { Term } from '../../../src/erlang/term/term.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const LARGE_LIMITS = { mailboxMessages: 1_000_000, mailboxBytes: 1_000_000 }
/** The number of messages after which a test starts its timer, so that it can only fire while messages are flowing. */
const BUSY_AFTER = 10

class TestMailbox extends Mailbox {
  readonly limits: MailboxLimits

  constructor(limits: MailboxLimits) {
    super()
    this.limits = limits
  }
}

function make(limits: MailboxLimits = LARGE_LIMITS) {
  const mailbox = new TestMailbox(limits)
  const clock = new FakeClock()
  const receiver = { mailbox, clock, endError: () => new Error('ended') }
  return { mailbox, clock, receive: receive.bind(undefined, receiver) }
}

async function read(mailbox: Mailbox, count: number): Promise<Term[]> {
  const got: Term[] = []
  for await (const message of { [Symbol.asyncIterator]: () => mailbox }) {
    got.push(message)
    if (got.length === count) break
  }
  return got
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => i)

describe('a mailbox', () => {
  it('delivers messages in arrival order, whether or not the reader is waiting', async () => {
    const { mailbox } = make()
    for (const n of numbers(10)) mailbox.push(n, 1)
    const reading = read(mailbox, 25)
    await Promise.resolve()
    for (const n of numbers(15)) mailbox.push(10 + n, 1)
    expect(await reading).toEqual(numbers(25))
    expect(mailbox.length).toBe(0)
    expect(mailbox.bytes).toBe(0)
  })

  it('preserves order as the ring buffer grows, drains and wraps around', async () => {
    const { mailbox } = make()
    const got: Term[] = []
    let sent = 0
    for (const [pushes, shifts] of [
      [5, 3],
      [9, 8],
      [40, 2],
      [3000, 3041],
      [12, 12],
      [7, 10],
    ] as const) {
      for (let i = 0; i < pushes; i++) mailbox.push(sent++, 3)
      for (let i = 0; i < shifts && mailbox.length > 0; i++) got.push(mailbox.shift())
      expect(mailbox.bytes).toBe(mailbox.length * 3)
    }
    expect(got).toEqual(numbers(sent).slice(0, got.length))
    expect(got.length).toBe(sent)
  })

  it('delivers undefined and null like any other message', async () => {
    const { mailbox } = make()
    mailbox.push(undefined, 1)
    mailbox.push(null, 1)
    expect(await read(mailbox, 2)).toEqual([undefined, null])
  })

  it('yields to the event loop even if messages never run out', async () => {
    const { mailbox } = make()
    let turned = false
    mailbox.push(0, 1)
    let sent = 1
    for await (const message of { [Symbol.asyncIterator]: () => mailbox }) {
      expect(message).toBe(sent - 1)
      if (turned) break
      if (sent === BUSY_AFTER) setTimeout(() => (turned = true), 1)
      mailbox.push(sent++, 1)
    }
    expect(sent).toBeGreaterThan(BUSY_AFTER)
  })

  it('yields to the event loop even if its reader is always waiting', async () => {
    const [ping, pong] = [make().mailbox, make().mailbox]
    let turned = false
    const play = async (mine: Mailbox, other: Mailbox): Promise<number> => {
      for (let round = 0; ; round++) {
        const { value } = await mine.next()
        if (turned || value === 'enough') {
          other.push('enough', 1)
          return round
        }
        expect(value).toBe(round)
        if (mine === ping && round === BUSY_AFTER) setTimeout(() => (turned = true), 1)
        other.push(mine === pong ? round + 1 : round, 1)
      }
    }
    const games = [play(ping, pong), play(pong, ping)]
    ping.push(0, 1)
    const [rounds] = await Promise.all(games)
    expect(rounds).toBeGreaterThan(BUSY_AFTER)
  })

  it('preserves order when a turn expires while the reader is waiting', async () => {
    const { mailbox } = make()
    const reading = read(mailbox, 5000)
    for (const n of numbers(5000)) {
      mailbox.push(n, 1)
      // Lets the reader take the message and wait again, without running the event loop.
      await Promise.resolve()
      await Promise.resolve()
    }
    expect(await reading).toEqual(numbers(5000))
  })

  it('serves receivers in order, whether they iterate or receive', async () => {
    const { mailbox, receive } = make()
    const waiting = [mailbox.next(), receive((message) => message !== 1, {}), mailbox.next(), mailbox.next()]
    for (const n of numbers(4)) mailbox.push(n, 1)
    expect(await Promise.all(waiting)).toEqual([
      { value: 0, done: false },
      2,
      { value: 1, done: false },
      { value: 3, done: false },
    ])
  })

  it('finishes all loops when it is closed', async () => {
    const { mailbox } = make()
    const waiting = [mailbox.next(), mailbox.next(), mailbox.next()]
    mailbox.close()
    const end = { value: undefined, done: true }
    expect(await Promise.all(waiting)).toEqual([end, end, end])
  })

  it('enforces its count and byte limits, but accepts a single message of any size', () => {
    const byCount = make({ mailboxMessages: 2, mailboxBytes: 100 }).mailbox
    expect([byCount.push(1, 1), byCount.push(2, 1), byCount.push(3, 1)]).toEqual([true, true, false])
    const byBytes = make({ mailboxMessages: 10, mailboxBytes: 100 }).mailbox
    expect([byBytes.push(1, 500), byBytes.push(2, 1)]).toEqual([true, false])
    byBytes.shift()
    expect([byBytes.push(2, 60), byBytes.push(3, 60), byBytes.push(4, 40)]).toEqual([true, false, true])
  })

  it('releases its readers when it is closed, and accepts no more messages', async () => {
    const { mailbox, receive } = make()
    const reading = read(mailbox, 3)
    const receiving = receive(undefined, {})
    mailbox.push('last', 1)
    mailbox.close()
    mailbox.push('late', 1)
    expect(await reading).toEqual(['last'])
    await expect(receiving).rejects.toThrow('ended')
    expect(await mailbox.next()).toEqual({ value: undefined, done: true })
    await expect(receive(undefined, {})).rejects.toThrow('ended')
  })
})

describe('a selective receive', () => {
  const isText = (message: Term): message is string => typeof message === 'string'

  it('takes the oldest message that matches and leaves the others in order', async () => {
    const { mailbox, receive } = make()
    for (const message of [1, 'a', 2, 'b', 3]) mailbox.push(message, 10)
    expect(await receive(isText, {})).toBe('a')
    expect(await receive(isText, {})).toBe('b')
    expect(mailbox.bytes).toBe(30)
    expect(await read(mailbox, 3)).toEqual([1, 2, 3])
  })

  it('waits for a matching message, skipping other messages', async () => {
    const { mailbox, receive } = make()
    const waiting = receive(isText, {})
    mailbox.push(1, 1)
    mailbox.push('a', 1)
    mailbox.push(2, 1)
    expect(await waiting).toBe('a')
    expect(await read(mailbox, 2)).toEqual([1, 2])
  })

  it('serves several receivers in order', async () => {
    const { mailbox, receive } = make()
    const waiting = [receive(isText, {}), receive(undefined, {}), receive((m) => m === 3, {}), receive(undefined, {})]
    for (const message of [1, 'a', 2, 3]) mailbox.push(message, 1)
    expect(await Promise.all(waiting)).toEqual(['a', 1, 3, 2])
  })

  it('rejects after its timeout without leaking a timer, and can poll without waiting', async () => {
    const { mailbox, clock, receive } = make()
    mailbox.push(1, 1)
    await expect(receive(isText, { timeout: 0 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    expect(await receive(undefined, { timeout: 0 })).toBe(1)
    const late = receive(isText, { timeout: 50 })
    clock.advance(50)
    await expect(late).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    const early = receive(isText, { timeout: 50 })
    mailbox.push('a', 1)
    expect(await early).toBe('a')
    expect(clock.pending).toBe(0)
  })

  it('polls queued messages even when the turn budget is spent, and never blocks the event loop', async () => {
    const { mailbox, receive } = make()
    let turned = false
    setTimeout(() => {
      turned = true
    }, 1)
    while (!turned) {
      mailbox.push(1, 1)
      expect(await receive(undefined, { timeout: 0 })).toBe(1)
    }
    mailbox.close()
    await expect(receive(undefined, { timeout: 0 })).rejects.toThrow('ended')
  })

  it('rejects with the reason of its signal and does not take a message after that', async () => {
    const { mailbox, receive } = make()
    const controller = new AbortController()
    const waiting = receive(undefined, { signal: controller.signal })
    controller.abort(new Error('enough'))
    mailbox.push(1, 1)
    await expect(waiting).rejects.toThrow('enough')
    await expect(receive(undefined, { signal: controller.signal })).rejects.toThrow('enough')
    expect(mailbox.length).toBe(1)
  })

  it('rejects with the error of its match function, without affecting other receivers', async () => {
    const { mailbox, receive } = make()
    const broken = (): boolean => {
      throw new TypeError('no match')
    }
    const waiting = [receive(broken, {}), receive(undefined, {})]
    mailbox.push(1, 1)
    await expect(waiting[0]).rejects.toThrow('no match')
    expect(await waiting[1]).toBe(1)
    mailbox.push(2, 1)
    await expect(receive(broken, {})).rejects.toThrow('no match')
    expect(mailbox.length).toBe(1)
  })

  it.each([{ timeout: 100 }, 100])('rejects %o in place of a match', async (match) => {
    await expect(make().receive(match as never, {})).rejects.toMatchObject({ option: 'match' })
  })

  it('rejects an invalid timeout', async () => {
    await expect(make().receive(undefined, { timeout: -1 })).rejects.toMatchObject({ option: 'timeout' })
  })
})
