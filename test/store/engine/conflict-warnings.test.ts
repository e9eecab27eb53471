/** @module-tag slow */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { TsunagiSessionStore } from '../../../src/adapters/express-session.ts'
import { Conditions } from '../../../src/base/conditions.ts'
import { createLogger, silentLogger } from '../../../src/base/logger.ts'
import { Actor, type TsunagiNode } from '../../../src/index.ts'
import { ConflictWarnings } from '../../../src/store/engine/conflict-warnings.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'

const WAIT = { timeout: 30_000 }

function collectWarnings() {
  const warnings: object[] = []
  const logger = createLogger((level, data, message) => {
    if (level === 'warn' && message.includes('a merge discarded')) warnings.push({ ...data, message })
  })
  return { warnings, logger }
}

class Cart extends Actor {
  override state = { items: 0 }
  add(): number {
    return ++this.state.items
  }
}

it('logs one warning for a merge that takes many turns, and another for the next merge', async () => {
  const { warnings, logger } = collectWarnings()
  const clock = new FakeClock()
  const conflicts = new ConflictWarnings('shop', logger, clock, new Conditions(clock))
  for (const count of [30, 1]) {
    for (let i = 0; i < count; i++) {
      conflicts.add({ key: `k${i}`, bytes: undefined })
      await clock.advance(100)
    }
    await clock.advance(1000)
  }
  expect(warnings).toMatchObject([
    { store: 'shop', count: 30, keys: Array.from({ length: 10 }, (_, i) => `k${i}`) },
    { message: expect.stringContaining('store shop: a merge discarded 1 conflicting write ("k0")') },
  ])
})

const ID = '0b9f6c1e-52d7-4a0e-9c53-7d1f2a8e4b60'

it.each([
  ['express-session', 'abc', []],
  ['shop', 'reset-token:abc', []],
  ['shop', `logins\0${ID}`, ['logins/0b9f6c…']],
  ['actors', `\0storage\0${ID}\0c1`, []],
  ['actors', `actor-trash:${ID}`, []],
  ['actors', `actor:Cart:${ID}`, [`actor:Cart:${ID}`]],
  ['actors', `actor:UserSession:${ID}`, ['actor:UserSession:…']],
])('in the store %s, shows the key %j as %j', (store, key, keys) => {
  const { warnings, logger } = collectWarnings()
  const conflicts = new ConflictWarnings(store, logger, new FakeClock(), new Conditions(new FakeClock()))
  conflicts.add({ key, bytes: undefined })
  conflicts.flush()
  expect(warnings).toMatchObject([{ count: 1, keys }])
})

it('reports equal counters, actors and sessions on both sides of a partition', async () => {
  const { warnings, logger } = collectWarnings()
  await using cluster = await startCluster(2, { logger })
  const { nodes } = cluster
  const sessions = nodes.map((node) => new TsunagiSessionStore(node, { name: 'web' }))
  const events: string[] = []
  for (const node of nodes) {
    node.store({ name: 'shop' }).on('conflict', ({ key }) => events.push(key))
    await node.hostActors({ Cart })
  }
  await Promise.all(nodes.flatMap((node) => node.stores().map((store) => store.ready({ nodes: 1, ...WAIT }))))

  cluster.partition(nodes.slice(1))
  for (const [i, node] of nodes.entries()) {
    await node.store({ name: 'shop' }).increment('sold', 1, WAIT)
    await node.actor<Cart>('Cart', 'ada', WAIT).add()
    await sessions[i]?.set('id', { cookie: { originalMaxAge: null } })
  }
  await cluster.heal()

  await expect.poll(() => warnings, WAIT).toHaveLength(6)
  expect(events).toEqual(['sold', 'sold'])
  for (const keys of [['sold'], ['actor:Cart:ada'], []]) {
    expect(warnings).toContainEqual(expect.objectContaining({ count: 1, keys }))
  }
})

it('reports what is discarded when the directories of two processes are merged', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-conflicts-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  {
    await using first = await startCluster(1)
    const warn = vi.fn()
    await using second = await startCluster(1, { logger: { ...silentLogger, warn } })
    for (const node of [...first.nodes, ...second.nodes]) await node.store({ directory }).increment('sold', 1, WAIT)
    expect(warn).toHaveBeenCalledWith(expect.anything(), expect.stringContaining('another process is using the data'))
  }

  const { warnings, logger } = collectWarnings()
  await using cluster = await startCluster(1, { logger })
  await (cluster.nodes[0] as TsunagiNode).store({ directory }).ready(WAIT)
  expect(warnings).toMatchObject([{ count: 1, keys: ['sold'] }])
})

it('does not report a merge again when its log is replayed', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-conflicts-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const { warnings, logger } = collectWarnings()
  {
    await using cluster = await startCluster(2, { logger, stores: { directory } })
    cluster.partition(cluster.nodes.slice(1))
    for (const node of cluster.nodes) await node.store().increment('sold', 1, WAIT)
    await cluster.heal()
    await expect.poll(() => warnings, WAIT).toHaveLength(2)
  }
  {
    await using cluster = await startCluster(2, { logger, stores: { directory } })
    await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 1, ...WAIT })))
  }
  expect(warnings).toHaveLength(2)
})
