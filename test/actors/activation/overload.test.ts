/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { Actor } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Random } from '../../support/random.ts'
import { range } from '../hosts.ts'
import { startObservedHost } from '../observed-host.ts'

const METHOD_MS = 200

async function start() {
  const clock = new FakeClock()
  const ran: number[] = []
  class Ledger extends Actor {
    override state = { entries: 0 }

    async post(number: number): Promise<void> {
      await new Promise<void>((resolve) => clock.after(METHOD_MS, resolve))
      ran.push(number)
      this.state.entries++
    }
  }
  const { node, logged, pass, passUntil } = await startObservedHost({ Ledger }, {}, { clock })
  const ledger = node.actor<Ledger>('Ledger', 'a')
  const post = (number: number): Promise<unknown> =>
    ledger.post(number).then(
      () => 'ok',
      (error: NodeJS.ErrnoException) => error.code,
    )
  return { post, ran, logged, pass, passUntil }
}

describe('an actor with default options', () => {
  it('keeps answering in order at twice its capacity, and does not run the calls that it rejects', {
    tags: ['long'],
  }, async () => {
    const { post, ran, logged, pass, passUntil } = await start()
    const calls: Promise<unknown>[] = []
    for (const number of range(900)) {
      calls.push(post(number))
      await pass(METHOD_MS / 2)
    }
    const outcomes = await passUntil(Promise.all(calls))

    expect(new Set(outcomes)).toEqual(new Set(['ok', 'ERR_OVERLOADED']))
    expect(ran).toEqual(range(900).filter((number) => outcomes[number] === 'ok'))
    // The actor has time for half of these calls, which arrive long after the backlog has reached the timeout.
    expect(outcomes.slice(500, 800).filter((outcome) => outcome === 'ok').length).toBeGreaterThanOrEqual(135)
    expect(logged[0]).toContain('cannot finish within their timeouts')
  })

  it('sends the replies of a slow synchronous method while its other calls wait', async () => {
    const clock = new FakeClock()
    let ran = 0
    class Renderer extends Actor {
      render(): void {
        ran++
        clock.advance(20)
      }
    }
    const { node, passUntil } = await startObservedHost({ Renderer }, {}, { clock })
    const renderer = node.actor<Renderer>('Renderer', 'a')
    await passUntil(renderer.render())

    const ranBeforeReply = await Promise.all(range(30).map(() => renderer.render().then(() => ran)))

    expect(ranBeforeReply[5]).toBeLessThan(15)
  })

  it('answers a burst after one slow call to another actor of its class', async () => {
    const clock = new FakeClock()
    class Account extends Actor {
      lookUp(ms: number): Promise<void> {
        return new Promise((resolve) => clock.after(ms, resolve))
      }
    }
    const { node, passUntil } = await startObservedHost({ Account }, {}, { clock })
    await passUntil(node.actor<Account>('Account', 'unlucky', { timeout: 60_000 }).lookUp(20_000))

    const healthy = node.actor<Account>('Account', 'healthy')
    const outcomes = await passUntil(Promise.allSettled(range(10).map(() => healthy.lookUp(1))))

    expect(outcomes.filter(({ status }) => status === 'rejected')).toEqual([])
  })

  // During the longer wait, a sweep removes the expired calls from the mailbox.
  it.each([300, 6000])('keeps the place of a call behind calls that expire during a wait of %i ms', async (ms) => {
    const clock = new FakeClock()
    const ran: string[] = []
    class Desk extends Actor {
      async hold(): Promise<void> {
        await new Promise<void>((resolve) => clock.after(ms, resolve))
        void this.runExclusive(() => ran.push('later'))
      }
      note(name: string): void {
        ran.push(name)
      }
    }
    const { node, passUntil } = await startObservedHost({ Desk }, {}, { clock })
    const desk = node.actor<Desk>('Desk', 'a')
    const hasty = node.actor<Desk>('Desk', 'a', { timeout: 150 })
    await passUntil(desk.note('first'))

    await passUntil(
      Promise.allSettled([desk.hold(), hasty.note('expired'), hasty.note('expired'), desk.note('queued')]),
    )

    expect(ran).toEqual(['first', 'queued', 'later'])
  })

  it.each([300, 6000])('keeps the place of a call behind one that is aborted during a wait of %i ms', async (ms) => {
    const clock = new FakeClock()
    const ran: string[] = []
    const controller = new AbortController()
    class Desk extends Actor {
      async hold(): Promise<void> {
        clock.after(150, () => controller.abort())
        await new Promise<void>((resolve) => clock.after(ms, resolve))
        void this.runExclusive(() => ran.push('later'))
      }
      note(name: string): void {
        ran.push(name)
      }
    }
    const { node, passUntil } = await startObservedHost({ Desk }, {}, { clock })
    const desk = node.actor<Desk>('Desk', 'a')
    const fickle = node.actor<Desk>('Desk', 'a', { signal: controller.signal })
    await passUntil(desk.note('first'))

    await passUntil(Promise.allSettled([desk.hold(), fickle.note('aborted'), desk.note('queued')]))

    expect(ran).toEqual(['first', 'queued', 'later'])
  })

  it('runs a burst that it can finish within the timeout', async () => {
    const { post, ran, passUntil } = await start()

    const outcomes = await passUntil(Promise.all(range(68).map(post)))

    expect(new Set(outcomes)).toEqual(new Set(['ok']))
    expect(ran).toEqual(range(68))
  })
})

/** Makes each call at its time, with the default timeout of 15 s, and resolves with whether each was answered. */
async function offer(load: readonly (readonly [atMs: number, durationMs: number])[]): Promise<boolean[]> {
  const clock = new FakeClock()
  class Worker extends Actor {
    async work(ms: number): Promise<void> {
      if (ms > 0) await new Promise<void>((resolve) => clock.after(ms, resolve))
    }
  }
  const { node, passUntil } = await startObservedHost({ Worker }, {}, { clock })
  const worker = node.actor<Worker>('Worker', 'a')
  await passUntil(worker.work(0))

  const call = (ms: number) =>
    worker.work(ms).then(
      () => true,
      () => false,
    )
  let outcomes: boolean[] | undefined
  void Promise.all(load.map(([at, ms]) => new Promise<boolean>((end) => clock.after(at, () => end(call(ms)))))).then(
    (all) => (outcomes = all),
  )
  while (outcomes === undefined) {
    await yieldToEventLoop()
    clock.advance(STEP_MS)
  }
  return outcomes
}

const STEP_MS = 50

/** Durations in steps, by the share of the run that has passed. */
const DURATIONS: Record<string, (random: Random, progress: number) => number> = {
  bimodal: (random) => (random.chance(0.1) ? 40 : 1),
  'evenly bimodal': (random) => (random.chance(0.45) ? 20 : 1),
  'heavy-tailed': (random) => Math.min(100, Math.floor(2 / (1 - random.next()) ** (1 / 1.5))),
  changing: (_, progress) => [2, 20, 1, 10][Math.floor(4 * progress)] as number,
}

/** Calls that arrive at `factor` times the capacity of each quarter of the run. */
function createLoad(kind: string, factor: number, totalMs: number): [number, number][] {
  const random = new Random(1)
  return range(4).flatMap((quarter) => {
    const durations: number[] = []
    for (let sum = 0; sum < (factor * totalMs) / 4; sum += durations.at(-1) as number)
      durations.push(STEP_MS * (DURATIONS[kind]?.(random, quarter / 4) as number))
    return durations.map((ms, i): [number, number] => [((quarter + i / durations.length) * totalMs) / 4, ms])
  })
}

describe.for(Object.keys(DURATIONS))('an actor with %s durations', (kind) => {
  it.for([2, 1.2])('answers 0.9 of its capacity at %d times that capacity', { tags: ['long'] }, async (factor) => {
    const load = createLoad(kind, factor, 400_000)
    const outcomes = await offer(load)
    const answered = load.filter((_, i) => outcomes[i])
    const usefulMs = answered.reduce((sum, [, ms]) => sum + ms, 0)

    expect(answered.length / (load.length / factor)).toBeGreaterThanOrEqual(0.9)
    // The actor keeps working for one timeout after the last call has arrived.
    expect(usefulMs / 415_000).toBeGreaterThanOrEqual(0.9)
  })

  it('answers every call at half of its capacity, although one takes 10 s', async () => {
    expect(await offer([[0, 10_000], ...createLoad(kind, 0.5, 40_000)])).not.toContain(false)
  })
})

describe('fast calls', () => {
  it.for([[8000], [14_400], [6000, 6000], [4000, 4000, 4000]])(
    'are answered behind slow ones of %i ms',
    async (slow) => {
      const burst = [100, ...slow, ...range(50).fill(0)].map((ms) => [0, ms] as const)
      expect(await offer([...burst, [7000, 0]])).not.toContain(false)
    },
  )
})
