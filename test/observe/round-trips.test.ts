import { expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../src/base/node-argument.ts'
import type { LocalNode } from '../../src/node/local-node.ts'
import { RoundTripMeter } from '../../src/observe/report/meters.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

const PEER = 'b@127.0.0.1'
const INTERVAL_MS = 2000

/** A meter that has pinged its only peer once, and whose next ping is due. */
async function meterAfterFirstPing() {
  const clock = new FakeClock(1000)
  const peers = [PEER]
  const call = vi.fn(async () => 'yes')
  const node = { name: 'a@127.0.0.1', nodes: () => peers, call, [NODE_INTERNALS]: { clock } }
  const meter = new RoundTripMeter(node as unknown as LocalNode)

  meter.measure(INTERVAL_MS)
  await vi.waitFor(() => expect(meter.of(PEER)).toBeDefined())
  clock.advance(INTERVAL_MS)
  return { call, clock, meter, peers }
}

it('a round-trip time excludes the time that it takes to build the report', async () => {
  const { call, clock, meter } = await meterAfterFirstPing()

  meter.measure(INTERVAL_MS)
  clock.advance(20)
  await new Promise(setImmediate)
  clock.advance(80)
  await new Promise(setImmediate)

  expect(call).toHaveBeenCalledTimes(2)
  expect(meter.of(PEER)).toEqual({ last: 0, p50: 0, p99: 0 })
})

it('a node that disconnects before its ping is sent is not pinged', async () => {
  const { call, clock, meter, peers } = await meterAfterFirstPing()

  meter.measure(INTERVAL_MS)
  peers.pop()
  clock.advance(INTERVAL_MS)

  expect(call).toHaveBeenCalledTimes(1)
})
