/** @module-tag long */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { custom, gossip } from '../../src/cluster/index.ts'
import { loadConfig } from '../../src/config/index.ts'
import { OpenReplica } from '../../src/engines/embedded/replication/open/open-replica.ts'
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

const strict = { bootstrap: 'strict' } as const
/** Shortens the bounded waits, which a strict store must outlast. */
const quick = { heartbeat: 100, lease: 1000 }
const WAY_OUT = 'TSUNAGI_BOOTSTRAP=auto'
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
  await expect(store.put('cart', 'empty')).rejects.toMatchObject({ code: 'ERR_NO_LOADER', message })
  await expect(store.ready({ timeout: 1 })).rejects.toMatchObject({ message })
  expect(node.unreadyReason()).toEqual(message)
  expect(cluster.lines('warn', WAY_OUT)).toEqual([message])
}

describe('by default, a store that starts empty', () => {
  it.each<[string, string, StartOptions]>([
    ['a local node of its cluster rejects the cookie', 'cookie', { cluster: 'shop', cookie: 'another' }],
    ['a lookup is partial', 'zone b is down', partial()],
  ])('warns once if %s', async (_name, cause, options) => {
    await using cluster = await Cluster.create()
    await startOld(cluster, { cluster: 'shop' })
    const node = await cluster.start('new', { ...options, store: quick })
    node.store({ ...quick, name: 'second' })
    await becomesReady(node)

    expect(cluster.lines('warn', 'started empty')).toEqual([expect.stringMatching(new RegExp(`${cause}.*lost`))])
  })
})

describe.each(['auto', 'strict'] as const)('with bootstrap: %s, a store starts quietly', (bootstrap) => {
  it.each<[string, () => Promise<StartOptions>]>([
    ['on a laptop', async () => ({ cluster: 'shop' })],
    ['if EPMD does not list its peer', async () => ({ connectTo: 'absent@127.0.0.1' })],
    ["if its peer's port refuses", async () => ({ connectTo: `absent@127.0.0.1:${await freePort()}` })],
    ["if its peer's host does not exist", async () => ({ connectTo: `absent@${UNKNOWN_HOST}` })],
    ['with members', async () => ({ ...partial(), stores: { members: ['new@127.0.0.1'] } })],
  ])('%s', async (_name, options) => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('new', { ...(await options()), bootstrap })
    await node.store(quick).put('cart', 'tea')
    await becomesReady(node)

    expect(cluster.lines('warn', 'TSUNAGI_BOOTSTRAP')).toEqual([])
  })

  it('from a directory with data', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const stores = { directory: folder.path }
    await (await startOld(cluster, { stores })).close()
    const node = await cluster.start('old', { ...partial(), bootstrap, stores, store: quick })
    await becomesReady(node)

    expect([node.store().peek('cart'), cluster.lines('warn', 'TSUNAGI_BOOTSTRAP')]).toEqual(['tea', []])
  })
})

describe('a strict store', () => {
  it('waits beside a node with another cookie, and tsunagi status says why', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster, { cluster: 'shop', cookie: 'another' })
    const node = await cluster.start('new', { ...strict, cluster: 'shop' })
    await expectWaiting(cluster, node, 'cookie')

    const { code, text } = await runCommand(['status', node.name], cluster)
    expect(text.replace(/\s+/g, ' ')).toMatch(/may have its data.*cookie.*Keep the old nodes.*TSUNAGI_BOOTSTRAP=auto/)
    expect(code).toBe(1)
  })

  describeTools('with TLS', ['openssl'], () => {
    it('keeps data that was in memory, by the steps in docs/operate/bootstrap.md', async () => {
      using folder = new Folder()
      await using cluster = await Cluster.create()
      const old = await startOld(cluster, { cluster: 'shop' })
      const options = { ...strict, cluster: 'shop', stores: `file:${folder.path}`, store: quick }
      const onDisk = await cluster.start('disk', options)
      await becomesReady(onDisk)
      await old.leave()
      await onDisk.leave()

      const node = await cluster.start('new', { ...options, tls: makeCertificates() })
      expect(await node.store().get('cart')).toBe('tea')
    })

    it('waits beside a node without it, and starts once that node has stopped', async () => {
      await using cluster = await Cluster.create()
      const old = await startOld(cluster, { cluster: 'shop' })
      const node = await cluster.start('new', { ...strict, cluster: 'shop', tls: makeCertificates() })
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

    const node = await cluster.start('new', { ...strict, cluster: 'shop', store: quick, dashboard: { port: 0 } })
    await expectWaiting(cluster, node, 'cookie')
  })

  it('waits for a node that freezes after it has announced its data', async () => {
    await using cluster = await Cluster.create()
    const old = await startOld(cluster)
    const { receive } = OpenReplica.prototype
    let isFrozen = false
    const deaf = vi.spyOn(OpenReplica.prototype, 'receive').mockImplementation(function (this: OpenReplica, ...given) {
      isFrozen ||= given[1].kind === 'join'
      if (!isFrozen) receive.apply(this, given)
    })
    onTestFinished(() => deaf.mockRestore())

    await expectWaiting(cluster, await cluster.join('new', strict), `${old.name} has stopped responding`)
  })

  it('waits for a frozen peer', async () => {
    const frozen = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1')
    onTestFinished(() => void frozen.close())
    await once(frozen, 'listening')
    await using cluster = await Cluster.create()
    const connectTo = `old@127.0.0.1:${(frozen.address() as AddressInfo).port}`
    await expectWaiting(cluster, await cluster.start('new', { ...strict, connectTo }), 'old@')
  })

  it('waits if none of its peers has an address, even on a node that is named after its host', async () => {
    await using cluster = await Cluster.create()
    const options = {
      name: 'new@new.localhost',
      listen: { host: '127.0.0.1' },
      cluster: { name: 'shop', peers: UNKNOWN_HOST },
    }
    await expectWaiting(cluster, await cluster.start('new', { ...strict, ...options }), 'own address')
  })

  it('waits while discovery fails, and then gets the data', async () => {
    await using cluster = await Cluster.create()
    const old = await startOld(cluster)
    const discover = vi.fn<() => Promise<string[]>>().mockRejectedValue(new Error('403'))
    const node = await cluster.start('new', { ...strict, ...discovering(discover) })
    await expectWaiting(cluster, node, '403')

    discover.mockResolvedValue([old.name])
    await becomesReady(node)
    expect(node.store().peek('cart')).toBe('tea')
  })

  it('is not satisfied by another waiting node, but starts with one that is not strict', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.join('a', { ...strict, ...partial(), store: quick })
    const b = await cluster.join('b', { ...strict, ...partial(), store: quick })
    await expect(b.store().put('cart', 'empty')).rejects.toThrow(WAY_OUT)

    const c = await cluster.join('c', { ...partial(), store: quick })
    await Promise.all([a, b, c].map(becomesReady))
    expect(new Set([a, b, c].map((node) => node.store().status.loader)).size).toBe(1)
  })

  it.each([0, 1])('keeps waiting when another waiting node leaves (%i)', async (index) => {
    await using cluster = await Cluster.create()
    const start = (name: string) => cluster.join(name, { ...strict, ...partial(), store: quick })
    const nodes = [await start('a'), await start('b')]
    const [leaving, staying] = (index === 0 ? nodes : nodes.reverse()) as [TsunagiNode, TsunagiNode]
    const save = vi.fn(async () => void (await leaving.store().put('cart', 'empty', { timeout: 2000 })))
    leaving.expose({ cart: { save } })
    const saved = expect(staying.proxy<{ save: typeof save }>('cart').save()).rejects.toThrow(WAY_OUT)
    await seen(() => expect(save).toHaveBeenCalled())
    await Promise.all([saved, leaving.leave()])

    expect(staying.unreadyReason()).toContain(WAY_OUT)
  })

  it('keeps a node unready that cannot reach its fixed loader', async () => {
    await using cluster = await Cluster.create()
    const old = await startOld(cluster, { cookie: 'another' })
    const node = await cluster.join('new', { ...strict, store: { ...quick, loader: old.name } })

    await expect(node.store().put('cart', 'empty')).rejects.toThrow(WAY_OUT)
    expect(node.unreadyReason()).toContain(WAY_OUT)
  })

  it('joins despite a doubt, and so frees the further stores of its node', async () => {
    await using cluster = await Cluster.create()
    await startOld(cluster)
    const node = await cluster.join('new', { ...strict, ...partial(), store: quick })
    await node.store({ ...quick, name: 'added' }).put('k', 1)

    expect([node.store().peek('cart'), cluster.lines('warn', 'TSUNAGI_BOOTSTRAP')]).toEqual(['tea', []])
  })

  describeWithProc(() => {
    it('founds a gossip cluster after listening, and joins one without waiting for a complete answer', async () => {
      await using cluster = await Cluster.create()
      const loopback = { port: await freePort(), address: '127.255.255.255', broadcastOnly: true, secret: 's' }
      const every = (interval: number) => ({ app: { strategy: gossip({ ...loopback, interval }) } })
      await startOld(cluster, { ...strict, topologies: every(200) })
      const node = await cluster.start('new', { ...strict, topologies: every(600_000), store: quick })
      await becomesReady(node)

      expect(node.store().peek('cart')).toBe('tea')
    })
  })
})

it('TSUNAGI_BOOTSTRAP is the default of the option, and both are checked', async () => {
  onTestFinished(() => void vi.unstubAllEnvs())
  await using cluster = await Cluster.create()
  vi.stubEnv('TSUNAGI_BOOTSTRAP', 'strict')
  expect((await loadConfig()).options.bootstrap).toBe('strict')
  const waiting = await cluster.start('a', { ...partial(), store: quick })
  await becomesReady(await cluster.start('b', { ...partial(), store: quick, bootstrap: 'auto' }))
  expect(waiting.unreadyReason()).toContain(WAY_OUT)

  vi.stubEnv('TSUNAGI_BOOTSTRAP', 'true')
  await expect(cluster.start('c')).rejects.toThrow(/TSUNAGI_BOOTSTRAP.*strict/)
  await expect(cluster.start('c', { bootstrap: true as never })).rejects.toThrow(/bootstrap.*strict/)
})

describeOtp('strict nodes', (release) => {
  it.each([false, true])('start beside a BEAM node, and find the data through it (visible: %s)', async (visible) => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const options = { ...strict, connectTo: erl.name, visible, store: {} }
    await (await scene.node(options)).store().put('cart', 'tea')
    const node = await scene.node(options)
    await becomesReady(node)

    expect(node.store().peek('cart')).toBe('tea')
  })
})
