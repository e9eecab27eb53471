/**
 * @module-tag isolated
 * @module-tag long
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { Cluster } from '../support/cluster.ts'

/** A name resolves to loopback when its function's promise does. Other names do not exist. */
const delays = vi.hoisted(() => new Map<string, () => Promise<unknown>>())
vi.mock('node:dns/promises', async (original) => ({
  ...(await original<object>()),
  async lookup(host: string) {
    if (!delays.has(host) && host !== 'localhost') throw Object.assign(new Error(host), { code: 'ENOTFOUND' })
    await delays.get(host)?.()
    return [{ address: '127.0.0.1', family: 4 }]
  },
}))

let answer = deferred()
afterEach(() => {
  answer.resolve()
  answer = deferred()
  delays.clear()
})

vi.setConfig({ testTimeout: 90_000 })
const wait = { timeout: 20_000 }
const listing = (...peers: string[]) => ({ cluster: { name: 'home', peers, apart: false } })

/** Starts a node that dials nobody. */
const startPassive = (cluster: Cluster, alive = 'old') => cluster.start(alive, listing('gone.local'))

it('a peer is dialed while another name is pending, and the partial answer is a doubt that prunes nothing', async () => {
  await using cluster = await Cluster.create()
  const other = await startPassive(cluster, 'other')
  const old = await startPassive(cluster)
  delays.set('off.local', () => answer.promise)
  const node = await cluster.start('new', listing('off.local', '127.0.0.1'))
  const topology = node.topology('cluster:home')
  await node.ready({ nodes: 1, ...wait })
  expect(topology.lastResult).toBeUndefined()

  await topology.firstRefresh
  expect(topology.lastResult?.errors).toMatchObject([{ message: 'the name off.local did not resolve in time' }])
  expect(internalsOf(node).initialDiscovery.bootstrap.doubt(true)).toContain('off.local')

  await old.close()
  expect((await topology.refresh()).found.toSorted()).toEqual([old.name, other.name])
})

it('a new store waits for a name that takes two seconds and has the only copy', async () => {
  await using cluster = await Cluster.create()
  const old = await cluster.start('old', listing('127.0.0.1'))
  await old.store().put('pump', 'on')
  old.topology('cluster:home').pause()
  delays.set('slow.local', () => sleep(2000))
  const nearby = await startPassive(cluster, 'nearby')
  const node = await cluster.start('new', { ...listing('gone.local', 'slow.local'), connectTo: nearby.name })
  expect(await node.store().get('pump', () => 'empty', wait)).toBe('on')
})

it('a slow host is named in the warning, and its late answer is dialed without another lookup', async () => {
  await using cluster = await Cluster.create()
  const old = await startPassive(cluster)
  delays.set('late.local', () => answer.promise)
  const node = await cluster.start('new', listing('late.local'))
  const topology = node.topology('cluster:home')
  topology.update({ interval: Number.POSITIVE_INFINITY, timeout: 500 })
  await expect(topology.refresh()).rejects.toThrow('late.local')
  expect(cluster.lines('warn', 'the name late.local did not resolve in time')).toHaveLength(1)
  expect(internalsOf(node).initialDiscovery.sourceQuestion).toBe('unanswered')

  answer.resolve()
  await expect.poll(() => node.nodes(), wait).toEqual([old.name])
})
