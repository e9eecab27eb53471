import { deepStrictEqual, ok } from 'node:assert/strict'
import { every, systemClock } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import { DiscoveredNodes, type SelectedNodes } from '../cluster/answer.ts'
import type { Strategy, StrategyContext } from '../cluster/strategy.ts'
import { type ConformanceCheck, conformanceChecks, type Expectation, withCheckTimeout } from './conformance.ts'
import { FakeClock } from './fake-clock.ts'
import { type StrategyContextOptions, strategyContext } from './strategy-context.ts'

/** A discovery strategy and the test fixture that its author provides for it. */
export interface StrategyUnderTest {
  readonly strategy: Strategy
  /** The node names that the strategy should find, excluding the local node. */
  readonly nodes: readonly string[]
  /** Settings for the strategy's context, such as the node's name and its EPMD. */
  readonly context?: Omit<StrategyContextOptions, 'signal' | 'clock' | 'logger'>
  /**
   * For strategies that use timers: how many milliseconds the fake clock advances every 5 real milliseconds while a
   * check waits for a result. Default 0: the clock stands still.
   */
  readonly tick?: number
  /** Changes the set of nodes, and returns the names that the strategy should now find. */
  readonly change?: () => Promise<readonly string[]> | readonly string[]
  /** Makes lookups fail, for example by stopping the server or deleting the file. */
  readonly fail?: () => Promise<void> | void
  /** Undoes `fail`. */
  readonly recover?: () => Promise<void> | void
  /** Makes every lookup hang forever. */
  readonly hang?: () => Promise<void> | void
  /** Tears down the fixture. */
  readonly close?: () => Promise<void> | void
}

/**
 * Conformance checks for a discovery strategy. `make` is called once per check. Checks that need an optional hook
 * (`change`, `fail`, `recover` or `hang`) are included only if you list that hook in `parts`.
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
        ok(typeof trial.subject[part] === 'function', `${part} is listed in parts, but the fixture does not provide it`)
      await check(trial)
    },
  }))
  return conformanceChecks(make, (subject) => new StrategyTrial(subject), expectations)
}

interface Check extends Expectation<StrategyTrial> {
  readonly needs?: readonly ('change' | 'fail' | 'recover' | 'hang')[]
}

/** Runs a strategy the way a topology would. */
class StrategyTrial {
  readonly subject: StrategyUnderTest
  readonly logged: string[] = []
  readonly #clock = new FakeClock()
  readonly #logger: Logger
  /** As in a topology, a discovered node is removed only by a complete result. */
  readonly #known = new DiscoveredNodes(10_000)

  constructor(subject: StrategyUnderTest) {
    this.subject = subject
    const note = (data: object, message: string): void => void this.logged.push(`${message} ${safeJson(data)}`)
    this.#logger = { debug: note, info: note, warn: note, error: note }
  }

  /** Returns one result: from a lookup, or the first from a watch. */
  once(): Promise<SelectedNodes> {
    return this.#run(first, 'the strategy did not answer')
  }

  /** Like `once`, but returns the settled result instead of rejecting. */
  async outcome(signal?: AbortSignal): Promise<PromiseSettledResult<SelectedNodes>> {
    const settled = (answers: Answers) => Promise.allSettled([first(answers)])
    const [outcome] = await this.#run(settled, 'the strategy neither answered nor rejected', signal)
    return outcome
  }

  /** Reads results until one contains exactly these names. */
  async waitForNodes(expected: readonly string[]): Promise<void> {
    const wanted = [...expected].sort()
    let last: string[] = []
    const until = async (answers: Answers): Promise<void> => {
      for await (const { nodes } of answers) {
        last = [...nodes.keys()].sort()
        if (last.join() === wanted.join()) return
      }
    }

    await this.#run(until, 'the strategy found nothing').catch((error: unknown) => {
      if (last.length === 0) throw error
    })
    deepStrictEqual(last, wanted)
  }

  async leavesNoTimer(): Promise<void> {
    await flushEventLoop()
    deepStrictEqual(this.#clock.pending, 0, 'a timer is still set after its signal aborted')
  }

  /** Reads results with a timeout, then aborts the strategy's signal. */
  async #run<T>(read: (answers: Answers) => Promise<T>, failureMessage: string, signal?: AbortSignal): Promise<T> {
    const { context, tick = 0 } = this.subject
    const end = new AbortController()
    const either = signal === undefined ? end.signal : AbortSignal.any([end.signal, signal])
    const given = strategyContext({ ...context, signal: either, clock: this.#clock, logger: this.#logger })

    const ticker = every(5, systemClock, () => this.#clock.advance(tick), { keepAlive: true })
    try {
      return await withCheckTimeout(read(this.#answers(given)), failureMessage)
    } finally {
      ticker.cancel()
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
      ok(typeof strategy.name === 'string' && strategy.name !== '', 'the strategy has no name')
      ok('discover' in strategy !== 'watch' in strategy, 'the strategy has both discover and watch, or neither')
    },
  },
  {
    name: 'finds the existing nodes and returns valid node names',
    async check(trial) {
      const { rejected } = await trial.once()
      deepStrictEqual(rejected, [])
      await trial.waitForNodes(trial.subject.nodes)
    },
  },
  {
    name: 'returns the same nodes for repeated and concurrent lookups',
    async check(trial) {
      const { nodes } = trial.subject
      await trial.waitForNodes(nodes)
      await Promise.all([trial.waitForNodes(nodes), trial.waitForNodes(nodes)])
      await trial.waitForNodes(nodes)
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
    name: 'rejects or finishes if its signal is already aborted',
    async check(trial) {
      await trial.outcome(AbortSignal.abort(new Error('gone')))
      await trial.leavesNoTimer()
    },
  },
  {
    name: 'detects changes',
    needs: ['change'],
    async check(trial) {
      await trial.waitForNodes(trial.subject.nodes)
      await trial.waitForNodes((await trial.subject.change?.()) ?? [])
    },
  },
  {
    name: 'rejects when a lookup fails, instead of returning no nodes',
    needs: ['fail'],
    async check(trial) {
      await trial.waitForNodes(trial.subject.nodes)
      await trial.subject.fail?.()
      const outcome = await trial.outcome()
      ok(outcome.status === 'rejected', 'the strategy answered although its source had failed')
      ok(outcome.reason instanceof Error, 'the strategy rejected with a value that is not an Error')
    },
  },
  {
    name: 'finds the nodes again after its source recovers',
    needs: ['fail', 'recover'],
    async check(trial) {
      await trial.subject.fail?.()
      await trial.outcome()
      await trial.subject.recover?.()
      await trial.waitForNodes(trial.subject.nodes)
    },
  },
  {
    name: 'cancels a lookup when its signal aborts',
    needs: ['hang'],
    async check(trial) {
      await trial.subject.hang?.()
      const abort = new AbortController()
      const outcome = trial.outcome(abort.signal)
      await flushEventLoop()
      abort.abort(new Error('late'))
      deepStrictEqual((await outcome).status, 'rejected')
      await trial.leavesNoTimer()
    },
  },
]

async function flushEventLoop(): Promise<void> {
  for (let i = 0; i < 10; i++) await yieldToEventLoop()
}

function safeJson(data: object): string {
  try {
    return JSON.stringify(data)
  } catch {
    return ''
  }
}
