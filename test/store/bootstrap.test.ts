/** @module-tag long */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { custom, gossip, localEpmd } from '../../src/cluster/index.ts'
import type { StartOptions, TsunagiNode } from '../../src/index.ts'
import * as dashboards from '../../src/observe/dashboard.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { makeCertificates } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { freePort } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { describeWithProc } from '../support/system.ts'
import { describeTools } from '../support/tools.ts'
import { UNKNOWN_HOST } from '../support/unknown-host.ts'

/** Shortens the bounded waits, which a new store must outlast. */
const quick = { heartbeat: 100, lease: 1000 }
const WAY_OUT = 'tsunagi store recover'
const seen = (check: () => void | Promise<void>) => vi.waitFor(check, { timeout: 45_000 })
const becomesReady = (node: TsunagiNode) => seen(() => expect(node.unreadyReason()).toBeUndefined())

function discovering(discover: Parameters<typeof custom>[0]): StartOptions {
  return { topologies: { app: { strategy: custom(discover), interval: 100 } } }
}
const partial = () => discovering(() => ({ nodes: [], errors: [new Error('zone b is down')] }))

async function startOld(cluster: Cluster, options: StartOptions = {}): Promise<TsunagiNode> {
  const old = await cluster.start('old', options)
  await old.store(quick).put('cart', 'tea')
  return old
}

async function expectWaiting(cluster: Cluster, node: TsunagiNode, cause: string): Promise<void> {
  const store = node.store(quick)
  const message = expect.stringMatching(new RegExp(`${cause}.*${WAY_OUT}`))
  await expect(store.put('cart', 'empty')).rejects.toMatchObject({ code: 'ERR_NO_QUORUM', message })
  await expect(store.ready({ timeout: 1 })).rejects.toMatchObject({ message })
  expect(node.unreadyReason()).toEqual(message)
  expect(cluster.lines('warn', WAY_OUT)).toEqual([message])
}

describe('a new store starts quietly', () => {
  it.each<[string, () => Promise<StartOptions>]>([
    ['on a laptop', async () => ({ cluster: 'shop' })],
    ['if EPMD does not list its peer', async () => ({ connectTo: 'absent@127.0.0.1' })],
    ["if its peer's port refuses", async () => ({ connectTo: `absent@127.0.0.1:${await freePort()}` })],
    ['if a registry lists only its node', async () => discovering(() => ['new@127.0.0.1'])],
    ['with members', async () => ({ ...partial(), stores: { members: ['new@127.0.0.1'] } })],
  ])('%s', async (_name, options) => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('new', await options())
    await node.store(quick).put('cart', 'tea')
    await becomesReady(node)

    expect(cluster.lines('warn', WAY_OUT)).toEqual([])
  })

  it('beside an unrelated application with another cookie', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster, { cookie: 'another' })
    const node = await cluster.start('new', { topologies: { local: { strategy: localEpmd() } } })
    await node.store(quick).put('cart', 'toast')
    await becomesReady(node)
  })

  it('on exactly one of several nodes that start together', async () => {
    await using cluster = await Cluster.create()
    const nodes = await Promise.all(
      ['a', 'b', 'c', 'd'].map((name) => cluster.start(name, { cluster: 'shop', store: {} })),
    )
    const counts = await Promise.all(nodes.map((node) => node.store().increment('visits')))

    expect(counts.sort()).toEqual([1, 2, 3, 4])
  })
})

it('a store with data in its directory starts despite a doubt', async () => {
  using folder = new Folder()
  await using cluster = await Cluster.create()
  const stores = { directory: folder.path }
  await (await startOld(cluster, { stores })).close()
  const node = await cluster.start('old', { ...partial(), stores, store: quick })
  await becomesReady(node)

  expect(node.store().peek('cart')).toBe('tea')
})

describe('a new store', () => {
  it.each<[string, StartOptions, string]>([
    ['a registry is empty', discovering(() => []), 'finds no node'],
    ['a node in a registry is not running', discovering(() => ['new@127.0.0.1', 'b@127.0.0.1']), 'lists b@'],
    ['the only listed host does not exist', { connectTo: `absent@${UNKNOWN_HOST}` }, 'connectTo'],
  ])('waits if %s', async (_name, options, cause) => {
    await using cluster = await Cluster.create()
    await expectWaiting(cluster, await cluster.start('new', options), cause)
  })

  it('waits beside a node with another cookie, and tsunagi status says why', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster, { cluster: 'shop', cookie: 'another' })
    const node = await cluster.start('new', { cluster: 'shop' })
    await expectWaiting(cluster, node, 'cookie')

    const { code, text } = await runCommand(['status', node.name], cluster)
    expect(text.replace(/\s+/g, ' ')).toMatch(/may have it.*cookie.*Keep the old nodes.*store recover/)
    expect(code).toBe(1)
  })

  describeTools('with TLS', ['openssl'], () => {
    it('keeps the data, by the steps in docs/operate/tls.md', async () => {
      using folder = new Folder()
      await using cluster = await Cluster.create()
      const options = { cluster: 'shop', stores: `file:${folder.path}`, store: quick }
      await (await startOld(cluster, options)).leave()

      const node = await cluster.start('new', { ...options, tls: makeCertificates() })
      expect(await node.store().get('cart')).toBe('tea')
    })

    it('waits beside a node without it, and starts once that node has stopped', async () => {
      await using cluster = await Cluster.create()
      const old = await startOld(cluster, { cluster: 'shop' })
      const node = await cluster.start('new', { cluster: 'shop', tls: makeCertificates() })
      await expectWaiting(cluster, node, old.name)

      await old.close()
      await becomesReady(node)
    })
  })

  it('waits if its node is slow to open the dashboard', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster, { cluster: 'shop', cookie: 'another' })
    const { openDashboard } = dashboards
    const slow = vi.spyOn(dashboards, 'openDashboard').mockImplementation(async (...given) => {
      await sleep(500)
      return await openDashboard(...given)
    })
    onTestFinished(() => slow.mockRestore())

    const node = await cluster.start('new', { cluster: 'shop', store: quick, dashboard: { port: 0 } })
    await expectWaiting(cluster, node, 'cookie')
  })

  it('waits for a frozen peer', async () => {
    const frozen = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1')
    onTestFinished(() => void frozen.close())
    await once(frozen, 'listening')
    await using cluster = await Cluster.create()
    const connectTo = `old@127.0.0.1:${(frozen.address() as AddressInfo).port}`
    await expectWaiting(cluster, await cluster.start('new', { connectTo }), 'old@')
  })

  it('waits if none of its peers has an address, even on a node that is named after its host', async () => {
    await using cluster = await Cluster.create()
    const options = {
      name: 'new@new.localhost',
      listen: { host: '127.0.0.1' },
      cluster: { name: 'shop', peers: UNKNOWN_HOST },
    }
    await expectWaiting(cluster, await cluster.start('new', { ...options }), 'own address')
  })

  it('waits while discovery fails, and then gets the data', async () => {
    await using cluster = await Cluster.create()
    const old = await startOld(cluster)
    const discover = vi.fn<() => Promise<string[]>>().mockRejectedValue(new Error('403'))
    const node = await cluster.start('new', { ...discovering(discover) })
    await expectWaiting(cluster, node, '403')

    discover.mockResolvedValue([old.name])
    await becomesReady(node)
    expect(node.store().peek('cart')).toBe('tea')
  })

  it.each([0, 1])('keeps waiting when another waiting node leaves (%i)', async (index) => {
    await using cluster = await Cluster.create()
    const start = (name: string) => cluster.join(name, { ...partial(), store: quick })
    const nodes = [await start('a'), await start('b')]
    const [leaving, staying] = (index === 0 ? nodes : nodes.reverse()) as [TsunagiNode, TsunagiNode]
    const save = vi.fn(async () => void (await leaving.store().put('cart', 'empty', { timeout: 4000 })))
    leaving.expose({ cart: { save } })
    const saved = expect(staying.proxy<{ save: typeof save }>('cart').save()).rejects.toThrow('is shutting down')
    await seen(() => expect(save).toHaveBeenCalled())
    await Promise.all([saved, leaving.leave()])

    expect(staying.unreadyReason()).toContain(WAY_OUT)
  })

  it('keeps a node unready that cannot reach its fixed loader', async () => {
    await using cluster = await Cluster.create()
    const old = await startOld(cluster, { cookie: 'another' })
    const node = await cluster.join('new', { store: { ...quick, loader: old.name } })

    await expect(node.store().put('cart', 'empty')).rejects.toThrow(old.name)
    await seen(() => expect(node.unreadyReason()).toMatch(/cookie.*tsunagi store recover/))
  })

  it('joins despite a doubt, which still holds up a store that no node has', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster)
    const node = await cluster.join('new', { ...partial(), store: quick })
    await becomesReady(node)

    expect(node.store().peek('cart')).toBe('tea')
    await expect(node.store({ ...quick, name: 'added' }).put('k', 1)).rejects.toThrow('zone b is down')
  })

  describeWithProc(() => {
    it('founds a gossip cluster after listening, and joins one without waiting for a complete answer', async () => {
      await using cluster = await Cluster.create()
      const loopback = { port: await freePort(), address: '127.255.255.255', broadcastOnly: true, secret: 's' }
      const every = (interval: number) => ({ app: { strategy: gossip({ ...loopback, interval }) } })
      await startOld(cluster, { topologies: every(200) })
      const node = await cluster.start('new', { topologies: every(600_000), store: quick })
      await becomesReady(node)

      expect(node.store().peek('cart')).toBe('tea')
    })
  })
})

describeOtp('nodes', (release) => {
  it.each([false, true])('start beside a BEAM node, and find the data through it (visible: %s)', async (visible) => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const options = { connectTo: erl.name, visible, store: {} }
    await (await scene.node(options)).store().put('cart', 'tea')
    const node = await scene.node(options)
    await becomesReady(node)

    expect(node.store().peek('cart')).toBe('tea')
  })
})
