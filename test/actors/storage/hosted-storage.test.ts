import { describe, expect, it, vi } from 'vitest'
import { selectRange } from '../../../src/actors/api/key-order.ts'
import type { ActorRecord } from '../../../src/actors/records/record.ts'
import type { WriteBuffer } from '../../../src/actors/records/write-buffer.ts'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import type { Turn } from '../../../src/actors/runtime/turn.ts'
import { HostedStorage } from '../../../src/actors/storage/storage.ts'
import { LAST_CHARACTER, storagePrefix } from '../../../src/store/engine/actor-keys.ts'
import type { KeyRange } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A storage in a running turn. Each of `keys` is stored with the value "stored", and a page has at most two keys. */
function hostedStorage(keys = '') {
  // A stored value starts with a version byte.
  const stored = new Map([...keys].map((key) => [storagePrefix('S') + key, Buffer.from('?stored')]))
  const environment = {
    clock: new FakeClock(),
    limits: { actorWriteBytes: 10_000 },
    hostLock: vi.fn(() => 'lock'),
    read: async (key: string) => (stored.has(key) ? { bytes: stored.get(key) } : undefined),
    range: async (range: KeyRange) =>
      selectRange(stored, { ...range, limit: Math.min(range.limit, 2) }).map(([key, bytes]) => [key, { bytes }]),
  }
  const pendingWrites: WriteBuffer[] = []
  const record = {
    owner: 'lock',
    storageId: keys === '' ? undefined : 'S',
    pendingWrites,
    addWrites: (writes: WriteBuffer) => pendingWrites.push(writes),
    flush: async () => true,
  }
  const addEffect = vi.fn()
  const activation = {
    address: 'Room:a',
    isStopped: false,
    turn: { name: 'send', addEffect, rejectIfReadOnly: () => {} } as unknown as Turn | undefined,
    abort: () => (activation.isStopped = true),
  }
  const storage = new HostedStorage(
    activation,
    record as unknown as ActorRecord,
    environment as unknown as HostEnvironment,
  )

  const put = (key: string, value: string) => storage.write(key, Buffer.from(value))
  const get = async (key: string) => (await storage.read(key))?.toString()
  const list = async (limit = 10) =>
    (await storage.list({ start: '', end: LAST_CHARACTER, reverse: false, limit })).map(
      ([key, bytes]) => `${key} ${bytes}`,
    )
  return { activation, addEffect, environment, get, list, put, record, storage }
}

describe("a turn's writes", () => {
  it('are visible only to that turn until it succeeds, and the newest one wins', async () => {
    const { activation, get, put, storage } = hostedStorage('a')
    put('a', 'first')
    storage.keep()
    put('a', 'second')
    expect(await get('a')).toBe('second')

    activation.turn = undefined
    expect(await get('a')).toBe('first')
    storage.keep()
    expect(await get('a')).toBe('second')
  })

  it('are discarded if it fails, and do not reach the next turn', async () => {
    const { addEffect, list, put, storage } = hostedStorage()
    for (const key of 'ab') put(key, 'failed')
    storage.rollBack()
    put('c', 'kept')
    storage.keep()
    expect([await list(), addEffect.mock.calls.length]).toEqual([['c kept'], 2])
  })

  it('have their own size limit', async () => {
    const { get, put, storage } = hostedStorage()
    put('a', 'x'.repeat(6000))
    expect(() => put('b', 'x'.repeat(6000))).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
    expect(await get('b')).toBeUndefined()
    storage.keep()
    expect(() => put('b', 'x'.repeat(6000))).not.toThrow()
  })

  it('create no storage if they are only deletions', () => {
    const { record, storage } = hostedStorage()
    storage.write('a', undefined)
    expect([storage.keep(), record.storageId, record.pendingWrites]).toEqual([true, undefined, []])
  })
})

it('fills a list to its limit across pages, although pending writes delete or replace stored keys', async () => {
  const { list, put, storage } = hostedStorage('abcdef')
  for (const key of 'ab') storage.write(key, undefined)
  put('c', 'pending')
  expect(await list(3)).toEqual(['c pending', 'd stored', 'e stored'])
})

it.for(['get', 'list'] as const)("stops the actor in %s() once its host's lock has changed", async (method) => {
  const { activation, environment, get, list } = hostedStorage('a')
  const read = method === 'get' ? get('a') : list()
  environment.hostLock.mockReturnValue('next lock')
  await expect(read).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
  expect(activation.isStopped).toBe(true)
})

it('drops the storage only when it is known to be empty', async () => {
  const { environment, record, storage } = hostedStorage('a')
  await storage.dropIfEmpty()
  vi.spyOn(environment, 'range').mockRejectedValueOnce(new Error('outage'))
  await storage.dropIfEmpty()
  expect(record.storageId).toBe('S')

  storage.write('a', undefined)
  storage.keep()
  vi.spyOn(record, 'flush').mockResolvedValueOnce(false)
  await storage.dropIfEmpty()
  expect(record.storageId).toBe('S')
  await storage.dropIfEmpty()
  expect(record.storageId).toBeUndefined()
})
