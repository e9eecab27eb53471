/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type { Version } from '../../src/store/index.ts'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { describeSkipped } from '../support/tools.ts'
import { type StoreNode, StoreNodes, type StoreScene } from './store-nodes.ts'

const timing = { heartbeat: 300, lease: 2000 }

/** Two nodes on the right side and one on the left. The left node is the first loader, and is the one that is cut off. */
async function open(networks: Networks, hasMembers: boolean) {
  const places = [
    { name: `a@${networks.address('left')}`, within: networks.inside('left') },
    { name: `b@${networks.address('right', 0)}`, within: networks.inside('right') },
    { name: `c@${networks.address('right', 1)}`, within: networks.inside('right') },
  ]
  const names = places.map(({ name }) => name)
  const options = { ...timing, loader: names, ...(hasMembers && { members: names }) }
  const nodes = await StoreNodes.start(places, options, { netTickTime: 4000 })
  return { nodes, abc: nodes.all as readonly [StoreNode, StoreNode, StoreNode] }
}

/** Writes private keys and one shared key until told to stop, and records the acknowledged writes. */
function write({ store, node, kept }: StoreScene): void {
  Object.assign(kept, { acknowledged: {}, count: 0, codes: [], back: [], stopped: false })
  const last = { told: undefined as Version | undefined, read: undefined as Version | undefined }
  const rises = (way: 'told' | 'read', version: Version | undefined): void => {
    if (version === undefined || (last[way]?.compare(version) ?? -1) > 0) kept.back.push(`${way} ${version}`)
    last[way] = version
  }
  store.on('change', ({ key, version }) => {
    if (key !== 'shared') return
    rises('told', version)
    rises('read', store.entry(key)?.version)
  })
  const side = node.name
  const writer = async (id: number): Promise<void> => {
    for (let i = 0; !kept.stopped; i++) {
      // Every fourth write goes to a key that other nodes also write.
      const key = i % 4 === 0 ? `shared${i % 16 === 0 ? '' : id}` : `${side} ${id} ${i}`
      const value = `${side} ${id} ${i}`
      try {
        await store.put(key, value, { timeout: 60_000 })
        kept.acknowledged[key] = value
        kept.count++
      } catch (error) {
        kept.codes.push((error as { code: string }).code)
        await new Promise((resolve) => setTimeout(resolve, 50))
      }
    }
  }
  kept.writers = Promise.all([0, 1, 2, 3].map(writer))
}

/** Resolves when the given number of additional writes have been acknowledged. */
async function written({ kept }: StoreScene, more: number): Promise<void> {
  const until = kept.count + more
  while (kept.count < until) await new Promise((resolve) => setTimeout(resolve, 10))
}

async function stop({ kept }: StoreScene) {
  kept.stopped = true
  await kept.writers
  const { acknowledged, codes, back } = kept
  return { acknowledged, codes: [...new Set(codes)], back } as {
    acknowledged: Record<string, string>
    codes: string[]
    back: string[]
  }
}

const contents = ({ store }: StoreScene): [string, unknown, string][] =>
  Array.from(store.entries(), ([key, { value, version }]): [string, unknown, string] => [
    key,
    value,
    String(version),
  ]).sort(([a], [b]) => (a < b ? -1 : 1))

/** Resolves when a node has a value, whatever it is. */
async function has({ store }: StoreScene, key: string): Promise<void> {
  for await (const event of store.watch(key)) if (event.type === 'put') return
}

const partition = (): void => {
  it.each([
    ['automatic voters', false],
    ['members', true],
  ])(
    'leaves the majority writable and the minority readable, and loses no acknowledged write, with %s',
    async (_title, hasMembers) => {
      using networks = Networks.open(2)
      const { nodes, abc } = await open(networks, hasMembers)
      await using _nodes = nodes
      const [a, b, c] = abc
      await expect.poll(() => a.run(({ store }) => store.status.loader), { timeout: 30_000 }).toBe(a.name)
      await Promise.all(abc.map((node) => node.run(write)))
      await Promise.all(abc.map((node) => node.run(written, 100)))
      networks.cut()
      // Only a new loader can acknowledge these writes.
      await Promise.all([b, c].map((node) => node.run(written, 200)))
      const minority = a.run(({ store }) => store.put('minority', 1, { timeout: 30_000 }))
      await expect(minority).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
      expect(await a.run(({ store }) => [store.has('shared'), store.peek('minority') ?? 'none'])).toEqual([
        true,
        'none',
      ])
      const seen = await a.run(({ store }) => store.get('shared'))
      expect(seen).toMatch(/^[abc]@/)
      networks.heal()
      await Promise.all(abc.map((node) => node.run(written, 100)))
      const told = await Promise.all(abc.map((node) => node.run(stop)))
      await a.run(({ store }) => store.put('last', 1, { timeout: 60_000, durability: 'all' }))
      await Promise.all(abc.map((node) => node.run(has, 'last')))
      const [first, ...others] = await Promise.all(abc.map((node) => node.run(contents)))
      for (const other of others) expect(other).toEqual(first)
      const there = new Map(first?.map(([key, value]) => [key, value]))
      for (const { acknowledged, back } of told) {
        expect(back).toEqual([])
        for (const [key, value] of Object.entries(acknowledged)) {
          // The shared key holds the last value that one of the nodes wrote.
          if (key.startsWith('shared')) expect(there.has(key)).toBe(true)
          else expect(there.get(key)).toBe(value)
        }
      }
      expect(there.has('minority')).toBe(false)
      expect(
        told.flatMap(({ codes }) => codes).filter((code) => code !== 'ERR_NO_QUORUM' && code !== 'ERR_NO_LOADER'),
      ).toEqual([])
    },
    120_000,
  )
}

const missing = missingForNetworks()
const title = 'a partition of the network of a store'
if (missing.length === 0) describe(title, partition)
else describeSkipped(title, missing, partition)
