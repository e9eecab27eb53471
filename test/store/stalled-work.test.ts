import { expect, it, vi } from 'vitest'
import { Conditions } from '../../src/base/conditions.ts'
import { NODE_INTERNALS } from '../../src/base/node-argument.ts'
import type { LocalNode } from '../../src/node/local-node.ts'
import type { EngineStatus } from '../../src/store/engine/engine.ts'
import { reportLostRoles, trackStart, watchSingleCopy } from '../../src/store/stalled-work.ts'
import type { ResolvedStoreOptions } from '../../src/store/store-options.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

function setUp() {
  const [clock, warn] = [new FakeClock(), vi.fn()]
  const conditions = new Conditions(clock)
  const node = {
    name: 'a@host',
    clock,
    conditions,
    [NODE_INTERNALS]: { clock, logger: { warn } },
  } as unknown as LocalNode
  const isReported = () => conditions.list().length + conditions.notices().length > 0
  return { clock, conditions, node, warn, isReported }
}

it('starts are reported after failing for ten seconds and until one succeeds, but not if they were stopped', async () => {
  const { clock, conditions, isReported } = setUp()
  const running = new AbortController().signal
  const failAfter = async (ms: number, signal = running) => {
    clock.advance(ms)
    await trackStart(conditions, 'service stock', signal, () => Promise.reject(new Error('down'))).catch(() => {})
    return isReported()
  }

  await failAfter(0, AbortSignal.abort())
  expect([await failAfter(5000), await failAfter(9999), await failAfter(1)]).toEqual([false, false, true])
  clock.advance(74_999)
  expect(isReported()).toBe(true)
  await trackStart(conditions, 'service stock', running, () => {})
  expect(isReported()).toBe(false)
})

it('lost roles are logged once per second, and reported if they keep being lost for a minute', () => {
  const { clock, isReported, node, warn } = setUp()
  const lose = reportLostRoles(node, 'shop', () => false)
  const loseAfter = (ms: number) => {
    clock.advance(ms)
    lose(new Error('the lock was lost'))
    return isReported()
  }

  expect([0, 999, 29_001, 29_000, 1000].map(loseAfter)).toEqual([false, false, false, false, true])
  expect(warn).toHaveBeenCalledTimes(4)
})

it.each(['gets a second copy', 'is emptied', 'closes'])(
  'a single copy is reported after a minute, until the store %s',
  (event) => {
    const { clock, isReported, node } = setUp()
    const status = { nodes: ['a@host'], size: 1 }
    const options = { name: 'shop', engine: { name: 'mesh' }, engineOptions: {} } as ResolvedStoreOptions
    const stop = watchSingleCopy(node, options, () => status as unknown as EngineStatus)
    clock.advance(64_999)
    expect(isReported()).toBe(false)
    clock.advance(1)
    expect(isReported()).toBe(true)

    if (event === 'closes') stop()
    else if (event === 'is emptied') status.size = 0
    else status.nodes.push('b@host')
    clock.advance(5000)
    expect([isReported(), clock.pending]).toEqual([false, event === 'closes' ? 0 : 1])
  },
)

it.each([
  { engineOptions: { lag: 10 } },
  { engineOptions: { maxBytes: 10 } },
  { engineOptions: { maxEntries: 10 } },
  { engineOptions: { directory: 'data' } },
  { engine: { name: 'postgres' } },
  { name: 'rate-limit' },
])('a single copy is not reported with %j', (exemption) => {
  const { clock, isReported, node } = setUp()
  const options = { name: 'shop', engine: { name: 'mesh' }, engineOptions: {}, ...exemption } as ResolvedStoreOptions
  watchSingleCopy(node, options, () => ({ nodes: ['a@host'], size: 1 }) as unknown as EngineStatus)
  clock.advance(65_000)
  expect(isReported()).toBe(false)
})

it('a lost role is not logged during an outage that is already logged', () => {
  const { node, warn } = setUp()
  reportLostRoles(node, 'shop', () => true)(new Error('the lock was lost'))
  expect(warn).not.toHaveBeenCalled()
})
