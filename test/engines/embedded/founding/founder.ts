import { onTestFinished } from 'vitest'
import { foundingOf } from '../../../../src/engines/embedded/founding/founding.ts'

let openings = 0

/** Stands in for an engine: it ticks, and records whether it has founded the store. */
export function openFounder(node, given = {}) {
  const { name = 'orders', ...options } = given
  const founder = {
    state: 'unfounded',
    isCandidate: true,
    isCache: false,
    members: undefined,
    openedAt: ++openings,
    hasFounded: false,
    found() {
      founder.state = 'founded'
      founder.hasFounded = true
      founding.update()
    },
    get problem() {
      return founding.problem
    },
    close() {
      clearInterval(ticks)
      founding.close()
    },
    ...options,
  }
  const founding = foundingOf(node).join(name, founder)
  const ticks = setInterval(() => founding.update(), 100)
  onTestFinished(() => clearInterval(ticks))
  founding.update()
  return founder
}
