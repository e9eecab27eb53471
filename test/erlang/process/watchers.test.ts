import { expect, it } from 'vitest'
import { ExitListener, Watchers } from '../../../src/erlang/process/watchers.ts'
import { randomRuns } from '../../support/random-runs.ts'

it('an exit reaches exactly the watchers that remain, in the order in which they were added', () => {
  for (const random of randomRuns(20)) {
    const watchers = new Watchers()
    const listeners = Array.from({ length: 6 }, () => new ExitListener(undefined, () => {}))
    const watching = new Set<number>()

    for (let round = 0; round < 3; round++) {
      for (let i = 0; i < 20; i++) {
        const [action, id] = [random.pick(['add', 'delete'] as const), random.below(listeners.length)]
        watchers[action](listeners[id] as ExitListener)
        watching[action](id)
      }
      expect(watchers.size).toBe(watching.size)
      expect(watchers.clear().map((watcher) => listeners.indexOf(watcher as ExitListener))).toEqual([...watching])
      watching.clear()
    }
  }
})
