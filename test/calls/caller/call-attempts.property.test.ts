import { expect, it } from 'vitest'
import { CallAttempts, type CallRouter } from '../../../src/calls/caller/call-attempts.ts'
import type { CallerChannel, TrackedCall } from '../../../src/calls/caller/caller-channel.ts'
import { type Atom, atom } from '../../../src/erlang/term/index.ts'
import { randomRuns } from '../../support/random-runs.ts'

/** An idempotent call that survives disconnects, and ends with its first reply. */
class Call extends CallAttempts {
  override isIdempotent = true

  send(node: Atom): void {
    this.beginAttempt(node)
  }

  receive(): void {
    this.endAttempt(true)
    this.cancelEarlierAttempts()
  }

  disconnected(): void {
    this.endAttempt(false)
  }

  fail(): void {
    this.cancelAttempt(true)
    this.cancelEarlierAttempts()
  }

  protected ended(): void {}
}

it('releases every attempt of a call once, and cancels exactly those that are still running when it ends', () => {
  for (const random of randomRuns(30)) {
    const tracked = new Map<number, TrackedCall>()
    const [released, canceled]: [string[], string[]] = [[], []]
    let attempts = 0
    const channel = {
      track(call: TrackedCall, id = attempts++): number {
        tracked.set(id, call)
        return id
      },
      untrack: (id: number) => tracked.delete(id),
      transport: { notify: (node: Atom, [, id]: number[]) => canceled.push(`${id} on ${node.name}`) },
    }
    const router = { released: (_: unknown, node: Atom) => released.push(node.name) }
    const call = new Call(channel as unknown as CallerChannel, router as unknown as CallRouter<never>)
    const running = new Set<number>()
    const takeRunning = (): TrackedCall => {
      const id = random.pick([...running])
      running.delete(id)
      return tracked.get(id) as TrackedCall
    }

    for (let i = 0; i < 7; i++) {
      if (running.size > 0 && random.chance(0.3)) takeRunning().disconnected()
      else {
        running.add(attempts)
        call.send(atom(`n${attempts}`))
      }
    }
    if (running.size > 0 && random.chance(0.7)) takeRunning().receive([0, 0], 0)
    else call.fail()

    expect([tracked.size, released.sort(), canceled.sort()]).toEqual([
      0,
      Array.from({ length: attempts }, (_, id) => `n${id}`),
      Array.from(running, (id) => `${id} on n${id}`),
    ])
  }
})
