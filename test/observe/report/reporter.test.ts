import { describe, expect, it } from 'vitest'
import { internalsOf } from '../../../src/node/internals.ts'
import { openObservatory } from '../../../src/observe/cluster-observatory.ts'
import { Reporter } from '../../../src/observe/report/reporter.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../../erlang/process/network.ts'

const MINUTE_MS = 60_000

/** A single node with a fake clock. */
async function startSingleNode(): Promise<{ clock: FakeClock; node: TsunagiNode }> {
  const clock = new FakeClock(1000)
  const node = await startNode({
    name: 'a@127.0.0.1',
    cookie: 'c',
    epmd: false,
    listen: false,
    clock,
    logger: new LogBook(),
  })
  return { clock, node }
}

const request = { parts: [], run: null, revision: 0, watched: false }

describe('the history of a node', () => {
  it('covers ten minutes, and stops after fifteen minutes without requests', async () => {
    const { clock, node } = await startSingleNode()
    const before = clock.pending
    const reporter = new Reporter(node, () => 5_000_000)
    clock.advance(11 * MINUTE_MS)
    const { samples } = reporter.report({ ...request, parts: ['samples'] })
    expect(samples).toHaveLength(120)
    expect(samples?.[0]).toMatchObject({ values: { processes: expect.any(Number), memory: expect.any(Number) } })
    clock.advance(16 * MINUTE_MS)
    expect(clock.pending).toBe(before)
    reporter.report(request)
    expect(clock.pending).toBe(before + 1)
    await node.close()
    expect(clock.pending).toBe(0)
  })

  it('measures calls only while the node is watched', async () => {
    const { clock, node } = await startSingleNode()
    const reporter = new Reporter(node, () => 5_000_000)
    reporter.report({ ...request, watched: true })
    expect(internalsOf(node).calls.core.processes.durations.served.isEnabled).toBe(true)
    // An observatory without listeners polls every five seconds.
    for (let i = 0; i < 12; i++) {
      clock.advance(5000)
      reporter.report(request)
    }
    expect(internalsOf(node).calls.core.processes.durations.served.isEnabled).toBe(false)
    await node.close()
  })

  it('includes process stalls', async () => {
    const { clock, node } = await startSingleNode()
    const reporter = new Reporter(node, () => 5_000_000)
    const late = clock.now.bind(clock)
    // The timer fires three seconds late.
    clock.now = () => late() + 3000
    clock.advance(5000)
    expect(reporter.report(request).events).toMatchObject([
      { kind: 'standstill', text: 'a@127.0.0.1 was unresponsive', reason: 'a timer fired 3.0 s late' },
    ])
    clock.now = late
    await node.close()
  })

  it('contains stable times for unchanged states', async () => {
    const { clock, node } = await startSingleNode()
    const reporter = new Reporter(node, () => 5_000_000 + clock.now() * 1.00001)
    const first = reporter.report({ ...request, parts: ['processes'] })
    clock.advance(12_345.678)
    const second = reporter.report({ ...request, parts: ['processes'] })
    expect(second.node.startedAt).toBe(first.node.startedAt)
    expect(second.processes?.top.map((it) => it.startedAt)).toEqual(first.processes?.top.map((it) => it.startedAt))
    await node.close()
  })
})

it('a report is cut to the limits of its shape, without losing a kind of condition', async () => {
  const { node } = await startSingleNode()
  const condition = { message: 'x'.repeat(1000), advice: 'Fix it.', after: 0 }
  for (let i = 0; i < 60; i++) node.conditions.raise({ ...condition, kind: 'common', subject: `${i}` })
  node.conditions.raise({ ...condition, kind: 'rare', subject: 'last' })

  const { conditions } = new Reporter(node, Date.now).report(request).vitals
  expect([conditions.length, conditions[0]?.message.length]).toEqual([50, 300])
  expect(conditions).toContainEqual(expect.objectContaining({ kind: 'rare', reason: null }))
  await node.close()
})

describe('an observatory', () => {
  it('polls every second with followers and every five without, and leaves no timer behind', async () => {
    const { clock, node } = await startSingleNode()
    const before = clock.pending
    const observatory = openObservatory(node, { wallClock: () => 5_000_000 + clock.now() })
    const at = () => observatory.section('overview').at
    const seen = async (seconds: number): Promise<number> => {
      let changes = 0
      for (let i = 0; i < seconds * 10; i++) {
        const was = observatory.section('nodes').nodes[0]?.answer.at
        clock.advance(100)
        await new Promise(setImmediate)
        if (observatory.section('nodes').nodes[0]?.answer.at !== was) changes++
      }
      return changes
    }
    expect(await seen(20)).toBe(4)
    const stop = observatory.follow(() => {})
    expect(await seen(10)).toBeGreaterThanOrEqual(10)
    stop()
    await seen(1)
    expect(await seen(20)).toBe(4)
    expect(at()).toBeGreaterThan(5_000_000)
    await observatory.close()
    // The node continues to record its history for some time.
    expect(clock.pending).toBe(before + 1)
    await node.close()
    expect(clock.pending).toBe(0)
  })
})
