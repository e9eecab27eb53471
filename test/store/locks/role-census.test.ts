import { expect, it } from 'vitest'
import { RoleCensus } from '../../../src/store/locks/role-census.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

const NODES = ['a', 'b', 'c']

it('a node is absent exactly while it has lost all of its candidates', () => {
  for (const random of randomRuns(5)) {
    const [census, candidates, seen] = [new RoleCensus(), [] as string[], new Set<string>()]
    for (let step = 0; step < 40; step++) {
      const removed = random.chance(0.5) ? takeAny(random, candidates) : undefined
      if (removed === undefined) {
        const node = random.pick(NODES)
        census.added(node)
        candidates.push(node)
        seen.add(node)
      } else census.removed(removed)

      const absent = NODES.filter((node) => seen.has(node) && !candidates.includes(node))
      expect([census.size, NODES.filter((node) => census.isAbsent(node))]).toEqual([new Set(candidates).size, absent])
    }
  }
})
