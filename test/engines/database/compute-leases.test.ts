import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { ComputeLeases } from '../../../src/engines/database/compute-leases.ts'
import { CLEAR_MARKER, LEASE_PREFIX, type WriteStep } from '../../../src/engines/database/driver.ts'
import type { Reads } from '../../../src/engines/database/reads.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { Writes } from '../../../src/engines/database/writes.ts'
import { decode, encode } from '../../../src/erlang/term/index.ts'
import type { Delete, Lease, LeaseOptions, Put } from '../../../src/store/engine/engine.ts'
import { SEPARATOR } from '../../../src/store/engine/namespace-keys.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { NO_VERSION, Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const KEY = 'page'

interface Row {
  readonly bytes: Uint8Array
  readonly version: Version
  readonly owner: number | undefined
  readonly expiresAt: number | undefined
}

/** Two nodes on a server in memory. `beforeWrite` can delay a write. */
function twoNodes() {
  const clock = new FakeClock()
  const closing = new AbortController()
  const rows = new Map<string, Row>()
  const beforeWrite = vi.fn<() => unknown>()
  let sequence = 0

  const live = (key: string) =>
    (rows.get(key)?.expiresAt ?? Number.POSITIVE_INFINITY) > clock.now() ? rows.get(key) : undefined
  const check = (key: string, expected: number | undefined): void => {
    const current = live(key)?.version
    if (expected !== (current?.sequence ?? 0)) throw new StoreError('ERR_VERSION', 'conflict', { key, current })
  }
  const submit = async (writes: readonly (Put | Delete)[], _options?: unknown, guard?: WriteStep) => {
    await beforeWrite()
    if (guard !== undefined) check(guard.key, guard.number)
    for (const { key, expected } of writes) {
      if (expected !== undefined) check(key, expected instanceof Version ? expected.sequence : 0)
    }
    const version = new Version(0, '', ++sequence)
    for (const write of writes) {
      if (write.kind === 'delete') rows.delete(write.key)
      else {
        const expiresAt = write.ttl && clock.now() + write.ttl
        rows.set(write.key, { bytes: encode(write.value), version, owner: write.ephemeral ? 1 : undefined, expiresAt })
      }
    }
    return { version }
  }
  const reads = {
    reader: {},
    get: async (key: string) => live(key),
    async *scan(prefix: string) {
      yield [...rows].filter(([key]) => key.startsWith(prefix))
    },
  } as unknown as Reads

  const [a, b] = ['a', 'b'].map((name) => {
    const context = { clock, host: { name }, options: { lease: 60_000 }, terms: {} }
    const session = { context, signal: closing.signal, now: () => clock.now(), earliestNow: () => clock.now() }
    return new ComputeLeases(session as unknown as Session, reads, { submit } as unknown as Writes)
  }) as [ComputeLeases, ComputeLeases]

  /** Lets the waiting nodes poll once. */
  const poll = async (): Promise<void> => {
    await setImmediate()
    clock.advance(200)
    await setImmediate()
  }
  const stored = () => (rows.has(KEY) ? decode((rows.get(KEY) as Row).bytes) : undefined)
  return {
    a,
    b,
    beforeWrite,
    clock,
    closing,
    isHeld: () => live(LEASE_PREFIX + KEY) !== undefined,
    poll,
    rows,
    stored,
    submit,
  }
}

async function take(leases: ComputeLeases, options: LeaseOptions = {}): Promise<Lease> {
  const outcome = await leases.acquire(KEY, { wait: false, ...options })
  if (outcome.kind !== 'lease') throw new Error(`expected a lease, but the outcome is ${outcome.kind}`)
  return outcome.lease
}

describe('a lease', () => {
  it('goes to one of two nodes that ask at once', async () => {
    const { a, b } = twoNodes()
    const outcomes = await Promise.all([a, b].map((leases) => leases.acquire(KEY, { wait: false })))
    expect(outcomes.map(({ kind }) => kind)).toEqual(['lease', 'held'])
  })

  it('ends with its value, which the waiting node receives', async () => {
    const { a, b, clock, isHeld, poll } = twoNodes()
    const lease = await take(a)
    const waiting = b.acquire(KEY, {})
    await poll()
    const { version } = await lease.complete('value')
    await poll()
    expect(await waiting).toMatchObject({ kind: 'entry', entry: { version } })
    expect([isHeld(), clock.pending]).toEqual([false, 0])
  })

  it('is free again once it is released, and no longer follows the store', async () => {
    const { a, clock, closing, isHeld } = twoNodes()
    const lease = await take(a)
    lease.release()
    await setImmediate()
    closing.abort()
    expect([isHeld(), clock.pending, lease.signal.aborted]).toEqual([false, 0, false])
  })

  it('is released if its caller gave up while the claim was in flight', async () => {
    const { a, beforeWrite, isHeld } = twoNodes()
    const controller = new AbortController()
    beforeWrite.mockImplementationOnce(() => controller.abort('left'))
    await expect(a.acquire(KEY, { signal: controller.signal })).rejects.toBe('left')
    await setImmediate()
    expect(isHeld()).toBe(false)
  })

  it("can neither store a value nor end its successor's lease after it has expired", async () => {
    const { a, b, clock, isHeld, stored } = twoNodes()
    const expired = await take(a, { hold: 100 })
    clock.advance(100)
    await take(b)

    await expect(expired.complete('late')).rejects.toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
    expired.release()
    await setImmediate()
    expect([stored(), isHeld()]).toEqual([undefined, true])
  })

  it('is aborted when the store closes', async () => {
    const { a, clock, closing } = twoNodes()
    const lease = await take(a)
    closing.abort('closed')
    expect([lease.signal.reason, clock.pending]).toEqual(['closed', 0])
  })

  it('yields to a value that was written meanwhile', async () => {
    const { a, isHeld, stored, submit } = twoNodes()
    const lease = await take(a)
    const { version } = await submit([{ kind: 'put', key: KEY, value: 'written' }])
    expect((await lease.complete('computed')).version).toBe(version)
    await setImmediate()
    expect([stored(), isHeld()]).toEqual(['written', false])
  })

  it('stores its value if the stale value has expired meanwhile', async () => {
    const { a, clock, stored, submit } = twoNodes()
    const { version } = await submit([{ kind: 'put', key: KEY, value: 'stale', ttl: 100 }])
    const lease = await take(a, { newerThan: version })
    clock.advance(100)
    await lease.complete('fresh')
    expect(stored()).toBe('fresh')
  })

  it('stores nothing after a clear, which does not affect the next lease', async () => {
    const { a, b, stored } = twoNodes()
    const lease = await take(a)
    await b.invalidate('', {})
    expect([(await lease.complete('outdated')).version, stored()]).toEqual([NO_VERSION, undefined])

    await (await take(a)).complete('fresh')
    expect(stored()).toBe('fresh')
  })

  it('stores nothing while a clear is still looking for leases', async () => {
    const { a, b, beforeWrite, stored } = twoNodes()
    const lease = await take(a)
    beforeWrite.mockReturnValueOnce(undefined).mockImplementationOnce(() => lease.complete('outdated'))
    await b.invalidate('', {})
    expect(stored()).toBeUndefined()
  })
})

describe('a failed computation', () => {
  it('fails the call that was waiting, but not its retry', async () => {
    const { a, b, clock } = twoNodes()
    const lease = await take(a)
    const waiting = b.acquire(KEY, {})
    await setImmediate()
    clock.advance(4)
    lease.fail('boom')
    await setImmediate()
    // The server's time stands still, as if both calls had started within its precision.
    vi.spyOn(clock, 'now').mockReturnValue(4)
    clock.advance(1)

    await expect(waiting).rejects.toMatchObject({ code: 'ERR_COMPUTE', node: 'a' })
    await take(b)
  })

  it.for([
    ['on its own node', 'a', 0],
    ['on another node', 'b', 1],
  ] as const)('does not fail a later call %s', async ([, name, delayMs]) => {
    const nodes = twoNodes()
    const lease = await take(nodes.a)
    lease.fail('boom')
    await setImmediate()
    nodes.clock.advance(delayMs)
    expect(await nodes[name].acquire(KEY, {})).toMatchObject({ kind: 'lease' })
  })
})

describe('a clear', () => {
  it('leaves no marker behind, and keeps the leases of other namespaces', async () => {
    const { a, b, rows } = twoNodes()
    const key = `other${SEPARATOR}${KEY}`
    await a.acquire(key, { wait: false })
    await b.invalidate('', {})
    expect([...rows.keys()]).toEqual([LEASE_PREFIX + key])
  })

  it('does not affect a lease that was taken after its marker, even while that marker exists', async () => {
    const { a, stored, submit } = twoNodes()
    await submit([{ kind: 'put', key: CLEAR_MARKER, value: null }])
    await (await take(a)).complete('computed')
    expect(stored()).toBe('computed')
  })
})

it('a claim or a result that the server refuses is not retried', async () => {
  const { a, beforeWrite } = twoNodes()
  const refusal = new StoreError('ERR_STORE_REFUSED', 'refused')
  beforeWrite.mockRejectedValueOnce(refusal)
  await expect(take(a)).rejects.toBe(refusal)

  const lease = await take(a)
  beforeWrite.mockRejectedValueOnce(refusal)
  await expect(lease.complete('computed')).rejects.toBe(refusal)
})
