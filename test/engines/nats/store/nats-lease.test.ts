import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Slot } from '../../../../src/engines/nats/store/bucket.ts'
import type { BucketRecord, RecordLease } from '../../../../src/engines/nats/store/bucket-record.ts'
import { leaseRemainingMs, NatsLease, record } from '../../../../src/engines/nats/store/nats-lease.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const HOLD_MS = 4000

function setUp() {
  const [clock, events] = [new FakeClock(), [] as string[]]
  const own = { id: 'own' } as unknown as RecordLease
  const slot = { revision: 1, record: { ...record(undefined), lease: own } as BucketRecord }
  const bucket = {
    slot: () => slot,
    ready: async () => {},
    reached: async () => {},
    remove: async () => events.push(`removed ${clock.now()}`),
    async put(_key: string, written: BucketRecord) {
      events.push(`${written.lease ? 'renewed' : written.failure ? 'failed' : 'released'} ${clock.now()}`)
      slot.record = written
      return ++slot.revision
    },
  }
  const engine = { context: { clock }, bucket } as unknown as ConstructorParameters<typeof NatsLease>[0]
  const lease = new NatsLease(engine, 'key', own, HOLD_MS, slot.revision)
  lease.signal.addEventListener('abort', () => events.push(`lost ${clock.now()}`))

  const runOut = async (): Promise<string[]> => {
    for (await setImmediate(); clock.pending > 0 && clock.now() < 20_000; await setImmediate()) clock.advance(500)
    return events
  }
  return { lease, slot, runOut }
}

it('a lease is renewed every 1.5 s, and is given up exactly when its hold ends', async () => {
  expect(await setUp().runOut()).toEqual(['renewed 1500', 'renewed 3000', 'lost 4000', 'released 4000', 'removed 4000'])
})

it('a failure ends the renewals, and stays readable for ten seconds', async () => {
  const { lease, runOut } = setUp()
  lease.fail('the database is down')
  expect(await runOut()).toEqual(['failed 0', 'removed 10000'])
})

it("a holder neither renews nor releases another node's lease", async () => {
  const { lease, slot, runOut } = setUp()
  slot.record = { ...slot.record, lease: { id: 'other' } as unknown as RecordLease }
  await runOut()
  lease.release()
  expect(await runOut()).toEqual(['lost 1500'])
})

it('other nodes can take a lease five seconds after its last renewal', () => {
  const slot = { at: 1000, record: { lease: {} } } as Slot
  expect([1000, 5999, 7000].map((now) => leaseRemainingMs(slot, now))).toEqual([5000, 1, 0])
})
