/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { describeSkipped } from '../support/tools.ts'
import { type StoreNode, StoreNodes, type StoreScene } from './store-nodes.ts'

const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1', 'd@127.0.0.1']
const places = names.map((name) => ({ name }))

/** Increments a value repeatedly, each time under a lock, and returns the fencing tokens. */
async function increment({ store }: StoreScene, times: number): Promise<number[]> {
  const fences: number[] = []
  for (let i = 0; i < times; i++) {
    await store.lock('counter', async ({ fence }) => {
      fences.push(fence)
      const count = store.peek<number>('count') ?? 0
      await store.put('count', count + 1, { fence, timeout: 60_000 })
    })
  }
  return fences
}

/** Holds a lock until its signal aborts, and then prints why. Resolves when the node has the lock. */
async function hold({ kept, say, store }: StoreScene): Promise<number> {
  return new Promise((resolve) => {
    void store.lock('x', async ({ fence, signal }) => {
      resolve(fence)
      kept.fence = fence
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
      say(`lost ${signal.reason.code}`)
    })
  })
}

/** Queues for the lock, for leadership and for a singleton. */
function queueUp({ kept, store }: StoreScene): void {
  kept.lock = store.lock('x', ({ fence }) => fence)
  kept.leader = store.leader('x')
  kept.singleton = store.singleton('x', () => {})
}

/** Resolves when the queues hold the given number of candidates. */
async function queued({ store }: StoreScene, lock: number, others: number): Promise<void> {
  const waiting = (kind: string): number => (store.roles.find((role) => role.kind === kind)?.waiting ?? -1) + 1
  while (waiting('lock') !== lock || waiting('leader') !== others || waiting('singleton') !== others) {
    await new Promise((resolve) => setTimeout(resolve, 10))
  }
}

/** Resolves with the fencing token once this node has acquired the lock. */
const locked = ({ kept }: StoreScene): Promise<number> => kept.lock

/** The nodes that hold each kind of role. */
const holders = ({ store }: StoreScene): Record<string, string> =>
  Object.fromEntries(store.roles.map(({ kind, node }) => [kind, node]))

describe.each([
  { title: 'with members', options: { members: names.slice(0, 3) } },
  { title: 'with automatic voters', options: {} },
])('locks across nodes $title', ({ options }) => {
  it('lose none of a thousand increments, and have increasing fencing tokens', async () => {
    await using nodes = await StoreNodes.start(places, options)
    const fences = await Promise.all(nodes.all.map((node) => node.run(increment, 250)))
    expect(await nodes.all[0]?.run(({ store }) => store.get('count'))).toBe(1000)
    expect(new Set(fences.flat()).size).toBe(1000)
    for (const own of fences) expect(own).toEqual([...own].sort((a, b) => a - b))
  }, 180_000)

  it.each([
    { fault: 'SIGKILL', loader: false },
    { fault: 'SIGKILL', loader: true },
    { fault: 'SIGSTOP', loader: false },
    { fault: 'SIGSTOP', loader: true },
  ] as const)(
    'fail over all roles after $fault of their holder (loader: $loader)',
    async ({ fault, loader }) => {
      await using nodes = await StoreNodes.start(places, options)
      const current = await nodes.all[0]?.run(({ store }) => store.status.loader)
      const holder = nodes.all.find(({ name }) => (name === current) === loader) as StoreNode
      const others = nodes.all.filter((node) => node !== holder)
      const first = await holder.run(hold)
      await holder.run(queueUp)
      await holder.run(queued, 2, 1)
      for (const node of others) await node.run(queueUp)
      await Promise.all(others.map((node) => node.run(queued, 5, 4)))
      expect(await others[0]?.run(holders)).toEqual({ lock: holder.name, leader: holder.name, singleton: holder.name })
      holder.process.kill(fault)
      const fences = await Promise.all(others.map((node) => node.run(locked)))
      for (const fence of fences) expect(fence).toBeGreaterThan(first)
      await Promise.all(others.map((node) => node.run(queued, 0, 3)))
      const after = await Promise.all(others.map((node) => node.run(holders)))
      for (const found of after) {
        expect(found).toEqual(after[0])
        expect(others.map(({ name }) => name)).toContain(found.leader)
      }
      if (fault === 'SIGKILL') return
      holder.process.kill('SIGCONT')
      await holder.process.waitForOutput(/^lost ERR_LOCK_LOST$/, { timeout: 60_000 })
      const late = holder.run(({ kept, store }) => store.put('late', 1, { fence: kept.fence, timeout: 60_000 }))
      await expect(late).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    },
    120_000,
  )
})

const partition = (): void => {
  it.each([
    ['automatic voters', false],
    ['members', true],
  ])(
    'leaves the roles with the majority, and fencing tokens increase when it heals, with %s',
    async (_title, hasMembers) => {
      using networks = Networks.open(2)
      const places = [
        { name: `a@${networks.address('left')}`, within: networks.inside('left') },
        { name: `b@${networks.address('right', 0)}`, within: networks.inside('right') },
        { name: `c@${networks.address('right', 1)}`, within: networks.inside('right') },
      ]
      const members = places.map(({ name }) => name)
      const options = { heartbeat: 300, lease: 2000, loader: members, ...(hasMembers && { members }) }
      await using nodes = await StoreNodes.start(places, options, { netTickTime: 4000 })
      const [a, b, c] = nodes.all as [StoreNode, StoreNode, StoreNode]
      const first = await a.run(hold)
      await b.run(queueUp)
      await b.run(queued, 2, 1)
      networks.cut()
      await a.process.waitForOutput(/^lost ERR_LOCK_LOST$/, { timeout: 60_000 })
      const second = await b.run(locked)
      expect(second).toBeGreaterThan(first)
      const inMinority = a.run(({ store }) => store.lock('y', () => 1, { timeout: 500 }))
      await expect(inMinority).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
      networks.heal()
      // Until the node has reconnected, it has no quorum. A write during the handover to it would have an unknown outcome.
      await expect.poll(() => a.run(({ store }) => store.status.loader ?? null), { timeout: 60_000 }).toBe(a.name)
      const late = a.run(({ kept, store }) => store.put('late', 1, { fence: kept.fence, timeout: 60_000 }))
      await expect(late).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
      expect(await a.run(({ store }) => store.lock('x', ({ fence }) => fence))).toBeGreaterThan(second)
      expect(await c.run(holders)).toMatchObject({ leader: b.name, singleton: b.name })
    },
    120_000,
  )
}

const missing = missingForNetworks()
const title = 'a partition of the network of locks'
if (missing.length === 0) describe(title, partition)
else describeSkipped(title, missing, partition)
