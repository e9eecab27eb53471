import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import type { Entry, LeaseOptions, LeaseOutcome } from '../../../src/store/engine/engine.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { Computations, type Compute, type ComputeOptions } from '../../../src/store/values/computations.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const entry = (value: unknown, sequence: number) => ({ value, version: new Version(1, 'a', sequence) }) as Entry
const never = () => new Promise<never>(() => {})

/** Computations of one key. The test answers each request for a lease. */
function setUp() {
  const [clock, refreshFailed] = [new FakeClock(), vi.fn()]
  const requests: (Deferred<LeaseOutcome> & LeaseOptions)[] = []
  const [onChange, onClose, read] = [vi.fn(), vi.fn(), vi.fn()]
  const lease = (_key: string, options: LeaseOptions) => {
    const reply = deferred<LeaseOutcome>()
    requests.push({ ...reply, ...options })
    return reply.promise
  }
  const core = {
    clock,
    closed: false,
    counts: { computed: 0, failed: 0 },
    options: { computeTimeout: 1000, stale: 0, terms: {}, engine: { isEmbedded: false } },
    table: { read },
    gate: { holdsWrites: false },
    engine: { read, lease },
    closedError: () => new Error('closed'),
    onChange,
    onClose,
  }
  const computations = new Computations(core as never, refreshFailed)

  const get = (compute: Compute, options: ComputeOptions = {}) =>
    computations.value('key', 'key', compute, options).then(
      ({ value }) => value,
      (error) => error.message ?? error,
    )
  const write = (written: Entry): void => {
    read.mockReturnValue(written)
    onChange.mock.lastCall?.[0]({ key: 'key' })
  }
  const grant = async (overrides = {}) => {
    const complete = async (value: unknown) => entry(value, 9)
    const granted = { key: 'key', signal: new AbortController().signal, complete, fail: vi.fn(), release: vi.fn() }
    requests.at(-1)?.resolve({ kind: 'lease', lease: { ...granted, ...overrides } })
    await setImmediate()
    return granted
  }
  const close = (): void => {
    core.closed = true
    onClose.mock.lastCall?.[0]()
  }
  return { clock, close, computations, core, get, grant, refreshFailed, requests, write }
}

it('a computation continues until its last caller has left, and then releases its lease without a failure', async () => {
  const { clock, core, get, grant } = setUp()
  const results = [get(never, { timeout: 10 }), get(never, { timeout: 20 })]
  const lease = await grant()
  for (const [index, result] of results.entries()) {
    clock.advance(10)
    await result
    await setImmediate()
    expect(lease.release).toHaveBeenCalledTimes(index)
  }
  expect([lease.fail.mock.calls, core.counts]).toEqual([[], { computed: 1, failed: 0 }])
})

it('an abandoned computation that ends late does not displace its successor', async () => {
  const { clock, get, requests } = setUp()
  const abandoned = get(never, { timeout: 10 })
  clock.advance(10)
  await abandoned
  void get(never)
  requests[0]?.reject(new Error('aborted'))
  await setImmediate()
  void get(never)
  expect(requests).toHaveLength(2)
})

it('a write ends the wait only if it is newer than the expired value', async () => {
  const { get, write } = setUp()
  write(entry('expired', 3))
  const result = get(never)
  write(entry('expired', 3))
  expect(await Promise.race([result, setImmediate('waiting')])).toBe('waiting')
  write(entry('written', 4))
  expect(await result).toBe('written')
})

it('a write is ignored once the computed value is being stored', async () => {
  const { get, grant, write } = setUp()
  const stored = deferred<Entry>()
  const result = get(() => 'computed')
  await grant({ complete: () => stored.promise })
  write(entry('other', 4))
  stored.resolve(entry('computed', 5))
  expect(await result).toBe('computed')
})

it('a caller that joins a refresh does not get the stale value that it knows to be gone', async () => {
  const { computations, get, grant, requests, write } = setUp()
  const stale = entry('stale', 3)
  write(stale)
  computations.refresh('key', 'key', never, stale, {})
  const result = get(() => 'computed')
  requests[0]?.resolve({ kind: 'held' })
  await setImmediate()
  await grant()
  expect([await result, requests.map(({ wait }) => wait)]).toEqual(['computed', [false, true]])
})

it.each([false, true])('refreshes run one at a time, and report a failure unless closed (%s)', async (isClosed) => {
  const { close, computations, refreshFailed, requests } = setUp()
  for (let i = 0; i < 2; i++) computations.refresh('key', 'key', never, entry('stale', 3), {})
  if (isClosed) close()
  expect(requests.map(({ signal }) => signal?.aborted)).toEqual([isClosed])
  requests[0]?.reject(new Error('failed'))
  await setImmediate()
  expect(refreshFailed).toHaveBeenCalledTimes(isClosed ? 0 : 1)
})

it("after a failover, the latest caller's function runs, and earlier callers fall back to the unstored value", async () => {
  const { get, grant } = setUp()
  const results = [get(() => 'unstored'), get(() => Promise.reject(new Error('latest failed')))]
  await grant({ complete: () => Promise.reject(new StoreError('ERR_COMPUTE_TIMEOUT', 'lease lost')) })
  results.push(get(() => Promise.reject(new Error('last failed'))))
  const lease = await grant()
  expect(await Promise.all(results)).toEqual(['unstored', 'unstored', 'last failed'])
  expect(lease.fail.mock.calls).toEqual([[expect.stringContaining('last failed')]])
})

it('a value that took longer than its lease is not computed again', async () => {
  const { clock, get, grant, requests } = setUp()
  const result = get(() => {
    clock.advance(1000)
    return 'late'
  })
  await grant({ complete: () => Promise.reject(new StoreError('ERR_COMPUTE_TIMEOUT', 'lease lost')) })
  expect([requests.length, await Promise.race([result, setImmediate('waiting')])]).toEqual([1, 'lease lost'])
})

it.each([true, false])(
  'a caller that joins after a deletion does not get the old error (deleted: %s)',
  async (isDeleted) => {
    const { core, get, grant } = setUp()
    const computed = deferred<string>()
    const first = get(() => computed.promise)
    await grant({ isInvalidated: async () => isDeleted })
    const second = get(() => 'computed')
    computed.reject(new Error('failed'))
    await setImmediate()
    await grant()
    expect([await first, await second, core.counts.failed]).toEqual(['failed', isDeleted ? 'computed' : 'failed', 1])
  },
)

it('a caller that has to join a second computation keeps its deadline', async () => {
  const { clock, get, requests } = setUp()
  const first = get(never)
  const second = get(never, { timeout: 100 })
  clock.advance(60)
  requests[0]?.resolve({ kind: 'entry', entry: entry('deleted since', 3) })
  await setImmediate()
  clock.advance(39)
  expect([await first, requests.length, clock.pending]).toEqual(['deleted since', 2, 1])
  clock.advance(1)
  expect([clock.pending, await second]).toEqual([0, expect.stringContaining('was not computed')])
})

it('a lease that was lost before it arrived ends the computation, and is not marked as failed', async () => {
  const { get, grant } = setUp()
  const result = get(never)
  const lease = await grant({ signal: AbortSignal.abort(new Error('lease lost')) })
  expect([await Promise.race([result, setImmediate('waiting')]), lease.fail.mock.calls]).toEqual(['lease lost', []])
})
