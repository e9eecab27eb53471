/**
 * @module-tag isolated
 * @module-tag slow
 */
import { once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { takeTurn } from '../../src/base/turn.ts'
import { FakeClock, startCluster } from '../../src/testing/index.ts'

async function start<const Count extends number>(count: Count, options = {}) {
  const cluster = await startCluster(count, { logger: silentLogger, ...options })
  onTestFinished(() => cluster.close())
  return cluster
}

describe('startCluster', () => {
  it.each([undefined, {}, { engine: undefined }, { members: ['node1@127.0.0.1'] }])(
    'ignores TSUNAGI_STORE with stores: %j',
    async (stores) => {
      vi.stubEnv('TSUNAGI_STORE', 'invalid:')
      onTestFinished(() => void vi.unstubAllEnvs())
      expect((await start(1, { stores })).nodes).toHaveLength(1)
    },
  )

  it('connects every node to every other without opening a socket', async () => {
    const sockets = () => process.getActiveResourcesInfo().filter((kind) => kind.startsWith('TCP'))
    const before = sockets()

    const cluster = await start(10)

    for (const node of cluster.nodes) expect(node.nodes()).toHaveLength(9)
    expect(sockets()).toEqual(before)
  })

  it('keeps two clusters apart although their nodes have the same names', async () => {
    const [first, second] = await Promise.all([start(2), start(2)])
    first.nodes[1].expose('which', { name: () => 'first' })
    second.nodes[1].expose('which', { name: () => 'second' })

    expect(await first.nodes[0].rpc('node2@127.0.0.1', 'which', 'name', [])).toBe('first')
    expect(await second.nodes[0].rpc('node2@127.0.0.1', 'which', 'name', [])).toBe('second')
  })

  it('rejects options that would connect a node to the real network', async () => {
    await expect(startCluster(1, { cluster: 'shop' } as object)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    await expect(startCluster(1.5)).rejects.toThrow(/count/)
  })
})

describe('a test cluster', () => {
  it('crashes a node, whose data lives on in the others', async () => {
    const cluster = await start(2)
    const [a, b] = cluster.nodes
    await Promise.all([a.store().ready(), b.store().ready({ nodes: 1 })])
    await a.store().increment('visits')
    const down = once(b, 'nodedown')

    await cluster.stop(a)

    expect(await down).toEqual([a.name, expect.objectContaining({ reason: 'connection_closed' })])
    expect(await b.store().increment('visits')).toBe(2)
  })

  it('hands the data of a leaving node to one that was added later', async () => {
    const cluster = await start(1)
    const [old] = cluster.nodes
    await old.store().put('key', 'value')
    const fresh = await cluster.add({ store: {} })

    await old.leave()

    expect(await fresh.store().get('key')).toBe('value')
  })

  it('holds the messages and timers of a paused node until it resumes', async () => {
    const clock = new FakeClock()
    const cluster = await start(3, { clock })
    const [a, b, c] = cluster.nodes
    const events: string[] = []
    b.clock.after(10, () => events.push('timer'))
    const canceled = b.clock.after(10, () => events.push('canceled timer'))

    cluster.pause(b)
    const ping = a.ping(b.name).then(() => events.push('pong'))
    clock.advance(10)
    canceled.cancel()
    for (let i = 0; i < 5; i++) await a.ping(c.name)
    expect(events).toEqual([])

    cluster.resume(b)
    clock.advance(0)
    await ping
    expect(events).toEqual(['timer', 'pong'])
  })

  it('stays connected if its fake clock jumps while a busy link yields to the event loop', async () => {
    const clock = new FakeClock()
    const [a, b] = (await start(2, { clock })).nodes

    for (let turn = 0; turn < 5; turn++) {
      void a.ping(b.name)
      const jump = setImmediate().then(() => clock.advance(3_600_000))
      while (takeTurn());
      await jump
      expect([a.nodes(), b.nodes()]).toEqual([[b.name], [a.name]])
    }
  })

  it('partitions nodes and reconnects them', async () => {
    const cluster = await start(3)
    const [a, b, c] = cluster.nodes

    cluster.partition([a, b])
    await vi.waitFor(() => expect([a.nodes(), b.nodes(), c.nodes()]).toEqual([[b.name], [a.name], []]))
    expect(await c.ping(a.name)).toBe('pang')

    await cluster.heal()
    for (const node of cluster.nodes) expect(node.nodes()).toHaveLength(2)
  })

  it('delivers what a silent partition has held back', async () => {
    const cluster = await start(2)
    const [a, b] = cluster.nodes

    cluster.partition([a], { silent: true })
    const held = a.ping(b.name)
    expect(await a.ping(b.name, { timeout: 20 })).toBe('pang')
    expect(a.nodes()).toEqual([b.name])

    await cluster.heal()
    expect(await held).toBe('pong')
  })

  it('closes while a node is paused and partitioned', async () => {
    const cluster = await start(3)
    const [a, b] = cluster.nodes
    cluster.pause(a)
    cluster.partition([b], { silent: true })

    await cluster.close()

    expect(cluster.nodes.map((node) => node.closed)).toEqual([true, true, true])
    await expect(cluster.add()).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  })
})
