import { describe, expect, it } from 'vitest'
import type { PullStrategy, PushStrategy, Strategy } from '../../src/cluster/strategy.ts'
import { type StrategyUnderTest, strategyChecks } from '../../src/testing/strategy-checks.ts'

const A = 'a@127.0.0.1'

/** The names of the checks that a strategy fails. */
async function failures(
  make: () => StrategyUnderTest,
  parts: Parameters<typeof strategyChecks>[1] = [],
): Promise<string[]> {
  const failed: string[] = []
  for (const { name, run } of strategyChecks(make, parts)) {
    await run().catch(() => failed.push(name))
  }
  return failed
}

function under(strategy: object): () => StrategyUnderTest {
  return () => ({ strategy: strategy as Strategy, nodes: [A] })
}

const good: PullStrategy = {
  name: 'good',
  discover({ signal }) {
    signal.throwIfAborted()
    return [A]
  },
}

describe('the strategy checks', () => {
  it('pass a correct strategy', async () => {
    expect(await failures(under(good))).toEqual([])
  })

  it('have unique names, and include more checks when hooks are listed', () => {
    const names = strategyChecks(under(good), ['change', 'fail', 'recover', 'hang']).map(({ name }) => name)
    expect(new Set(names).size).toBe(names.length)
    expect(names.length).toBeGreaterThan(strategyChecks(under(good)).length)
  })

  it.each([
    ['without a name', { ...good, name: '' }, ['has a name, and either discover or watch']],
    [
      'that returns an invalid node name',
      { ...good, discover: () => [A, 'b'] },
      ['finds the existing nodes and returns valid node names'],
    ],
    [
      'that leaks timers',
      {
        ...good,
        discover({ clock }: Parameters<PullStrategy['discover']>[0]) {
          clock.after(1000, () => {})
          return [A]
        },
      },
      ['leaves no timer behind', 'rejects or finishes if its signal is already aborted'],
    ],
    [
      'that logs the cookie',
      {
        ...good,
        discover({ cookie, logger }: Parameters<PullStrategy['discover']>[0]) {
          logger.debug({ cookie }, 'looking')
          return [A]
        },
      },
      ['logs no secret'],
    ],
  ])('detect a strategy %s', async (_, strategy, expected) => {
    expect(await failures(under(strategy))).toEqual(expected)
  })

  it('detect a strategy that returns an empty list on failure, and one that misses changes', async () => {
    let dead = false
    const make = (): StrategyUnderTest => ({
      strategy: { name: 'quiet', discover: () => (dead ? [] : [A]) },
      nodes: [A],
      change: () => ['b@127.0.0.1'],
      fail: () => {
        dead = true
      },
      close: () => {
        dead = false
      },
    })
    expect(await failures(make, ['change', 'fail'])).toEqual([
      'detects changes',
      'rejects when a lookup fails, instead of returning no nodes',
    ])
  })

  it('advance the clock for a strategy that uses timers', async () => {
    let names = [A]
    const heartbeat: PushStrategy = {
      name: 'heartbeat',
      async *watch({ clock, signal }) {
        while (!signal.aborted) {
          await new Promise<void>((resolve) => {
            const timer = clock.after(1000, resolve)
            signal.addEventListener('abort', () => {
              timer.cancel()
              resolve()
            })
          })
          if (!signal.aborted) yield names
        }
      },
    }
    const make = (): StrategyUnderTest => ({
      strategy: heartbeat,
      nodes: [A],
      tick: 500,
      change: () => {
        names = ['b@127.0.0.1']
        return names
      },
      close: () => {
        names = [A]
      },
    })
    expect(await failures(make, ['change'])).toEqual([])
  })

  it('detect a fixture that lacks a listed hook', async () => {
    expect(await failures(under(good), ['hang'])).toEqual(['cancels a lookup when its signal aborts'])
  })
})
