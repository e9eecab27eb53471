/** @module-tag long */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { defineTask, StorageActor, silentLogger, type TsunagiNode } from '../../../src/index.ts'
import { MERGE_PREFIX, STORAGE_PREFIX, storageIdOf, storagePrefix } from '../../../src/store/engine/actor-keys.ts'
import { type Store, storeInternals } from '../../../src/store/store.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { EVENTUALLY, range } from '../hosts.ts'
import { collect } from '../observed-host.ts'

class Channel extends StorageActor {
  override state = { topic: '' }

  write(topic: string, values: Record<string, string> = {}, alarm: number | null = null): void {
    this.state.topic = topic
    this.setAlarm(alarm)
    for (const [key, value] of Object.entries(values)) this.storage.put(key, value)
  }

  async read() {
    return { topic: this.state.topic, values: Object.fromEntries(await this.storage.list()) }
  }

  protected override onAlarm(): void {}
}

const KEY = 'actor:Channel:a'
const STORE = { name: 'app' }
const many = (value: string) => Object.fromEntries(range(450).map((i) => [`${value}${i}`, value]))
const coreOf = (node: TsunagiNode) => storeInternals(node.stores()[0] as Store).core
const countKeys = async (node: TsunagiNode, prefix: string) => (await collect(coreOf(node).scan(prefix, false))).length

const channelOn = (node: TsunagiNode) => node.actor<Channel>('Channel', 'a')

/** Two hosts that share an actor, which has stopped. */
async function startPair(side: number, values: Record<string, string>) {
  const cluster = await startCluster(2, { logger: silentLogger })
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  const [near, far] = [cluster.nodes[side], cluster.nodes[1 - side]] as [TsunagiNode, TsunagiNode]
  for (const node of cluster.nodes) await node.hostActors({ Channel })
  await channelOn(near).write('shared', values)
  await near.stopActor('Channel', 'a')
  for (const node of cluster.nodes) await coreOf(node).catchUp()

  async function deleteAndExpire(node: TsunagiNode): Promise<void> {
    await node.deleteActor('Channel', 'a')
    await expect.poll(() => countKeys(node, 'actor-trash:'), EVENTUALLY).toBe(0)
    await node.stores()[0]?.delete(KEY)
  }
  return { cluster, near, far, deleteAndExpire, heal: () => merge(cluster.nodes, () => cluster.heal()) }
}

/** Resolves when each node's store has the writes of the others. */
async function merge(nodes: readonly TsunagiNode[], connect: () => Promise<unknown>): Promise<void> {
  for (const node of nodes) await node.stores()[0]?.put(node.name, true)
  await connect()
  for (const node of nodes) {
    await expect.poll(() => nodes.every(({ name }) => node.stores()[0]?.peek(name)), EVENTUALLY).toBe(true)
  }
  for (const node of nodes) await coreOf(node).catchUp()
}

describe.each([0, 1])('a merge after side %i has deleted an actor, whose record has expired,', (side) => {
  it('keeps the successor', async () => {
    const { cluster, near, far, deleteAndExpire, heal } = await startPair(side, {})
    cluster.partition([far])
    await deleteAndExpire(near)
    await channelOn(near).write('successor')
    expect((await channelOn(far).read()).topic).toBe('shared')

    await heal()

    for (const node of cluster.nodes) expect((await channelOn(node).read()).topic).toBe('successor')
  })

  it('keeps nothing of an actor with storage', async () => {
    const { cluster, near, far, deleteAndExpire, heal } = await startPair(side, { old: 'old' })
    cluster.partition([far])
    await deleteAndExpire(near)
    await channelOn(far).write('changed', { added: 'added' })

    await heal()

    expect(await channelOn(far).read()).toEqual({ topic: '', values: {} })
    await expect.poll(() => countKeys(near, STORAGE_PREFIX), EVENTUALLY).toBe(0)
  })

  it('keeps an actor that the other side has created after it saw the deletion', async () => {
    const { cluster, near, far, heal } = await startPair(side, {})
    await near.deleteActor('Channel', 'a')
    for (const node of cluster.nodes) await coreOf(node).catchUp()
    cluster.partition([far])
    await near.stores()[0]?.delete(KEY)
    await channelOn(far).write('older', { older: 'older' })
    await channelOn(near).write('newer', { newer: 'newer' })

    await heal()

    expect(await channelOn(near).read()).toEqual({ topic: 'older', values: { older: 'older', newer: 'newer' } })
  })
})

describe('a merge of two actors with the same id', () => {
  it.each([
    ['older', many('old')],
    ['newer', many('old')],
    ['newer', {}],
  ])(
    'keeps the older state and all keys before any node hosts actors (%#: the %s starts first)',
    async (first, old) => {
      const root = mkdtempSync(join(tmpdir(), 'tsunagi-actors-'))
      onTestFinished(() => rmSync(root, { recursive: true, force: true }))
      await using cluster = await startCluster(0, { logger: silentLogger })
      async function start(name: string): Promise<TsunagiNode> {
        const node = await cluster.add({ stores: { directory: join(root, name) } })
        await node.store(STORE).ready()
        return node
      }
      async function writeAlone(name: string, values: Record<string, string>): Promise<void> {
        const node = await start(name)
        await node.hostActors({ Channel }, { store: STORE })
        await channelOn(node).write(name, values)
        await node.leave()
      }
      await writeAlone('older', old)
      await writeAlone('newer', { ...many('new'), old0: 'new' })

      const node = await start(first)
      await start(first === 'older' ? 'newer' : 'older')
      await expect.poll(() => countKeys(node, MERGE_PREFIX), EVENTUALLY).toBe(1)
      await node.hostActors({ Channel }, { store: STORE })

      const values = { ...many('new'), old0: 'new', ...old }
      expect(await channelOn(node).read()).toEqual({ topic: 'older', values })
      expect(await countKeys(node, MERGE_PREFIX)).toBe(0)
      expect(await countKeys(node, STORAGE_PREFIX)).toBe(Object.keys(values).length)
    },
  )
})

it("keeps the larger side's state, and of the cut-off host's tasks only those that had callers", async () => {
  const billed = new Set<string>()
  class Plan extends StorageActor {
    override state = { name: '' }
    readonly #bill = defineTask(this, 'bill', () => {
      billed.add(this.id)
      this.#bill.schedule(undefined, { key: 'next', delay: 100 })
    })

    change(name: string): void {
      this.state.name = name
      if (name === 'canceled') this.#bill.cancel('next')
      else this.#bill.schedule(undefined, { key: 'next', delay: 100 })
    }

    remind(): void {
      this.#bill.schedule(undefined, { key: 'reminder', delay: 3_600_000 })
    }

    read(): string {
      return this.state.name
    }
  }

  await using cluster = await startCluster(3, { logger: silentLogger })
  const [oldest, served] = cluster.nodes
  const plan = (node: TsunagiNode, id: string) => node.actor<Plan>('Plan', id, { timeout: 40_000 })
  const ids = ['idle', 'reminded', 'changed']
  await oldest.hostActors({ Plan }, { rebalance: false })
  for (const id of ids) await plan(oldest, id).change('basic')
  for (const node of cluster.nodes.slice(1)) await node.hostActors({ Plan }, { rebalance: false })

  cluster.partition([oldest])
  for (const id of ids) await plan(served, id).change('canceled')
  await plan(oldest, 'reminded').remind()
  await plan(oldest, 'changed').change('premium')
  billed.clear()
  await expect.poll(() => billed.size, EVENTUALLY).toBe(ids.length)
  await merge(cluster.nodes, () => cluster.heal())

  const tasksOf = async (id: string) => {
    const prefix = `${storagePrefix(storageIdOf(coreOf(served).live(`actor:Plan:${id}`)) ?? '')}tbill:`
    return (await collect(coreOf(served).scan(prefix, false))).map(([key]) => key.slice(prefix.length)).sort()
  }
  expect(await Promise.all(ids.map(tasksOf))).toEqual([[], ['next', 'reminder'], ['next']])
  for (const id of ids) await expect.poll(() => plan(served, id).read(), EVENTUALLY).toBe('canceled')
})

it('keeps both tasks of a call that was retried across a partition, unless the task has a key', async () => {
  await using cluster = await startCluster(3, { logger: silentLogger })
  const [isolated, caller] = cluster.nodes
  let runs = 0
  class Order extends StorageActor {
    override state = { placed: 0 }
    readonly #keyed = defineTask(this, 'keyed', () => {})
    readonly #random = defineTask(this, 'random', () => {})

    place(): void {
      if (runs++ === 0) cluster.partition([isolated])
      this.state.placed++
      this.#keyed.schedule(undefined, { key: 'unpaid', delay: 3_600_000 })
      this.#random.schedule(undefined, { delay: 3_600_000 })
    }

    open(): void {
      this.storage.put('customer', 'ada')
    }

    read(): number {
      return this.state.placed
    }
  }

  const order = (node: TsunagiNode) => node.actor<Order>('Order', 'a', { timeout: 40_000 })
  await isolated.hostActors({ Order }, { rebalance: false })
  await order(isolated).open()
  for (const node of cluster.nodes.slice(1)) await node.hostActors({ Order }, { rebalance: false })

  await order(caller).place()
  expect(await order(isolated).read()).toBe(1)
  await merge(cluster.nodes, () => cluster.heal())

  const prefix = storagePrefix(storageIdOf(coreOf(caller).live('actor:Order:a')) ?? '')
  expect(runs).toBe(2)
  expect(await order(caller).read()).toBe(1)
  expect(await countKeys(caller, `${prefix}tkeyed:`)).toBe(1)
  expect(await countKeys(caller, `${prefix}trandom:`)).toBe(2)
})
