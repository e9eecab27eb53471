/**
 * @module-tag isolated
 * @module-tag slow
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { EventLoopMeter } from '../../../src/observe/report/meters.ts'

const BLOCK_MS = 400
/** Longer than the period for which the meter keeps a reading. */
const READING_INTERVAL_MS = 1100

// A request for a report waits while the event loop is blocked, so the two often touch.
it.each(['before', 'after'])('reports a block that comes right %s a reading', async (order) => {
  const meter = new EventLoopMeter()
  onTestFinished(() => meter.close())
  const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BLOCK_MS)

  await sleep(READING_INTERVAL_MS)
  if (order === 'before') block()
  const first = meter.delay?.p99 ?? 0
  if (order === 'after') block()
  await sleep(READING_INTERVAL_MS)

  expect(Math.max(first, meter.delay?.p99 ?? 0)).toBeGreaterThan(BLOCK_MS - 100)
})
