import { deepStrictEqual, ok } from 'node:assert/strict'
import { every, systemClock } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import { DiscoveredNodes, type SelectedNodes } from '../cluster/answer.ts'
import type { Strategy, StrategyContext } from '../cluster/strategy.ts'
import { type ConformanceCheck, conformanceChecks, type Expectation, soon } from './conformance.ts'
import { FakeClock } from './fake-clock.ts'
import { type StrategyContextOptions, strategyContext } from './strategy-context.ts'

/** A strategy over a world that its author has made for it. */
export interface StrategyUnderTest {
  readonly strategy: Strategy
  /** The names that are to be found, apart from the node's own. */
  readonly nodes: readonly string[]
  /** What the strategy's context has to be like: the node's name, its EPMD. */
  readonly context?: Omit<StrategyContextOptions, 'signal' | 'clock' | 'logger'>
  /**
   * Milliseconds by which the clock goes on every few moments while an answer is awaited, for a strategy that does
   * something now and then. Default 0: it stands still.
   */
  readonly tick?: number
  /** Changes the world; answers the names that are to be found then. */
  readonly change?: () => Promise<readonly string[]> | readonly string[]
  /** Makes it impossible to know: the server is dead, the file is gone. */
  readonly fail?: () => Promise<void> | void
  /** Undoes `fail`. */
  readonly recover?: () => Promise<void> | void
  /** Makes every answer late for ever. */
  readonly hang?: () => Promise<void> | void
  /** Ends the world. */
  readonly close?: () => Promise<void> | void
}

/**
 * What a topology expects of a strategy, as named checks. `make` is called for each; those that need a part of the
 * world which it does not provide (`change`, `fail`, `hang`) are left out, so say which it has in `parts`.
 *
 * @example
 * describe('myStrategy', () => {
 *   for (const { name, run } of strategyChecks(() => ({ strategy: myStrategy(), nodes: ['a@host'] }))) it(name, run)
 * })
 */
export function strategyChecks(
  make: () => Promise<StrategyUnderTest> | StrategyUnderTest,
  parts: readonly ('change' | 'fail' | 'recover' | 'hang')[] = [],
): ConformanceCheck[] {
  const possible = CHECKS.filter(({ needs = [] }) => needs.every((part) => parts.includes(part)))
  const expectations = possible.map(({ name, needs = [], check }) => ({
    name,
    async check(trial: StrategyTrial) {
      for (const part of needs)
        ok(typeof trial.subject[part] === 'function', `the world has no ${part}, though it was announced`)
      await check(trial)
    },
  }))
  return conformanceChecks(make, (subject) => new StrategyTrial(subject), expectations)
}

interface Check extends Expectation<StrategyTrial> {
  readonly needs?: readonly ('change' | 'fail' | 'recover' | 'hang')[]
}

/** A strategy at work, as a topology would run it. */
class StrategyTrial {
  readonly subject: StrategyUnderTest
  readonly logged: string[] = []
  readonly #clock = new FakeClock()
  readonly #logger: Logger
  /** As a topology keeps them: who was found is lost only by an answer that is whole. */
  readonly #known = new DiscoveredNodes(10_000)

  constructor(subject: StrategyUnderTest) {
    this.subject = subject
    const note = (data: object, message: string): void => void this.logged.push(`${message} ${safeJson(data)}`)
    this.#logger = { debug: note, info: note, warn: note, error: note }
  }

  /** One answer: a lookup's, or the first of a watch. */
  once(): Promise<SelectedNodes> {
    return this.#run(first, 'it did not answer')
  }

  /** What comes of one answer. */
  async outcome(signal?: AbortSignal): Promise<PromiseSettledResult<SelectedNodes>> {
    const settled = (answers: Answers) => Promise.allSettled([first(answers)])
    const [outcome] = await this.#run(settled, 'it neither answered nor rejected', signal)
    return outcome
  }

  /** Answers until one has exactly these names. */
  async sees(expected: readonly string[]): Promise<void> {
    const wanted = [...expected].sort()
    let last: string[] = []
    const until = async (answers: Answers): Promise<void> => {
      for await (const { nodes } of answers) {
        last = [...nodes.keys()].sort()
        if (last.join() === wanted.join()) return
      }
    }
    await this.#run(until, 'it found nothing').catch((error: unknown) => {
      if (last.length === 0) throw error
    })
    deepStrictEqual(last, wanted)
  }

  async leavesNoTimer(): Promise<void> {
    await turns()
    deepStrictEqual(this.#clock.pending, 0, 'a timer is still set after its signal aborted')
  }

  /** Reads answers, which should come at once. After that, the signal of the strategy aborts. */
  async #run<T>(read: (answers: Answers) => Promise<T>, complaint: string, signal?: AbortSignal): Promise<T> {
    const { context, tick = 0 } = this.subject
    const end = new AbortController()
    const either = signal === undefined ? end.signal : AbortSignal.any([end.signal, signal])
    const given = strategyContext({ ...context, signal: either, clock: this.#clock, logger: this.#logger })
    const moment = every(5, systemClock, () => this.#clock.advance(tick), { keepAlive: true })
    try {
      return await soon(read(this.#answers(given)), complaint)
    } finally {
      moment.cancel()
      end.abort()
    }
  }

  async *#answers(context: StrategyContext): Answers {
    const { strategy } = this.subject
    const options = { self: context.self.full, hidden: true, filter: undefined, mapName: undefined }
    if ('discover' in strategy) yield this.#known.take(await strategy.discover(context), options)
    else for await (const answer of strategy.watch(context)) yield this.#known.take(answer, options)
  }
}

type Answers = AsyncGenerator<SelectedNodes, void>

async function first(answers: Answers): Promise<SelectedNodes> {
  for await (const answer of answers) return answer
  throw new Error('the watch ended without an answer')
}

const CHECKS: readonly Check[] = [
  {
    name: 'has a name, and either discover or watch',
    async check({ subject: { strategy } }) {
      ok(typeof strategy.name === 'string' && strategy.name !== '', 'it has no name')
      ok('discover' in strategy !== 'watch' in strategy, 'it has both discover and watch, or neither')
    },
  },
  {
    name: 'finds the nodes there are, and names them as nodes are named',
    async check(trial) {
      const { rejected } = await trial.once()
      deepStrictEqual(rejected, [])
      await trial.sees(trial.subject.nodes)
    },
  },
  {
    name: 'finds the same again, and when it is asked twice at a time',
    async check(trial) {
      const { nodes } = trial.subject
      await trial.sees(nodes)
      await Promise.all([trial.sees(nodes), trial.sees(nodes)])
      await trial.sees(nodes)
    },
  },
  {
    name: 'leaves no timer behind',
    async check(trial) {
      await trial.once()
      await trial.leavesNoTimer()
    },
  },
  {
    name: 'logs no secret',
    async check(trial) {
      await trial.once()
      const cookie = trial.subject.context?.cookie ?? 'a secret'
      ok(!trial.logged.some((line) => line.includes(cookie)), 'the cookie is in its log')
    },
  },
  {
    name: 'rejects, or ends, when its signal has aborted before',
    async check(trial) {
      await trial.outcome(AbortSignal.abort(new Error('gone')))
      await trial.leavesNoTimer()
    },
  },
  {
    name: 'sees what has changed',
    needs: ['change'],
    async check(trial) {
      await trial.sees(trial.subject.nodes)
      await trial.sees((await trial.subject.change?.()) ?? [])
    },
  },
  {
    name: 'rejects when it cannot know, instead of finding nothing',
    needs: ['fail'],
    async check(trial) {
      await trial.sees(trial.subject.nodes)
      await trial.subject.fail?.()
      const outcome = await trial.outcome()
      ok(outcome.status === 'rejected', 'it answered, although it could not know')
      ok(outcome.reason instanceof Error, 'it rejected with what is no Error')
    },
  },
  {
    name: 'finds the nodes again when it can know again',
    needs: ['fail', 'recover'],
    async check(trial) {
      await trial.subject.fail?.()
      await trial.outcome()
      await trial.subject.recover?.()
      await trial.sees(trial.subject.nodes)
    },
  },
  {
    name: 'gives a lookup up when its signal aborts',
    needs: ['hang'],
    async check(trial) {
      await trial.subject.hang?.()
      const abort = new AbortController()
      const outcome = trial.outcome(abort.signal)
      await turns()
      abort.abort(new Error('late'))
      deepStrictEqual((await outcome).status, 'rejected')
      await trial.leavesNoTimer()
    },
  },
]

async function turns(): Promise<void> {
  for (let i = 0; i < 10; i++) await yieldToEventLoop()
}

function safeJson(data: object): string {
  try {
    return JSON.stringify(data)
  } catch {
    return ''
  }
}
