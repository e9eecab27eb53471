import { expect, it } from 'vitest'
import { CallAttempts } from '../../../src/calls/caller/call-attempts.ts'
import type { Attempt } from '../../../src/calls/caller/caller-channel.ts'
import { type Atom, atom } from '../../../src/erlang/term/index.ts'
import { randomRuns } from '../../support/random-runs.ts'

const ignore = (): void => {}
const CALL = { receive: ignore, disconnected: ignore, fail: ignore }

it('releases every attempt of a call once, and cancels exactly those that are still running when it ends', () => {
  for (const random of randomRuns(30)) {
    const tracked = new Set<number>()
    const [released, canceled]: [string[], string[]] = [[], []]
    let count = 0
    const channel = {
      track(node: Atom): Attempt {
        tracked.add(count)
        return { id: count++, node, call: CALL }
      },
      untrack: (id: number) => tracked.delete(id),
      transport: { notify: (node: Atom, [, id]: readonly unknown[]) => canceled.push(`${id} on ${node.name}`) },
    }
    const onReleased = (_: unknown, node: Atom): number => released.push(node.name)
    const router = { dispatch: ignore, refused: ignore, lost: ignore, released: onReleased }
    const attempts = new CallAttempts(channel, router, undefined)
    const running = new Set<Attempt>()
    const endAny = (isAnswered: boolean): void => {
      const attempt = random.pick([...running])
      running.delete(attempt)
      expect(attempts.accepts(attempt, true)).toBe(true)
      attempts.end(attempt, isAnswered)
      expect(attempts.accepts(attempt, true)).toBe(false)
    }

    for (let i = 0; i < 7; i++) {
      if (running.size > 0 && random.chance(0.3)) endAny(false)
      else running.add(attempts.begin(atom(`n${count}`), CALL))
    }
    if (running.size > 0 && random.chance(0.7)) endAny(true)
    attempts.cancelCurrent(true)
    attempts.cancelEarlier()

    expect([tracked.size, released.sort(), canceled.sort()]).toEqual([
      0,
      Array.from({ length: count }, (_, id) => `n${id}`),
      Array.from(running, ({ id }) => `${id} on n${id}`),
    ])
  }
})
