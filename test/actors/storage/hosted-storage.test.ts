import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { ActorStorage } from '../../../src/index.ts'
import { ADDRESS, fail, startLoneHost } from '../lone-host.ts'

/** An actor that has stored "stored" under each of `keys`. The store's pages have at most two keys. */
async function withStorage(keys = '') {
  const lone = startLoneHost({ limits: { actorWriteBytes: 10_000 } })
  let storage = undefined as unknown as ActorStorage
  await lone.call((self) => {
    storage = self.storage
    for (const key of keys) storage.put(key, 'stored')
  })
  const list = async (limit = 10) => Array.from(await storage.list({ limit }), (entry) => entry.join(' '))
  return { ...lone, list, storage }
}

describe("a turn's writes", () => {
  it('are visible only to that turn until it succeeds, and the newest one wins', async () => {
    const { call, holdCommits, settle, storage } = await withStorage('a')
    const { promise, resolve } = deferred()
    let seenInTurn: unknown
    holdCommits()
    await call(async () => storage.put('a', 'first'))
    await call(async () => {
      storage.put('a', 'second')
      seenInTurn = await storage.get('a')
      await promise
    })
    expect([seenInTurn, await storage.get('a')]).toEqual(['second', 'first'])

    resolve()
    await settle()
    expect(await storage.get('a')).toBe('second')
  })

  it('are discarded if it fails, and do not reach the next turn', async () => {
    const { call, list, storage } = await withStorage()
    await call(() => [storage.put('a', 'failed'), fail()])
    await call(() => storage.put('b', 'kept'))
    expect(await list()).toEqual(['b kept'])
  })

  it('have their own size limit', async () => {
    const { call, storage } = await withStorage()
    const put = (key: string) => storage.put(key, 'x'.repeat(6000))
    expect(await call(() => ['a', 'b'].map(put))).toBe('ERR_LIMIT')
    expect([await call(() => put('a')), await call(() => put('b'))]).toEqual([undefined, undefined])
  })

  it('cause a commit, but create no storage, if they are only deletions', async () => {
    const { call, countCommits, record, storage } = await withStorage()
    expect([await countCommits(() => call(() => storage.delete('a'))), record().storageId]).toEqual([1, undefined])
  })
})

it('fills a list to its limit across pages, although pending writes delete or replace stored keys', async () => {
  const { call, list, storage } = await withStorage('abcdef')
  const listed = await call(() => {
    for (const key of 'ab') storage.delete(key)
    storage.put('c', 'pending')
    return list(3)
  })
  expect(listed).toEqual(['c pending', 'd stored', 'e stored'])
})

it.for(['get', 'list'] as const)("stops the actor in %s() once its host's lock has changed", async (method) => {
  const { host, list, storage } = await withStorage('a')
  const read = method === 'get' ? storage.get('a') : list()
  host.environment.hostLock = () => 'next lock'
  await expect(read).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
  expect(host.isRunning(ADDRESS)).toBe(false)
})

it.for([
  ['drops a storage that is empty', 'ab', false, false],
  ['keeps a storage that has a key', 'a', false, true],
  ['keeps a storage that cannot be read', 'ab', true, true],
] as const)('a stop %s', async ([, deleted, hasOutage, isKept]) => {
  const { call, host, record, storage } = await withStorage('ab')
  await call(() => [...deleted].map((key) => storage.delete(key)))
  if (hasOutage) host.environment.range = () => Promise.reject(new Error('outage'))
  await host.release(ADDRESS)
  expect(record().storageId !== undefined).toBe(isKept)
})
