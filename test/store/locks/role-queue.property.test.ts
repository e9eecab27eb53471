/** @module-tag slow */
import { expect, it } from 'vitest'
import { Version } from '../../../src/store/engine/version.ts'
import { type QueuedCandidate, RoleQueue } from '../../../src/store/locks/role-queue.ts'
import { randomRuns } from '../../support/random-runs.ts'

it('a queue admits the same candidates in whatever order it learns of them, and reports each new one', () => {
  const acceptEachOther = (all: QueuedCandidate[]) => all.every(({ concurrency }) => all.length <= concurrency)

  for (const random of randomRuns(20)) {
    const queue = new RoleQueue()
    let model: QueuedCandidate[] = []
    for (let i = 0; i < 100; i++) {
      const removed = model.length > 0 && random.chance(0.6) ? random.pick(model) : undefined
      const [version, concurrency] = [new Version(1, 'a', random.below(30)), random.pick([1, 2, 4, 4, 9, 9, 9])]
      const added = random.chance(0.7) ? { key: `${i}`, version, concurrency } : undefined
      model = [...model.filter((it) => it !== removed), ...(added ? [added] : [])]
      model.sort((a, b) => a.version.compare(b.version))
      const admitted = model.filter((_, index) => acceptEachOther(model.slice(0, index + 1)))

      const before = queue.admitted
      const reported = queue.replace(removed, added)

      expect([queue.candidates, queue.admitted]).toEqual([model, admitted])
      expect(model.filter((it) => queue.admits(it))).toEqual(admitted)
      expect(reported).toEqual(expect.arrayContaining(admitted.filter((it) => !before.includes(it))))
      expect(admitted).toEqual(expect.arrayContaining(reported))
    }
  }
})
