/** @module-tag slow */
import { describe, expect, it, onTestFinished } from 'vitest'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'

const WAIT = { timeout: 30_000 }
const SPLIT = { code: 'ERR_STORE_SPLIT' }

/** Two nodes that have each founded the store. The second one has started later, so it yields when they meet. */
async function foundTwice() {
  const cluster = await Cluster.create()
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  const [older, newer] = [await cluster.start('older'), await cluster.start('newer')]

  const open = (node: TsunagiNode) => node.store({ functions: { from: [older.name, newer.name] } })
  const winner = open(older)
  await winner.put('key', 'older', WAIT)
  const store = open(newer)
  await store.ready(WAIT)
  return { meet: () => newer.connect(older.name), older, newer, winner, store }
}

describe('a split copy', () => {
  it('rejects every kind of read and write', async () => {
    const { meet, older, newer, winner, store } = await foundTwice()
    await store.put('key', 'newer')
    await store.define('f', () => 1)
    await meet()
    await expect.poll(() => store.status.failure, WAIT).toMatchObject(SPLIT)

    const operations = {
      peek: () => store.peek('key'),
      has: () => store.has('key'),
      entry: () => store.entry('key'),
      keys: () => store.keys(),
      entries: () => store.entries(),
      get: () => store.get('key'),
      'get a missing key': () => store.get('missing'),
      'get with compute': () => store.get('key', () => 'computed'),
      'consistent get': () => store.get('key', { consistent: true }),
      getMany: () => store.getMany(['key']),
      getEntry: () => store.getEntry('key'),
      scan: () => store.scan().next(),
      count: () => store.count(),
      findKeys: () => store.findKeys(),
      catchUp: () => store.catchUp(),
      ready: () => store.ready(),
      watch: () => store.watch().next(),
      'watch without a snapshot': () => store.watch('key', { snapshot: false }).next(),
      'get in a namespace': () => store.namespace('n').get('key'),
      put: () => store.put('key', 1),
      putMany: () => store.putMany([['key', 1]]),
      delete: () => store.delete('key'),
      update: () => store.update('key', () => 1),
      increment: () => store.increment('count'),
      expire: () => store.expire('key', 1000),
      take: () => store.take('key'),
      clear: () => store.clear(),
      lock: () => store.lock('job', () => {}),
      'lock without waiting': () => store.lock('job', { timeout: 0 }),
      define: () => store.define('g', () => 1),
      run: () => store.run('f', []),
      call: () => store.call('f', [], () => () => 1),
      local: () => store.functions.local('f'),
    }
    for (const [name, operation] of Object.entries(operations)) {
      await expect((async () => operation())(), name).rejects.toMatchObject(SPLIT)
    }

    const requests = [
      ['get', 'key'],
      ['entry', 'key'],
      ['has', 'key'],
      ['keys', ''],
      ['put', 'key', 1],
      ['increment', 'n'],
    ]
    for (const [name, ...args] of [
      ...requests,
      ['expire', 'key', 1],
      ['delete', 'key'],
      ['call', 'f', []],
      ['watch', 'key'],
    ]) {
      const reply = await older.call({ name: store.name, node: newer.name }, tuple(atom(name as string), ...args))
      expect(reply, String(name)).toEqual(tuple(atom('error'), tuple(atom(SPLIT.code), expect.any(String))))
    }
    expect([newer.isReady(), await winner.get('key', { consistent: true })]).toEqual([false, 'older'])
  })

  it('ends the watches, locks and elections that it had', async () => {
    const { meet, store } = await foundTwice()
    await store.put('key', 'newer')
    const leader = store.leader('billing')
    await expect.poll(() => leader.isSelf, WAIT).toBe(true)
    const lock = await store.lock('job')
    const waiting = Promise.allSettled([store.lock('job', () => {}), store.watch({ snapshot: false }).next()])

    await meet()

    expect(await waiting).toMatchObject([{ reason: SPLIT }, { reason: SPLIT }])
    expect(lock.signal.reason).toMatchObject({ code: 'ERR_LOCK_LOST', message: expect.stringContaining('split') })
    expect([leader.node, store.roles]).toEqual([undefined, []])
    await lock.release()
  })
})

it('a copy with only locks, ephemeral keys, computed values and functions from call joins the other history', async () => {
  const { meet, store } = await foundTwice()
  await store.lock('job', () => {})
  await store.put('here', true, { ephemeral: true })
  await store.get('computed', () => 1)
  await store.call('f', [], () => () => 1)

  await meet()

  await expect.poll(() => store.get('key'), WAIT).toBe('older')
  expect([store.has('computed'), store.functions.has('f')]).toEqual([false, false])
  expect(await store.call('f', [], () => () => 1)).toBe(1)
})

it('a copy with a defined function is split, because nothing would define it again', async () => {
  const { meet, store } = await foundTwice()
  await store.define('f', { source: '() => 1', version: 1 })
  await meet()
  await expect.poll(() => store.status.failure, WAIT).toMatchObject(SPLIT)
})
