import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { estimateBytes } from '../../../src/base/estimate-bytes.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { ConcurrencyLimiter, type Ticket } from '../../../src/calls/provider/limiter.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, sum } from '../../support/random-runs.ts'

const MAX_WAITING_BYTES = 5000

interface Call {
  readonly id: number
  readonly bytes: number
  readonly ticket: Ticket
}

it('only calls that are still running or waiting count toward the limits, however the others have ended', async () => {
  for (const random of randomRuns(20)) {
    const clock = new FakeClock()
    const options = { clock, limits: { mailboxBytes: MAX_WAITING_BYTES }, logger: silentLogger }
    const core = { options, processes: { conditions: { report() {} } } } as unknown as NodeCore
    const [concurrency, queue] = [1 + random.below(3), random.below(7)]
    const limiter = new ConcurrencyLimiter(core, 'worker', { concurrency, queue })
    let [running, waiting, streams]: [Call[], Call[], Call[]] = [[], [], []]
    const [started, expected]: [number[], number[]] = [[], []]

    for (let id = 0; id < 80; id++) {
      // A fresh turn has its whole time slice, so a free slot is filled immediately.
      await turn()
      clock.advance(random.below(3))
      const calls = [...running, ...waiting]
      const isFull = calls.length >= concurrency + queue || sum(waiting.map(({ bytes }) => bytes)) > MAX_WAITING_BYTES
      expect([limiter.rejects(), limiter.streamShare, limiter.isHeldByStreams]).toEqual([
        isFull,
        [streams.length, concurrency],
        streams.length > 0 && running.length === concurrency,
      ])

      if (!isFull && random.chance(0.6)) {
        const args = ['x'.repeat(random.pick([0, 500, 2000, 6000]))]
        const lateAt = clock.now() + random.below(12)
        const ticket = { limiter, lateAt, isStarted: false, isStream: false, bytes: 0, start: () => started.push(id) }
        waiting.push({ id, bytes: estimateBytes(args), ticket })
        limiter.add(ticket, args)
      } else if (calls.length > 0) {
        const call = random.pick(calls)
        if (running.includes(call) && !streams.includes(call) && random.chance(0.3)) {
          streams.push(call)
          limiter.markStream(call.ticket)
        } else {
          running = running.filter((other) => other !== call)
          waiting = waiting.filter((other) => other !== call)
          streams = streams.filter((other) => other !== call)
          limiter.remove(call.ticket)
        }
      }

      // The oldest call goes first, unless it is late.
      if (running.length < concurrency && waiting[0] !== undefined) {
        const next = (waiting[0].ticket.lateAt <= clock.now() ? waiting.pop() : waiting.shift()) as Call
        running.push(next)
        expected.push(next.id)
      }
      expect(started.splice(0)).toEqual(expected.splice(0))
    }
  }
})

it('starts queued synchronous calls without nesting them', async () => {
  const core = { options: { clock: new FakeClock() } } as unknown as NodeCore
  const limiter = new ConcurrencyLimiter(core, 'worker', { concurrency: 1 })
  const events: string[] = []
  const add = (run: (ticket: Ticket) => void): Ticket => {
    const ticket: Ticket = { limiter, lateAt: 1, isStarted: false, isStream: false, bytes: 0, start: () => run(ticket) }
    limiter.add(ticket, [])
    return ticket
  }
  await turn()
  const first = add(() => {})
  for (const name of 'ab') {
    add((ticket) => {
      events.push(`${name} starts`)
      limiter.remove(ticket)
      events.push(`${name} returns`)
    })
  }
  await new Promise((resolve) => {
    add(resolve)
    limiter.remove(first)
  })
  expect(events).toEqual(['a starts', 'a returns', 'b starts', 'b returns'])
})
