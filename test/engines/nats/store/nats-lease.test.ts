import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import type { Slot } from '../../../../src/engines/nats/store/bucket.ts'
import type { BucketRecord, RecordLease } from '../../../../src/engines/nats/store/bucket-record.ts'
import { leaseRemainingMs, NatsLease, record } from '../../../../src/engines/nats/store/nats-lease.ts'
import type { Entry } from '../../../../src/store/engine/engine.ts'
import { NO_VERSION } from '../../../../src/store/engine/version.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const HOLD_MS = 4000

function setUp() {
  const [clock, events] = [new FakeClock(), [] as string[]]
  const own = { id: 'own' } as unknown as RecordLease
  const slot = { revision: 1, record: { ...record(undefined), lease: own } as BucketRecord }
  const bucket = {
    slot: () => slot,
    catchUp: vi.fn(async () => 0),
    ready: async () => {},
    reached: async () => {},
    remove: async () => events.push(`removed ${clock.now()}`),
    async put(_key: string, written: BucketRecord) {
      events.push(`${written.lease ? 'renewed' : written.failure ? 'failed' : 'released'} ${clock.now()}`)
      slot.record = written
      return ++slot.revision
    },
  }
  const engine = {
    context: { clock },
    bucket,
    read: () => undefined,
    encode: ({ value }: { value: unknown }) => value,
    entry: (_key: string, _value: unknown, revision: number) => ({ revision }),
    within: (_: unknown, work: (signal: AbortSignal) => unknown) => work(new AbortController().signal),
  } as unknown as ConstructorParameters<typeof NatsLease>[0]
  const lease = new NatsLease(engine, 'key', own, HOLD_MS, slot.revision)
  lease.signal.addEventListener('abort', () => events.push(`lost ${clock.now()}`))

  const runOut = async (): Promise<string[]> => {
    for (await setImmediate(); clock.pending > 0 && clock.now() < 20_000; await setImmediate()) clock.advance(500)
    return events
  }
  return { bucket, engine, lease, slot, runOut }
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

it('a completed lease is no longer renewed, and returns its value even if that has expired already', async () => {
  const { lease, runOut, slot } = setUp()
  expect([await lease.complete('computed'), slot.record.value]).toEqual([{ revision: 2 }, 'computed'])
  expect(await runOut()).toEqual(['released 0'])
})

it('overlapping writes of a lease are not mistaken for a deletion', async () => {
  const { lease } = setUp()
  expect(await Promise.all([lease.isInvalidated({}), lease.isInvalidated({})])).toEqual([false, false])
})

it('after a deletion, a lease stays invalidated, and its result is returned but not stored', async () => {
  const { lease, runOut, slot } = setUp()
  slot.revision++
  expect([await lease.isInvalidated({}), await lease.isInvalidated({})]).toEqual([true, true])
  expect([await lease.complete('outdated'), slot.record.value]).toEqual([{ revision: NO_VERSION.sequence }, undefined])
  expect((await runOut()).at(-1)).toBe('removed 0')
})

it('after a deletion, a failure is not passed on to the waiting nodes', async () => {
  const { lease, runOut, slot } = setUp()
  slot.revision++
  lease.fail('outdated')
  expect(await runOut()).toEqual(['released 0', 'removed 0'])
})

it("a holder that has lost its lease returns the other node's value, and fails if there is none", async () => {
  const { engine, lease, slot } = setUp()
  slot.record = record(undefined)
  await expect(lease.complete('late')).rejects.toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
  engine.read = () => ({ value: 'other' }) as Entry
  expect(await lease.complete('late')).toEqual({ value: 'other' })
})

it('a write catches up and tries again after a conflict, and a failed renewal does not end the lease', async () => {
  const { bucket, lease, runOut } = setUp()
  const conflict = Object.assign(new Error('wrong last sequence'), { code: 10071 })
  vi.spyOn(bucket, 'put').mockRejectedValueOnce(new Error('outage')).mockRejectedValueOnce(conflict)
  expect([(await runOut()).slice(0, 2), bucket.catchUp.mock.calls.length]).toEqual([['renewed 3000', 'lost 4000'], 1])
  expect(lease.signal.reason).toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
})

it('a result is read only once the local copy has caught up with the node that took the lease', async () => {
  const { bucket, engine, lease, slot } = setUp()
  slot.record = record(undefined)
  bucket.reached = async () => void Object.assign(engine, { read: () => ({ value: 'other' }) })
  expect([await lease.complete('late'), bucket.catchUp.mock.calls.length]).toEqual([{ value: 'other' }, 1])
})
