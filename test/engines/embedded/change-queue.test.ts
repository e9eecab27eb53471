import { expect, it } from 'vitest'
import { ChangeQueue } from '../../../src/engines/embedded/change-queue.ts'
import type { TableChange } from '../../../src/engines/embedded/replication/log/table.ts'
import { randomRuns } from '../../support/random-runs.ts'

it('changes and snapshots are delivered once, in order and within the budget, however long the backlog is', () => {
  for (const random of randomRuns(3)) {
    let [added, delivered, misplaced] = [0, 0, 0]
    const change = () => ({ key: `${added++}` }) as TableChange
    const listener = ({ key }: TableChange) => (misplaced += key === `${delivered++}` ? 0 : 1)
    const queue = new ChangeQueue(listener)

    for (const backlog of [10, 6000, 10]) {
      queue.add({ kind: 'replaced', changes: [change(), undefined, change()].values() })
      for (let i = 0; i < backlog; i++) queue.add({ kind: 'change', change: change() })

      while (!queue.isEmpty) {
        const [before, limit] = [delivered, 1 + random.below(500)]
        queue.deliver(limit)
        expect(delivered - before).toBeLessThanOrEqual(limit)
        queue.add({ kind: 'change', change: change() })
      }
      expect([delivered, misplaced]).toEqual([added, 0])
    }
  }
})
