import { afterEach, describe, expect, it, vi } from 'vitest'
import { ActorHost } from '../../src/actors/host.ts'
import { REPEATED } from '../../src/actors/protocol.ts'
import { ActorRecord } from '../../src/actors/record.ts'
import { Sessions } from '../../src/actors/sessions.ts'
import { type Term, tuple } from '../../src/term/index.ts'
import { seed } from '../support/seed.ts'
import { checkActors } from './simulation/actor-checker.ts'
import { ModelStore } from './simulation/model-store.ts'
import { SimulatedNode } from './simulation/simulated-node.ts'

/** The number of schedules. `npm run check:actors` runs many more. */
const RUNS = Number(process.env.TSUNAGI_ACTOR_RUNS ?? 60)

afterEach(() => void vi.restoreAllMocks())

describe('actors in random schedules', () => {
  it('lose no change, repeat none, and keep the order of each caller', { timeout: 60_000 + RUNS * 1000 }, async () => {
    const seen = { answered: 0, starts: 0, faults: 0 }
    for (let run = 0; run < RUNS; run++) {
      const report = await checkActors(seed + run)
      seen.answered += report.answered
      seen.starts += report.starts
      seen.faults += report.faults
    }

    if (process.env.TSUNAGI_ACTOR_RUNS !== undefined) console.log(`${RUNS} schedules from seed ${seed}:`, seen)
    // Schedules in which nothing happens would prove nothing.
    expect(seen.answered / RUNS).toBeGreaterThan(50)
    expect(seen.starts / RUNS).toBeGreaterThan(10)
    expect(seen.faults / RUNS).toBeGreaterThan(8)
  })

  it('do the same for the same seed', async () => {
    expect(await checkActors(seed)).toEqual(await checkActors(seed))
  })
})

/** Replaces a method with a function that also gets the original. */
function wrap<T extends object, K extends keyof T>(
  prototype: T,
  name: K,
  replace: T[K] extends (...args: infer A) => infer R ? (this: T, original: T[K], ...args: A) => R : never,
): void {
  const original = prototype[name] as (...args: unknown[]) => unknown
  vi.spyOn(prototype as Record<string, typeof original>, name as string).mockImplementation(function (this: T, ...args) {
    return Reflect.apply(replace, this, [original.bind(this), ...args])
  })
}

/** Changes one field in the header of every call that a host receives. */
function changeHeader(index: number, change: (value: number) => number): void {
  wrap(ActorHost.prototype, 'receive', (receive, call) => {
    const fields = (call.target as Term[]).map((field, at) => (at === index ? change(field as number) : field))
    receive(Object.assign(call, { target: tuple(...fields) }))
  })
}

const MUTATIONS: Readonly<Record<string, readonly [violation: RegExp, mutate: () => void]>> = {
  'compare-and-set': [
    /was lost|twice/,
    () => wrap(ModelStore.prototype, 'apply', (apply, writes) => apply(writes.map((write) => ({ ...write, expected: undefined })))),
  ],
  'stored replies': [/twice/, () => wrap(Sessions.prototype, 'toTerm', function (toTerm) {
    // The history learns of a deletion from its stored reply.
    return toTerm().map((session) => tuple('nobody', ...(session as Term[]).slice(1)))
  })],
  'the order of calls': [/out of order|has no reply/, () => changeHeader(3, () => 0)],
  'commits for repeated calls that change nothing': [/threw, but changed/, () => changeHeader(5, (flags) => flags & ~REPEATED)],
  'the wait for the commit': [
    /before it was committed|not committed/,
    () => wrap(ActorRecord.prototype, 'afterCommit', function (afterCommit, waiter) {
      return 'call' in waiter ? waiter.committed() : afterCommit(waiter)
    }),
  ],
  'the lease check before each turn': [
    /stale/,
    () => wrap(SimulatedNode.prototype, 'thaw', function (thaw) {
      this.expiredLease = undefined
      thaw()
    }),
  ],
}

describe('the checker', { tags: ['long'] }, () => {
  it.for(Object.entries(MUTATIONS))('finds a violation without %s', async ([, [violation, mutate]]) => {
    mutate()

    const messages: string[] = []
    for (let run = 0; run < 2000 && !messages.some((message) => violation.test(message)); run++) {
      await checkActors(run).catch((error: Error) => messages.push(error.message))
    }

    expect(messages).toContainEqual(expect.stringMatching(violation))
  })
})
