import { expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { LeaderExpiries } from '../../../../../src/engines/embedded/replication/replica/leader-expiries.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'

it('removes each value when its last lifetime ends and no sooner, even if the wall clock is set back', () => {
  for (const random of randomRuns(15)) {
    const table: Table = new Table(
      { read: () => ({ value: 1, shared: true }) },
      { change: (change) => expiries.changed(change), replaced() {}, conflict() {} },
    )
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
