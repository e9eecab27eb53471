import type { Random } from '../support/random.ts'
import type { Operation } from './linearizability.ts'
import { apply, type Command, type Value } from './model.ts'

/** A history of a register or a counter, in which each operation acts on an outdated state with `staleChance`. */
export function randomHistory(random: Random, length: number, staleChance: number): Operation[] {
  const isCounter = random.chance(0.5)
  const states: Value[] = [null]

  return Array.from({ length }, (_, index) => {
    const value = `v${random.below(length)}`
    const command = random.pick<Command>(
      isCounter
        ? [{ f: 'read' }, { f: 'increment' }, { f: 'append', value }, { f: 'withdraw' }]
        : [
            { f: 'read' },
            { f: 'take' },
            { f: 'write', value },
            { f: 'cas', from: random.pick(states.slice(-2)), value },
          ],
    )
    const [next, result] = apply(random.pick(states.slice(random.chance(staleChance) ? -4 : -1)), command)
    const isCompleted = random.chance(0.85)
    if (isCompleted || random.chance(0.5)) states.push(next)

    const outcome = isCompleted ? { at: 2 * index + random.below(4), result } : undefined
    return { command, invokedAt: 2 * index - random.below(4), outcome }
  })
}
