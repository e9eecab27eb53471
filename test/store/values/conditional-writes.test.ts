import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import type { Put } from '../../../src/store/engine/engine.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { Version } from '../../../src/store/engine/version.ts'
import {
  awaitConflictingWrite,
  rejectExpiredVersion,
  submitKeepingExpiry,
} from '../../../src/store/values/conditional-writes.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const version = (sequence: number) => new Version(1, 'a', sequence)
const conflict = (sequence: number) =>
  new StoreError('ERR_VERSION', 'conflict', { key: 'a', current: version(sequence) })
const PUT: Put = { kind: 'put', key: 'a', value: 1, keep: 'expiry' }

function setUp(entry?: object) {
  const [clock, listeners, status] = [new FakeClock(), new Set<() => void>(), { sequence: 1 }]
  const read = vi.fn().mockReturnValue(entry)
  const submit = vi.fn().mockResolvedValue({ version: version(9) })
  const listen = (listener: () => void) => {
    listeners.add(listener)
    return () => listeners.delete(listener)
  }
  const core = {
    clock,
    closed: false,
    engine: { read, submit, status: () => status },
    options: { terms: {} },
    wallClock: () => 0,
    isExpired: ({ isExpired = false }) => isExpired,
    onKeyChange: (_key: string, listener: () => void) => listen(() => listener()),
    onClose: (listener: () => void) => listen(() => listener()),
  }
  const notify = (): void => {
    for (const listener of listeners) listener()
  }
  const write = (...writes: Put[]) => submitKeepingExpiry(core as never, writes, { timeout: 1000 })
  const sent = () => submit.mock.calls.map(([{ writes }]) => writes)
  return { clock, core, listeners, notify, read, sent, status, submit, write }
}

it.each([
  ['a missing key', undefined, {}, { expected: 'absent', keep: undefined }],
  ['an expired key', { version: version(1), isExpired: true }, {}, { expected: version(1), keep: undefined }],
  ['a live key', { version: version(1) }, {}, { expected: version(1), keep: 'expiry', keepsOwner: false }],
  ['an ephemeral key', { version: version(1), owner: 7 }, {}, { keepsOwner: true }],
  ['a version that has not arrived', undefined, { expected: version(2) }, { expected: version(2), keep: 'expiry' }],
])('a write that keeps the expiry of %s is conditional', async (_, entry, given, expected) => {
  const { sent, write } = setUp(entry)
  await write({ ...PUT, ...given })
  expect(sent()).toMatchObject([[expected]])
})

it('after a conflict, a write waits for the newer version, and is retried with the time that is left', async () => {
  const { clock, listeners, notify, read, submit, write } = setUp({ version: version(1) })
  submit.mockRejectedValueOnce(conflict(2))
  const written = write(PUT)
  await setImmediate()
  clock.advance(400)
  read.mockReturnValue({ version: version(2) })
  notify()
  await written
  expect(submit.mock.lastCall).toMatchObject([{ writes: [{ expected: version(2) }] }, { timeout: 600 }])
  expect([submit.mock.calls.length, listeners.size, clock.pending]).toEqual([2, 0, 0])
})

it("a write is not retried after its deadline, or if the condition was its caller's", async () => {
  const { clock, submit, write } = setUp({ version: version(1) })
  submit.mockRejectedValueOnce(conflict(2)).mockRejectedValueOnce(conflict(2))
  const writes = [write(PUT), write(PUT, { ...PUT, key: 'b', expected: version(1) })]
  const codes = Promise.all(writes.map((written) => written.catch(({ code }) => code)))
  await setImmediate()
  clock.advance(5000)
  expect(await codes).toEqual(['ERR_TIMEOUT', 'ERR_VERSION'])
})

it.each(['its value was deleted again', 'the store closes'])('the wait for a new key ends when %s', async (event) => {
  const { core, notify, status } = setUp()
  const waited = awaitConflictingWrite(core as never, conflict(2), undefined).then(() => 'ended')
  const state = () => Promise.race([waited, setImmediate('waiting')])
  expect(await state()).toBe('waiting')

  if (event === 'the store closes') core.closed = true
  else status.sequence = 2
  notify()
  expect(await state()).toBe('ended')
})

it('an expired entry rejects only a write that expects its own version', () => {
  const { core } = setUp({ version: version(1), isExpired: true })
  expect(() => rejectExpiredVersion(core as never, { ...PUT, expected: version(2) })).not.toThrow()
  expect(() => rejectExpiredVersion(core as never, { ...PUT, expected: version(1) })).toThrow('has expired')
})

it('only a conflict is retried, and a write without `keep` stays unconditional', async () => {
  const { sent, submit, write } = setUp({ version: version(1) })
  const plain: Put = { kind: 'put', key: 'b', value: 1 }
  submit.mockRejectedValueOnce(new StoreError('ERR_NO_QUORUM', 'no quorum'))
  await expect(write(plain, PUT)).rejects.toThrow('no quorum')
  expect(sent()[0][0]).toEqual(plain)
})

it('a node without a local copy takes the version from the server, and retries without waiting', async () => {
  const { core, sent, submit, write } = setUp()
  const get = vi
    .fn()
    .mockResolvedValueOnce({ version: version(1) })
    .mockResolvedValue({ version: version(2) })
  for (const owner of [core, core.engine]) Object.assign(owner, { remote: { get } })
  submit.mockRejectedValueOnce(conflict(2))
  await write(PUT)
  expect(sent()).toMatchObject([[{ expected: version(1) }], [{ expected: version(2) }]])
})
