/**
 * Runs the same overlapping writes on every engine. These are not conformance checks, because other people's engines
 * have never had to pass them.
 */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import type { Store, StoreOptions } from '../../../src/store/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeServer, POSTGRES, REDIS } from '../../engines/database/servers.ts'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'

type Write = (store: Store, key: string) => Promise<unknown>

const ROUNDS = 150
const { signal } = new AbortController()

/** Each causes one watch event for a key that has a number. */
const WRITES: Record<string, Write> = {
  put: (store, key) => store.put(key, 1),
  largePut: (store, key) => store.put(key, 'x'.repeat(2000)),
  abortablePut: (store, key) => store.put(key, 1, { signal }),
  putKeepingTtl: (store, key) => store.put(key, 1, { ttl: 'keep' }),
  putMany: (store, key) => store.putMany([[key, 1]]),
  putManyKeepingTtl: (store, key) => store.putMany([[key, 1]], { ttl: 'keep' }),
  delete: (store, key) => store.delete(key),
  deleteMany: (store, key) => store.deleteMany([key]),
  increment: (store, key) => store.increment(key),
  update: (store, key) => store.update(key, () => 1),
  expire: (store, key) => store.expire(key, 60_000),
  take: (store, key) => store.take(key),
}

async function open(options: (names: string[]) => StoreOptions, writerIndex: number) {
  const cluster = await startCluster(2, { logger: silentLogger })
  const shared = { name: randomUUID(), ...options(cluster.nodes.map(({ name }) => name)) }
  const stores = cluster.nodes.map((node) => node.store(shared))
  await Promise.all(stores.map((store) => store.ready({ nodes: 1, timeout: 60_000 })))
  stores.sort((a, b) => Number(b.status.role === 'loader') - Number(a.status.role === 'loader'))
  const [writer, other] = [stores[writerIndex], stores[1 - writerIndex]] as [Store, Store]
  return { writer, other, [Symbol.asyncDispose]: () => cluster.close() }
}

/** Returns a function that reads the next events for the keys that start with `k`. */
async function watch(store: Store) {
  const events = store.watch({ prefix: 'k' })[Symbol.asyncIterator]()
  while ((await events.next()).value?.type !== 'synced');
  return async (count: number) => {
    const read: { key: string; value?: number }[] = []
    while (read.length < count) read.push((await events.next()).value as never)
    return read
  }
}

function defineTests(options: (names: string[]) => StoreOptions, writerIndex = 0): void {
  test.each(['writer', 'other'] as const)('writes to one key resolve in order while the %s watches', async (side) => {
    await using stores = await open(options, writerIndex)
    const { writer, other } = stores
    const nextEvents = await watch(stores[side])
    const random = new Random(seed)

    for (let round = 0; round < ROUNDS; round++) {
      const results: number[] = []
      const put = (value: number) => writer.put('k', value).then(() => results.push(value))
      const increment = () => writer.increment('k').then((sum) => results.push(sum))
      // Another node's write starts a read of the change log, which some of these writes can share.
      const pending = [other.put('unrelated', round)] as Promise<unknown>[]
      for (const write of [() => put(10), increment, () => put(20), () => put(30)]) {
        pending.push(write())
        if (random.chance(0.7)) await sleep(random.below(3))
      }
      await Promise.all(pending)

      expect(results).toEqual([10, 11, 20, 30])
      // A watch may skip values that have been replaced.
      const seen: unknown[] = []
      while (seen.at(-1) !== 30) seen.push((await nextEvents(1))[0]?.value)
      expect(seen).toEqual(results.filter((value) => seen.includes(value)))
    }
  })

  test('writes of all kinds to watched keys resolve in the order of their events', async () => {
    await using stores = await open(options, writerIndex)
    const { writer, other } = stores
    const [ownEvents, otherEvents] = [await watch(writer), await watch(other)]
    const random = new Random(seed)

    for (let round = 0; round < ROUNDS; round++) {
      const kinds = Array.from({ length: 6 }, () => random.pick(Object.keys(WRITES)))
      const writes = new Map(kinds.map((kind, i) => [`k${i} ${kind}`, WRITES[kind] as Write]))
      await writer.putMany(Array.from(writes.keys(), (key) => [key, 0]))
      await Promise.all([ownEvents(writes.size), otherEvents(writes.size)])

      const resolved: string[] = []
      const pending = [other.put('unrelated', round)] as Promise<unknown>[]
      for (const [key, write] of writes) {
        pending.push(write(writer, key).then(() => resolved.push(key)))
        if (random.chance(0.3)) await sleep(random.below(3))
      }
      await Promise.all(pending)

      for (const next of [ownEvents, otherEvents]) {
        expect(resolved).toEqual((await next(writes.size)).map(({ key }) => key))
      }
    }
  })
}

test('writes of all kinds resolve in order on a lone node, which applies them at once', async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  await store.ready()
  const nextEvents = await watch(store)

  for (const pair of Object.keys(WRITES).flatMap((first, _, all) => all.map((second) => [first, second]))) {
    await store.putMany(['k1', 'k2'].map((key) => [key, 0]))
    await nextEvents(2)

    const resolved: string[] = []
    await Promise.all(pair.map((kind, i) => WRITES[kind]?.(store, `k${i + 1}`).then(() => resolved.push(`k${i + 1}`))))
    expect(resolved, pair.join()).toEqual((await nextEvents(2)).map(({ key }) => key))
  }
})

describe('with two nodes', { tags: ['long'] }, () => {
  for (const [index, role] of ['loader', 'follower'].entries()) {
    describe(`the ${role} of the default store`, () => defineTests(() => ({}), index))
    describe(`the ${role} of a store with members`, () => defineTests((members) => ({ members }), index))
  }
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'overlapping writes', (server) => {
      describe.each(['all', 'none'] as const)('with keep: %s', (keep) => {
        defineTests(() => ({ engine: kind.engine(server().url), keep }))
      })
    })
  }
})
