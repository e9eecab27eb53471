/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type { Term } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Conflict, ServiceContext, StartService } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { heal, keyValues, POLL, split, takeAll, write } from './service-partition.ts'

/** Two nodes that are not connected yet. Once they are, `a` is the loader. */
async function openPair(cluster: Cluster): Promise<[a: TsunagiNode, b: TsunagiNode]> {
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  for (const node of [a, b]) await node.store({ heartbeat: 100, loader: [a.name, b.name] }).ready()
  return [a, b]
}

/** Two nodes that shared a service with these values, and are now partitioned. */
async function openPartitioned(cluster: Cluster, start: StartService, values: Record<string, Term> = {}) {
  const [a, b] = await openPair(cluster)
  await heal(a, b)
  for (const node of [a, b]) node.store().service('data', start)
  await write(b, values)
  await b.store().put('copied', true, { durability: 'all' })
  await split(a, b)
  return [a, b] as const
}

describe('after a partition, a service', { timeout: 120_000 }, () => {
  it('gets what the losing side wrote and deleted, and nothing else', async () => {
    await using cluster = await Cluster.create()
    const received: Record<string, Term>[] = []
    const start = keyValues(() => ({ merge: (changes) => void received.push(Object.fromEntries(changes)) }))
    const [a, b] = await openPartitioned(cluster, start, { same: 0, both: 0, deleted: 0, rewritten: 0, dropped: 0 })
    const longKey = 'ü'.repeat(2041)
    await write(a, { both: 'a', rewritten: 'a', dropped: null })
    await write(b, { both: 'b', deleted: null, rewritten: null, [longKey]: { nested: [1] } })
    await heal(a, b)

    await expect.poll(() => received, POLL).toHaveLength(1)
    expect(received).toStrictEqual([{ both: 'b', deleted: undefined, [longKey]: { nested: [1] } }])
    expect(await write(b)).toEqual({ same: 0, both: 'a', deleted: 0, rewritten: 'a' })
    expect(cluster.lines('error', '')).toEqual([])
  })

  it('can tell that it is merging', async () => {
    await using cluster = await Cluster.create()
    const contexts: ServiceContext[] = []
    const seen: boolean[] = []
    const [a, b] = await openPartitioned(cluster, (state, context) => {
      contexts.push(context)
      return keyValues(() => ({ merge: () => void seen.push(context.isMerging()) }))(state, context)
    })
    await Promise.all([write(a, { a: 1 }), write(b, { b: 1 })])
    await heal(a, b)

    await expect.poll(() => seen, POLL).toEqual([true])
    await expect
      .poll(() => contexts.filter(({ signal }) => !signal.aborted).map((it) => it.isMerging()), POLL)
      .toEqual([false])
  })

  it('continues with the state of the only side that changed it, without a merge', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = await openPartitioned(cluster, keyValues(), { kept: 0, deleted: 0 })
    const many = Object.fromEntries(Array.from({ length: 5000 }, (_, i) => [`key ${i}`, i]))
    await write(b, { ...many, deleted: null })
    await heal(a, b)

    expect(await write(a)).toEqual({ kept: 0, ...many })
    expect(cluster.lines('error', '')).toEqual([])
  })

  it.each(['loader', 'joining node'])('keeps the older of two unrelated states, on the %s', async (side) => {
    await using cluster = await Cluster.create()
    const [a, b] = await openPair(cluster)
    const start = keyValues((state) => ({ merge: (changes) => void state.set('lost', [...changes.keys()].sort()) }))
    const [older, newer] = side === 'loader' ? [a, b] : [b, a]
    older.store().service('data', start)
    await write(older, { owner: 'older' })
    const olderAt = Date.now()
    await expect.poll(Date.now).toBeGreaterThan(olderAt + 1)
    newer.store().service('data', start)
    await write(newer, { owner: 'newer', extra: 1 })
    await heal(a, b)

    await expect.poll(() => write(a), POLL).toEqual({ owner: 'older', lost: ['extra', 'owner'] })
  })

  it.each([
    { title: 'has no merge method', start: keyValues(), reason: 'no merge() method' },
    {
      title: 'throws',
      reason: 'broken',
      start: keyValues((state) => ({
        merge() {
          state.set('half', 1)
          throw new Error('broken')
        },
      })),
    },
  ])('logs an error and emits conflicts if its instance $title', async ({ reason, start }) => {
    await using cluster = await Cluster.create()
    const [a, b] = await openPartitioned(cluster, start, { deleted: 0 })
    const conflicts: Conflict[] = []
    for (const node of [a, b]) node.store().on('conflict', (conflict) => conflicts.push(conflict))
    await write(a, { both: 'a' })
    await write(b, { both: 'b', deleted: null })
    await heal(a, b)

    await expect.poll(() => cluster.lines('error', '2 changes'), POLL).toContainEqual(expect.stringContaining(reason))
    // Until the losing side's instance has stopped, it can report the same changes, interleaved with the winner's.
    const reports = conflicts.map(
      ({ service, key, discarded, kept }) => `${service} ${key}: ${discarded?.value} ${kept?.value}`,
    )
    expect(new Set(reports)).toEqual(new Set(['data both: b a', 'data deleted: undefined 0']))
    expect(await write(b)).toEqual({ deleted: 0, both: 'a' })
  })

  it('gets the changes of several partitions in their order, if no instance ran in between', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = await openPair(cluster)
    for (const round of [1, 2]) {
      // An instance that never finishes a merge leaves the changes in the store.
      const start = keyValues(() => ({ merge: () => new Promise(() => {}) as never }))
      for (const node of [a, b]) {
        await using _service = node.store().service('data', start)
        await write(node, { [`${node.name} ${round}`]: round, last: node === b ? round : 0 })
      }
      await heal(a, b)
      await split(a, b)
    }
    b.store().service('data', keyValues(takeAll))

    const written = Object.fromEntries([1, 2].flatMap((round) => [a, b].map(({ name }) => [`${name} ${round}`, round])))
    await expect.poll(() => write(b), POLL).toEqual({ ...written, last: 2 })
  })

  it('gets more changes than fit into one write in batches', async () => {
    await using cluster = await Cluster.create()
    const batches: number[] = []
    const [a, b] = await openPartitioned(
      cluster,
      (state) => ({
        handleCall(entries) {
          for (const [key, size] of entries as [string, number][]) state.set(key, 'x'.repeat(size))
          return Array.from(state, ([key, value]) => [key, (value as string).length])
        },
        merge(changes) {
          batches.push(changes.size)
          for (const [key, value] of changes) state.set(key, value)
        },
      }),
      { first: 1 },
    )
    const large = Array.from({ length: 14 }, (_, i) => [`large ${i}`, 5 * 1024 * 1024] as const)
    await write(a, { small: 1 })
    for (const [key, size] of large) await write(b, { [key]: size })
    await heal(a, b)

    await expect.poll(() => write(a), POLL).toEqual({ first: 1, small: 1, ...Object.fromEntries(large) })
    expect(Math.max(...batches)).toBe(2)
  })

  it('passes all changes to a generator, and only the unfinished ones to the next instance', async () => {
    await using cluster = await Cluster.create()
    const sizes: number[] = []
    const [a, b] = await openPartitioned(
      cluster,
      (state, context) =>
        keyValues(() => ({
          *merge(changes) {
            sizes.push(changes.size)
            for (const [key, value] of changes) {
              state.set(key, (state.get<number>(key) ?? 0) + (value as number))
              if (key === 'key 1999') context.restart(new Error('interrupted'))
              yield [key]
            }
          },
        }))(state, context),
      { first: 1 },
    )
    const many = Object.fromEntries(Array.from({ length: 6000 }, (_, i) => [`key ${i}`, 1]))
    await write(a, { own: 1 })
    await write(b, many)
    await heal(a, b)

    await expect.poll(() => sizes.includes(4000), POLL).toBe(true)
    await expect.poll(() => write(a), POLL).toEqual({ first: 1, own: 1, ...many })
    expect(sizes[0]).toBe(6000)
  })
})
