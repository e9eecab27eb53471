import { onTestFinished } from 'vitest'
import { foundingOf } from '../../../../src/engines/embedded/founding/founding.ts'

let openings = 0

/** Like {@link joinFounder}, but ticks in real time. */
export function openFounder(node, given = {}) {
  const founder = joinFounder(node, given)
  const ticks = setInterval(() => founder.update(), 100)
  onTestFinished(() => clearInterval(ticks))
  return founder
}

/** Stands in for an engine, and records whether it has founded the store. */
export function joinFounder(node, given = {}) {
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
    update: () => founding.update(),
    close: () => founding.close(),
    ...options,
  }
  const founding = foundingOf(node).join(name, founder)
  founding.update()
  return founder
}
