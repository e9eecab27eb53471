import { expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import {
  LeaderExpiries,
  REMOVED_PER_ENTRY,
} from '../../../../../src/engines/embedded/replication/replica/leader-expiries.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'
import { OPTIONS } from '../driver.ts'

it('removes each value when its last lifetime ends and no sooner, even if the wall clock is set back', () => {
  for (const random of randomRuns(15)) {
    const table: Table = new Table({ read: () => 1 }, { change: (change) => expiries.changed(change), replaced() {} })
    let [now, sequence, wallOffset] = [0, 0, 1_000_000]
    const expiries = new LeaderExpiries(table, () => wallOffset)
    const append = (at: number, operation: Operation) =>
      table.apply({ version: new Version(1, 'a', ++sequence), at, client: '', request: 0, floor: 0, operation })
    const deadlines = new Map<string, number>()

    for (; now < 80; now++) {
      if (random.chance(0.03)) wallOffset -= 5000
      const [key, ttl] = [`key ${random.below(8)}`, random.chance(0.2) ? undefined : 1 + random.below(15)]
      const writes = [{ key, bytes: new Uint8Array(), ttl, stale: 0, expected: undefined }]
      append(expiries.wallTime(now), { kind: 'write', writes })
      deadlines.set(key, now + (ttl ?? Number.POSITIVE_INFINITY))
      if (random.chance(0.5)) continue

      const due = [...deadlines].filter(([, deadline]) => deadline <= now).map(([key]) => key)
      const { at, expired } = expiries.take(now, sequence + 1)
      expect(new Set(expired.map(({ key }) => key))).toEqual(new Set(due))
      if (expired.length > 0) append(at, { kind: 'expire', expired })
      for (const key of due) deadlines.delete(key)
      expect([table.size, expiries.hasBacklog]).toEqual([deadlines.size, false])
    }
  }
})

/** A leader whose log is applied only as far as the test applies it. */
function setUp() {
  const clock = { offset: 1_000_000 }
  const table: Table = new Table(OPTIONS.reader, { change: (it) => expiries.changed(it), replaced() {} })
  const expiries = new LeaderExpiries(table, () => clock.offset)
  const next = () => table.lastApplied.sequence + 1
  const apply = (operation: Operation, at = expiries.wallTime(0)) =>
    table.apply({ version: new Version(1, 'a', next()), at, client: '', request: 0, floor: 0, operation })
  const write = (prefix: string, count: number, ttl: number) => {
    const bytes = new Uint8Array()
    const writes = Array.from({ length: count }, (_, i) => ({
      key: prefix + i,
      bytes,
      ttl,
      stale: 0,
      expected: undefined,
    }))
    apply({ kind: 'write', writes })
  }
  const take = (now: number, index = next()) => {
    const { at, expired } = expiries.take(now, index)
    const commit = (): void => {
      for (let i = 0; i < expired.length; i += REMOVED_PER_ENTRY)
        apply({ kind: 'expire', expired: expired.slice(i, i + REMOVED_PER_ENTRY) }, at)
    }
    return { at, count: expired.length, commit }
  }
  return { clock, table, expiries, write, take }
}

it('retries a removal that had no effect, because an earlier entry rewrote the value and kept its expiry', () => {
  const { table, write, take } = setUp()
  write('k', 1, 10)
  const removal = take(10, 3)
  write('k', 1, 0)
  expect(take(10).count).toBe(0)
  removal.commit()
  expect(table.size).toBe(1)

  take(10).commit()
  expect(table.size).toBe(0)
})

it('removes a value once, however often it was rewritten with the same expiry', () => {
  const { write, take } = setUp()
  for (let i = 0; i < 3; i++) write('k', 1, 10)
  expect(take(10).count).toBe(1)
})

it('works off a backlog one batch at a time, and each batch grows by the writes since the previous one', () => {
  const { expiries, write, take } = setUp()
  write('old', 12_100, 10)
  const batches = [50, 0, 0, 0].map((written) => {
    const { count, commit } = take(10)
    expect(expiries.hasBacklog).toBe(false)
    commit()
    write('new', written, 1000)
    return [count, expiries.hasBacklog]
  })
  expect(batches).toEqual([
    [4000, true],
    [4050, true],
    [4000, true],
    [50, false],
  ])
})

it('loses no expiry when it prunes those of overwritten values', () => {
  const { table, expiries, write, take } = setUp()
  write('kept', 10, 50_000)
  for (let ttl = 1; ttl <= 5000; ttl++) write('hot', 1, ttl)
  // Unpruned, the 5,000 expiries would fill the whole batch.
  take(50_000).commit()
  expect([table.size, expiries.hasBacklog]).toEqual([0, false])
})

it('wall time stands still while the clock is slightly behind, and follows a larger adjustment', () => {
  const { clock, expiries } = setUp()
  const times = [1_000_000, 999_000, 998_999].map((offset) => {
    clock.offset = offset
    return expiries.wallTime(0)
  })
  expect(times).toEqual([1_000_000, 1_000_000, 998_999])
})

it('after the clock is set back, a removal has a time at which its values had expired, so it is no eviction', () => {
  const { clock, write, take } = setUp()
  write('k', 1, 10)
  clock.offset -= 5000
  expect(take(10)).toMatchObject({ count: 1, at: 1_000_010 })
})

it('a value is due from the moment at which it expires', () => {
  const { expiries, write } = setUp()
  write('k', 1, 10)
  expect([9, 10].map((time) => expiries.isDue(time))).toEqual([false, true])
})
