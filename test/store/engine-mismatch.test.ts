/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import { openObservatory } from '../../src/observe/index.ts'
import { type EngineFactory, mesh, type Store } from '../../src/store/index.ts'
import { shows } from '../observe/watching.ts'
import { Cluster } from '../support/cluster.ts'

const WAIT = { timeout: 30_000 }

/** An engine that claims to keep its data in a server. It is an embedded store under a private name. */
function serverEngine(address: string, id: string): EngineFactory {
  return {
    ...mesh(),
    name: 'fake',
    isEmbedded: false,
    open(context) {
      const engine = mesh().open({ ...context, name: `${context.name} ${id}` })
      const status = engine.status.bind(engine)
      return Object.assign(engine, { status: () => ({ ...status(), server: { address, id } }) })
    },
  }
}

const excluded = (store: Store): string[] => (store.status.excluded ?? []).map(({ node }) => node)

/** Opens an embedded store on `old` and a server store on `next`, and connects the nodes, in the given order. */
async function migrateHalf(cluster: Cluster, order: readonly string[]) {
  const old = await cluster.start('old')
  const next = await cluster.start('next', { stores: { engine: serverEngine('fake://one', '1') } })
  const steps: Record<string, () => Promise<unknown>> = {
    // A node that knows of the server does not let the embedded store be founded.
    old: async () => (old.nodes().length > 0 ? old.store() : await old.store().ready()),
    next: () => next.store().ready(),
    connect: () => next.connect(old.name),
  }
  for (const step of order) await steps[step]?.()
  return { old, next }
}

const ORDERS = [
  ['old', 'next', 'connect'],
  ['connect', 'old', 'next'],
  ['connect', 'next', 'old'],
]

async function dividedText(node: TsunagiNode): Promise<string> {
  await using observatory = openObservatory(node)
  const find = () => observatory.section('overview').verdict.problems.find(({ kind }) => kind === 'divided')
  return (await shows(observatory, find, ['overview'])).text
}

describe('a store that connected nodes keep in different places', () => {
  it.each(ORDERS)('is logged once on both nodes, in the order %s, %s, %s', async (...order) => {
    await using cluster = await Cluster.create()
    const { old, next } = await migrateHalf(cluster, order)

    await expect.poll(() => [old.store(), next.store()].map(excluded), WAIT).toEqual([[next.name], [old.name]])
    await next.ping(old.name)
    expect(cluster.lines('error', '').sort()).toEqual([
      expect.stringContaining(`${next.name} cannot share this store: it uses the fake engine at fake://one, and this`),
      expect.stringContaining(`${old.name} cannot share this store: it uses the mesh engine, and this node the fake`),
    ])

    await old.store().close()
    await expect.poll(() => excluded(next.store()), WAIT).toEqual([])
  })

  it('may be the passing effect of a flush if the addresses are equal', async () => {
    await using cluster = await Cluster.create()
    for (const id of ['1', '2']) {
      const node = await cluster.join(`node${id}`, { stores: { engine: serverEngine('fake://one', id) } })
      node.store()
    }
    await expect.poll(() => cluster.lines('error', 'If the server was just emptied'), WAIT).toHaveLength(2)
  })

  it("is detected by the servers' ids, not by their addresses", async () => {
    await using cluster = await Cluster.create()
    const join = (name: string, id: string) =>
      cluster.join(name, { stores: { engine: serverEngine(`fake://${name}`, id) } })
    const [direct, pooled, other] = [await join('direct', '1'), await join('pooled', '1'), await join('other', '2')]
    const stores = [direct.store(), pooled.store(), other.store()]

    const expected = [[other.name], [other.name], [direct.name, pooled.name]]
    await expect.poll(() => stores.map((store) => excluded(store).sort()), WAIT).toEqual(expected)
    expect(cluster.lines('error', 'holds different data')).toHaveLength(4)
    expect(cluster.lines('error', '')).toHaveLength(4)
    expect(await dividedText(direct)).toMatch(/^store tsunagi_store is divided: .*fake:\/\/other/)
  })

  it.each([
    ['old', 'next'],
    ['next', 'old'],
  ] as const)('leaves %s ready, and makes %s unready until the other has closed the store', async (first, later) => {
    await using cluster = await Cluster.create()
    const nodes = await migrateHalf(cluster, [first, later, 'connect'])

    await expect.poll(() => [nodes[first].isReady(), nodes[later].isReady()], WAIT).toEqual([true, false])
    expect(nodes[later].unreadyReason()).toContain(`${nodes[first].name} opened it first`)
    await nodes[first].store().close()
    await expect.poll(() => nodes[later].isReady(), WAIT).toBe(true)
  })

  it('leaves a new node ready if it joins the earlier store', async () => {
    await using cluster = await Cluster.create()
    const { next } = await migrateHalf(cluster, ['old', 'next', 'connect'])
    const newest = await cluster.join('newest')
    await newest.store().ready({ nodes: 1 })

    await expect.poll(() => excluded(newest.store()), WAIT).toEqual([next.name])
    await expect.poll(() => [newest.isReady(), next.isReady()], WAIT).toEqual([true, false])
  })

  it('is never founded beside a node that defaults to a server, which stays ready', async () => {
    await using cluster = await Cluster.create()
    const { old, next } = await migrateHalf(cluster, ['connect', 'old', 'next'])

    await expect.poll(() => old.unreadyReason(), WAIT).toContain(`${next.name} `)
    await expect.poll(() => excluded(next.store()), WAIT).toEqual([old.name])
    expect([old.isReady(), next.isReady()]).toEqual([false, true])
  })

  it('is not reported for a node that does not open the store', async () => {
    await using cluster = await Cluster.create()
    const { old, next } = await migrateHalf(cluster, ['connect', 'next'])
    await next.ping(old.name)
    expect([excluded(next.store()), cluster.lines('error', '')]).toEqual([[], []])
  })
})
