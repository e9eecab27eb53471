/** @module-tag long */
import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { ready, type StoreNode, StoreNodes } from './store-nodes.ts'

const [A, B] = [{ name: 'a@127.0.0.1' }, { name: 'b@127.0.0.1' }]
const OPTIONS = { heartbeat: 200, lease: 2000 }
/** A node that starts has no directory to tell it that the store exists. */
const IN_MEMORY = { stores: 'memory:' }

/** Serves the EPMD from this process, so that it keeps answering while a node is frozen. */
async function startEpmd(): Promise<Cluster> {
  const cluster = await Cluster.create()
  await cluster.start('epmd')
  return cluster
}

/** Writes a value, kills b, and returns a, which then has the only copy. */
async function leaveOneCopy(nodes: StoreNodes): Promise<StoreNode> {
  const [a, b] = nodes.all as [StoreNode, StoreNode]
  await a.run(async ({ store }) => void (await store.put('cart', 3, { durability: 'all' })))
  await b.process[Symbol.asyncDispose]()
  await a.run(ready, 0)
  return a
}

it('a node that starts next to a busy one waits for it instead of starting empty', async () => {
  await using cluster = await startEpmd()
  await using nodes = await StoreNodes.start(
    [A, B],
    { ...OPTIONS, lease: 10_000 },
    { ...IN_MEMORY, epmd: { port: cluster.epmdPort } },
  )
  const a = await leaveOneCopy(nodes)

  a.process.kill('SIGSTOP')
  const b = await nodes.start(B)
  await expect(b.run(({ store }) => store.ready({ timeout: 2500 }))).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  expect(await b.run(({ node }) => node.isReady())).toBe(false)

  a.process.kill('SIGCONT')
  expect(await b.run(({ store }) => store.get('cart'))).toBe(3)
})

it('a node that starts next to a frozen one rejects writes instead of founding a second store', async () => {
  await using cluster = await startEpmd()
  await using nodes = await StoreNodes.start([A, B], OPTIONS, { ...IN_MEMORY, epmd: { port: cluster.epmdPort } })
  const a = await leaveOneCopy(nodes)

  a.process.kill('SIGSTOP')
  const b = await nodes.start(B)
  const write = b.run(({ store }) => store.put('meanwhile', 1, { timeout: 12_000 }))
  await expect(write).rejects.toMatchObject({ code: 'ERR_NO_QUORUM', message: expect.stringContaining(A.name) })
  expect(await b.run(({ node }) => node.unreadyReason())).toContain(A.name)

  a.process.kill('SIGCONT')
  await expect.poll(() => b.run(({ node }) => node.isReady()), { timeout: 30_000 }).toBe(true)
  expect(await b.run(({ store }) => store.peek('cart'))).toBe(3)
})

it.each(['SIGKILL', 'close'])('a node finds a busy peer after the process with the EPMD exits (%s)', async (how) => {
  await using nodes = await StoreNodes.start([B], { ...OPTIONS, lease: 10_000 }, { ...IN_MEMORY, cluster: 'shop' })
  const [epmdOwner] = nodes.all as [StoreNode]
  const a = await nodes.start(A)
  await a.run(ready, 1)
  await a.run(async ({ store }) => void (await store.put('cart', 3, { durability: 'all' })))

  a.process.kill('SIGSTOP')
  if (how === 'close') await epmdOwner.run(({ node }) => node.close())
  await epmdOwner.process[Symbol.asyncDispose]()
  const c = await nodes.start({ name: 'c@127.0.0.1' })
  await expect(c.run(({ store }) => store.ready({ timeout: 2500 }))).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

  a.process.kill('SIGCONT')
  expect(await c.run(({ store }) => store.get('cart'))).toBe(3)
})
