/** @module-tag slow */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { Channel } from '../../src/actors/caller/sockets/channel.ts'
import { Connections } from '../../src/actors/connections/connections.ts'
import { PendingFrames } from '../../src/actors/connections/outlet.ts'
import { ActorHost } from '../../src/actors/host/host.ts'
import { REPEATED } from '../../src/actors/protocol/wire.ts'
import { ActorRecord } from '../../src/actors/records/record.ts'
import { ReplyCache } from '../../src/actors/records/reply-cache.ts'
import { Turn } from '../../src/actors/runtime/turn.ts'
import { HostedStorage } from '../../src/actors/storage/storage.ts'
import { StorageCleanup } from '../../src/actors/storage/storage-cleanup.ts'
import type { Term } from '../../src/erlang/term/index.ts'
import { reportSearch, seed } from '../support/seed.ts'
import { checkActors, checkConnections, type Focus } from './simulation/actor-checker.ts'
import { ModelStore } from './simulation/model-store.ts'
import { checkSilentHost } from './simulation/silent-host-checker.ts'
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

    reportSearch(`Actors, ${RUNS} schedules from seed ${seed}: ${JSON.stringify(seen)}`)
    // Schedules in which nothing happens would prove nothing.
    expect(seen.answered / RUNS).toBeGreaterThan(50)
    expect(seen.starts / RUNS).toBeGreaterThan(10)
    expect(seen.faults / RUNS).toBeGreaterThan(8)
  })

  it('keep their promises to connections', { timeout: 60_000 + RUNS * 1000 }, async () => {
    const runs = Math.ceil(RUNS / 5)
    let delivered = 0
    for (let run = 0; run < runs; run++) delivered += (await checkConnections(seed + run)).delivered

    reportSearch(`Connections, ${runs} schedules from seed ${seed}: ${delivered} messages delivered`)
    expect(delivered / runs).toBeGreaterThan(30)
  })

  it.for([
    ['alarm', 'frozen'],
    ['alarm', 'unheard'],
    ['task', 'frozen'],
    ['task', 'unheard'],
  ] as const)(
    'run each %s and cleanup on time beside a host that is %s',
    { timeout: 60_000 + RUNS * 100 },
    async ([work, silence]) => {
      for (let run = 0; run < RUNS / 30; run++)
        await expect(checkSilentHost(seed + run, silence, work)).resolves.toBeUndefined()
    },
  )

  it('send a call elsewhere if the host of the previous call has gone since', async () => {
    await expect(checkActors(20_261_892)).resolves.toBeDefined()
  })

  it.for([5, 73])('do not start with the connections of a later instance (seed %i)', async (pinned) => {
    await expect(checkConnections(pinned)).resolves.toBeDefined()
  })

  it.for([2_085_949_855, 1_799_341_615])('do not let a replaced instance disown a socket (seed %i)', async (pinned) => {
    await expect(checkConnections(pinned)).resolves.toBeDefined()
  })

  it('discard the claim of an activation that is evicted before it is written', async () => {
    await expect(checkConnections(2002)).resolves.toBeDefined()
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
  vi.spyOn(prototype as Record<string, typeof original>, name as string).mockImplementation(function (
    this: T,
    ...args
  ) {
    return Reflect.apply(replace, this, [original.bind(this), ...args])
  })
}

/** Changes one field in the header of every call that a host receives. */
function changeHeader(index: number, change: (value: number) => number): void {
  wrap(ActorHost.prototype, 'receive', (receive, call) => {
    const fields = (call.target as Term[]).map((field, at) => (at === index ? change(field as number) : field))
    receive(Object.assign(call, { target: fields }))
  })
}

interface Mutation {
  readonly without: string
  readonly violation: RegExp
  readonly focus?: Focus
  readonly check?: typeof checkActors
  apply(): void
}

const MUTATIONS: readonly Mutation[] = [
  {
    without: 'the wait for the commit before a send',
    violation: /got .* before it was committed/,
    check: checkConnections,
    apply: () =>
      wrap(Turn.prototype, 'addEffect', (addEffect, effect) =>
        addEffect(effect instanceof PendingFrames ? { keep: () => Boolean(effect.committed()) } : effect),
      ),
  },
  {
    without: 'the flush before a move',
    violation: /after a gap/,
    check: checkConnections,
    apply: () => wrap(Connections.prototype, 'flush', async () => {}),
  },
  {
    without: 'the detection of lost frames',
    violation: /has not caught up/,
    check: checkConnections,
    apply: () =>
      wrap(Channel.prototype, 'receiveFrame', (receive, host, fence, _, ...rest) => receive(host, fence, 0, ...rest)),
  },
  {
    without: 'the expiry of lost gateways',
    violation: /onClose has not run/,
    check: checkConnections,
    apply: () => wrap(Connections.prototype, 'sweep', () => false),
  },
  {
    without: 'the rollback of storage writes',
    violation: /the storage has/,
    apply: () =>
      wrap(HostedStorage.prototype, 'rollBack', function () {
        this.keep()
      }),
  },
  {
    without: 'reads of uncommitted storage writes',
    violation: /instead of/,
    apply: () => void vi.spyOn(ActorRecord.prototype, 'pendingWrites', 'get').mockReturnValue([]),
  },
  {
    without: 'the cleanup of deleted storage',
    violation: /not cleaned up/,
    apply: () => wrap(StorageCleanup.prototype, 'changed', () => {}),
  },
  {
    without: 'compare-and-set',
    violation: /was lost|twice/,
    apply: () =>
      wrap(ModelStore.prototype, 'apply', (apply, writes) =>
        apply(writes.map((write) => ({ ...write, expected: undefined }))),
      ),
  },
  {
    without: 'stored replies',
    violation: /twice/,
    // The replies stay in the record under another caller, because the history learns of a deletion from its reply.
    apply: () =>
      wrap(ReplyCache.prototype, 'toStored', (toStored) =>
        toStored().map(([, at, last, replies]) => [-1, at, last, replies] as const),
      ),
  },
  { without: 'the order of calls', violation: /out of order|has no reply/, apply: () => changeHeader(3, () => 0) },
  {
    without: 'commits for repeated calls that change nothing',
    violation: /threw, but changed/,
    focus: {
      faults: ['flap', 'expiry', 'partition'],
      methods: ['addIfEven', 'addIfEven', 'addSlowly'],
      addresses: ['Ledger:2'],
    },
    apply: () => changeHeader(5, (flags) => flags & ~REPEATED),
  },
  {
    without: 'the wait for the commit',
    violation: /before it was committed|not committed/,
    apply: () =>
      wrap(ActorRecord.prototype, 'afterCommit', (afterCommit, waiter) =>
        'call' in waiter ? waiter.committed() : afterCommit(waiter),
      ),
  },
  {
    without: 'the lease check before each turn',
    violation: /stale/,
    focus: { faults: ['freeze'], methods: ['add', 'last', 'last'] },
    apply: () =>
      wrap(SimulatedNode.prototype, 'thaw', function (thaw) {
        this.expiredLease = undefined
        thaw()
      }),
  },
]

describe('the checker', { tags: ['long'], timeout: 300_000 }, () => {
  it.for(MUTATIONS)('finds a violation without $without', async ({ violation, focus, check = checkActors, apply }) => {
    apply()

    let found = ''
    for (let run = 0; run < 3000 && !violation.test(found); run++) {
      found = await check(run, focus).then(
        () => '',
        (error: Error) => error.message,
      )
      // Spies remember their calls.
      vi.clearAllMocks()
    }

    expect(found).toMatch(violation)
  })
})
