/** @module-tag long */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Clock, systemClock } from '../../src/base/clock.ts'
import { deferred } from '../../src/base/wait.ts'
import { dns } from '../../src/cluster/strategies/dns.ts'
import type { StartOptions, TsunagiNode } from '../../src/index.ts'
import type { Store, StoreOptions } from '../../src/store/index.ts'
import { NameServer } from '../cluster/strategies/dns/name-server.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { SlowPort } from '../support/slow-network.ts'

const WAIT = { timeout: 40_000, interval: 5 }
const WAIT_FOR_STORE = { timeout: 40_000 }
const KEYS = 20_000

/** About 20 MB, so that a copy takes 20 round trips. */
async function fill(store: Store, prefix = 'session', count = KEYS): Promise<void> {
  const value = 'x'.repeat(1000)
  await store.putMany(Array.from({ length: count }, (_, i) => [`${prefix}${i}`, value] as const))
}

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-deploys-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  return directory
}

/** Starts a node that reaches `old` over a connection with latency. */
async function startSuccessor(cluster: Cluster, old: TsunagiNode, options: StartOptions = {}) {
  const network = await SlowPort.to(old.listening?.port as number, () => 25)
  onTestFinished(() => network[Symbol.asyncDispose]())
  const node = await cluster.start('new', { connectTo: `${old.name}:${network.port}`, ...options })
  await node.connect(old.name)
  return { network, node }
}

/** Returns a successor whose copy of a filled store has started and is stalled. */
async function stallCopy(cluster: Cluster, options: StoreOptions = {}, clock = systemClock) {
  const old = await cluster.start('old', { clock })
  await fill(old.store(options))
  const { network, node } = await startSuccessor(cluster, old)
  const store = node.store(options)

  await vi.waitFor(() => expect([store.status.role, old.store().status.nodes.length]).toEqual(['joining', 2]), WAIT)
  network.pause()
  return { old, network, node, store }
}

/** A clock that can jump forward. Timers are not affected. */
function skippingClock() {
  let skippedMs = 0
  const clock = { after: systemClock.after.bind(systemClock), now: () => systemClock.now() + skippedMs }
  const skip = (ms: number): void => {
    skippedMs += ms
  }
  return { clock, skip }
}

describe('readiness', () => {
  it('is false until the store has been copied, and stays true when the loader is gone', async () => {
    await using cluster = await Cluster.create()
    const { old, network, node, store } = await stallCopy(cluster)
    expect(node.unreadyReason({ nodes: 1 })).toMatch(/^store tsunagi_store is still catching up/)

    network.resume()
    await vi.waitFor(() => expect(node.isReady()).toBe(true), WAIT)
    expect(store.status.size).toBe(KEYS)

    await old.close()
    await vi.waitFor(() => expect(node.isReady() && store.status.role).toBe('loader'), WAIT)
  })

  it('waits for a slow first lookup, and then for the data of the nodes that it finds', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old')
    await old.store().put('cart', 3)

    const { clock, skip } = skippingClock()
    const answer = deferred<string[]>()
    const node = await cluster.start('new', { clock, topologies: { pods: { strategy: () => answer.promise } } })
    const store = node.store()
    skip(3500)
    expect(node.unreadyReason()).toBe('discovery has not answered yet')

    answer.resolve([old.name])
    await vi.waitFor(() => expect(node.isReady()).toBe(true), WAIT)
    expect(store.peek('cart')).toBe(3)
  })

  it.each(['DNS lists its address', '35 s have passed'])('is false with a stale DNS answer until %s', async (end) => {
    const zone = { 'A app.test': [] as string[] }
    await using server = await NameServer.open(zone)
    await using cluster = await Cluster.create()
    const { clock, skip } = skippingClock()
    const node = await cluster.start('app', { clock })
    const strategy = dns({ query: 'app.test', servers: [server.address], search: [], ndots: 1 })
    const topology = node.topology('pods', { strategy })

    await topology.refresh()
    expect(node.unreadyReason()).toBe("DNS does not list this node's address yet")

    if (end === '35 s have passed') skip(35_000)
    else zone['A app.test'].push('127.0.0.1')
    await topology.refresh()
    expect(node.isReady()).toBe(true)
  })

  it('includes a store with members only on request, so that members can start one at a time', async () => {
    await using cluster = await Cluster.create()
    const options = { members: ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`), heartbeat: 100, lease: 2000 }
    const first = await cluster.join('a', { store: options, dashboard: { port: 0 } })
    const probe = async (path: string) => (await fetch(new URL(path, first.dashboard?.url))).status
    expect([await probe('/ready'), await probe('/ready?quorum=true')]).toEqual([200, 503])

    const others = [await cluster.join('b', { store: options }), await cluster.join('c', { store: options })]
    await vi.waitFor(async () => expect(await probe('/ready?quorum=true')).toBe(200), WAIT)

    await Promise.all(others.map((node) => node.close()))
    expect(first.isReady({ quorum: true })).toBe(true)
  })

  it.each(['it reaches every member', '45 s have passed'])('of a restarted member is false until %s', async (end) => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const members = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)
    const options = { store: { members, loader: 'a@127.0.0.1' }, mesh: false }
    const onDisk = { ...options, store: { ...options.store, directory: folder.path } }
    const old = await cluster.start('c', onDisk)
    const a = await cluster.start('a', options)
    const b = await cluster.start('b', options)
    await Promise.all([a.connect(b.name), old.connect([a.name, b.name])])
    await Promise.all([a, b, old].map((node) => node.store().ready({ nodes: 2, timeout: WAIT.timeout })))
    await old.close()

    const { clock, skip } = skippingClock()
    const restarted = await cluster.start('c', { ...onDisk, clock, connectTo: a.name })
    await restarted.store().ready({ timeout: WAIT.timeout })
    expect(restarted.isReady({ quorum: true })).toBe(false)

    if (end === '45 s have passed') skip(45_000)
    else await restarted.connect(b.name)
    await vi.waitFor(() => expect(restarted.isReady({ quorum: true })).toBe(true), WAIT)
  })
})

describe('store.ready()', () => {
  it('outlasts its default timeout while a copy is making progress, but not an explicit one', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old')
    await fill(old.store())
    // Timers of ten seconds, which is the default timeout, fire almost immediately.
    const after: typeof systemClock.after = (ms, ...rest) =>
      systemClock.after(ms > 9000 && ms <= 10_000 ? 500 : ms, ...rest)
    const { node } = await startSuccessor(cluster, old, { clock: { after, now: () => systemClock.now() } })
    const store = node.store()
    await vi.waitFor(() => expect([store.status.role, old.store().status.nodes.length]).toEqual(['joining', 2]), WAIT)

    const patient = store.ready()
    await expect(store.ready({ timeout: 10_000 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await patient
    expect(store.status.size).toBe(KEYS)
  })
})

describe('leave()', () => {
  it('waits until the successor has every write, including those acknowledged during the copy', async () => {
    await using cluster = await Cluster.create()
    const { old, network, store } = await stallCopy(cluster)
    const leaving = old.store()

    const acknowledged: string[] = []
    const writer = (async () => {
      for (let i = 0; ; i++) {
        await leaving.put(`late${i}`, i, { durability: 'local' })
        acknowledged.push(`late${i}`)
      }
    })().catch((error) => error.code)
    const left = old.leave()
    network.resume()
    await left

    expect(await writer).toBe('ERR_CLOSED')
    await store.ready()
    expect(acknowledged.filter((key) => !store.has(key))).toEqual([])
    expect(store.status.size).toBeGreaterThan(KEYS)
    expect(cluster.lines('error', '')).toEqual([])
  })

  it('does not rely on a node that starts leaving at the same instant', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old')
    // Each node must make its decision before the other's next message arrives.
    await using slow = await SlowPort.to(old.listening?.port as number, () => 100)
    const follower = await cluster.start('follower', { connectTo: `${old.name}:${slow.port}` })
    await Promise.all([old, follower].map((it) => it.store().ready({ nodes: 1, ...WAIT_FOR_STORE })))
    await fill(old.store(), 'session', 2 * KEYS)
    const { node } = await startSuccessor(cluster, old, { mesh: false })
    const store = node.store()
    await vi.waitFor(() => expect([store.status.role, old.store().status.nodes.length]).toEqual(['joining', 3]), WAIT)

    await Promise.all([old.leave(), follower.leave()])

    await store.ready(WAIT_FOR_STORE)
    expect(store.status.size).toBe(2 * KEYS)
  })

  it('finishes when two nodes that lead different stores leave together', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.join('a'), await cluster.join('b')]
    await a.store({ name: 'sessions' }).put('cart', 3)
    await b.store({ name: 'queues' }).put('job', 1)
    const successor = await cluster.join('new')
    const open = (node: TsunagiNode) => ['sessions', 'queues'].map((name) => node.store({ name }))
    await Promise.all([a, b, successor].flatMap(open).map((store) => store.ready({ nodes: 2, ...WAIT_FOR_STORE })))
    expect(open(successor).map(({ status }) => status.loader)).toEqual([a.name, b.name])

    await Promise.all([a, b].map((node) => node.leave({ deadline: Number.POSITIVE_INFINITY })))

    const [sessions, queues] = open(successor)
    expect([await sessions?.get('cart'), await queues?.get('job')]).toEqual([3, 1])
    expect(cluster.lines('error', '')).toEqual([])
  })

  it('waits for another process of the same program to open the store', async () => {
    await using cluster = await Cluster.create()
    const options = { name: undefined, cluster: 'shop' } as unknown as StartOptions
    const old = await cluster.start('', options)
    await old.store().put('cart', 3)
    const node = await cluster.start('', options)

    const left = old.leave({ deadline: 30_000 })
    await vi.waitFor(() => expect(node.nodes()).toEqual([]), WAIT)
    expect(await node.store().get('cart')).toBe(3)
    await left
  })

  it('does not wait for nodes of other programs, or for nodes that are leaving too', async () => {
    await using cluster = await Cluster.create()
    const nodes = [await cluster.join('a'), await cluster.join('b'), await cluster.join('c')]
    await cluster.join('without-store')
    await Promise.all(nodes.map((node) => node.store().ready({ nodes: 2 })))
    await nodes[0]?.store().put('cart', 3)

    await Promise.all(nodes.map((node) => node.leave({ deadline: Number.POSITIVE_INFINITY })))
    expect(cluster.lines('error', '')).toEqual([])
  })

  it('logs what is lost when its deadline passes', async () => {
    await using cluster = await Cluster.create()
    const { old } = await stallCopy(cluster)

    await old.leave({ deadline: 1200 })
    expect(cluster.lines('error', 'is closing')).toEqual([
      `store tsunagi_store is closing before new@127.0.0.1 has taken its vote. Its ${KEYS} keys may be lost. Check for a blocked process, or give leave() a longer deadline`,
    ])
  })

  it('logs the loss before leave() resolves, even if timers fire early', async () => {
    const early: Clock = { ...systemClock, after: (ms, ...rest) => systemClock.after(Math.max(0, ms - 20), ...rest) }
    await using cluster = await Cluster.create()
    // The next regular tick comes too late.
    const { old } = await stallCopy(cluster, { heartbeat: 20_000, lease: 100_000 }, early)

    await old.leave({ deadline: 1200 })
    expect(cluster.lines('error', 'is closing')).toHaveLength(1)
  })
})

describe('a process that shares a directory', () => {
  it.each([
    ['is empty', false],
    ['is outdated', true],
  ])(
    "reads the loader's directory if it loses the loader during the copy and its own %s",
    async (_what, isOutdated) => {
      const directory = temporaryDirectory()
      if (isOutdated) {
        await using earlier = await Cluster.create()
        const stores = [(await earlier.join('a')).store({ directory }), (await earlier.join('b')).store({ directory })]
        await Promise.all(stores.map((store) => store.ready({ nodes: 1 })))
        await stores[0]?.put('earlier', 1, { durability: 'all' })
      }

      await using cluster = await Cluster.create()
      const { old, network, store } = await stallCopy(cluster, { directory })
      network.cut()
      await network[Symbol.asyncDispose]()
      await old.close()

      await store.ready(WAIT_FOR_STORE)
      expect(store.status.size).toBe(KEYS + Number(isOutdated))
    },
  )

  it('waits for the directory of a process that is leaving and accepts no more connections', async () => {
    const directory = temporaryDirectory()
    await using cluster = await Cluster.create()
    const old = await cluster.start('old')
    await fill(old.store({ directory }), 'session', 100)

    const [called, finish] = [deferred(), deferred<string>()]
    const run = (): Promise<string> => {
      called.resolve()
      return finish.promise
    }
    old.expose('slow', { run })
    const call = (await cluster.start('client')).rpc(old.name, 'slow', 'run', [], { timeout: 30_000 })
    await called.promise

    const store = (await cluster.start('new', { topologies: { none: { strategy: () => [] } } })).store({ directory })
    const left = old.leave({ deadline: 30_000 })
    await expect(store.ready({ timeout: 2000 })).rejects.toMatchObject({ code: 'ERR_STORE_LOCKED' })

    finish.resolve('done')
    await Promise.all([call, left, store.ready(WAIT_FOR_STORE)])
    expect(store.status.size).toBe(100)
  })
})
