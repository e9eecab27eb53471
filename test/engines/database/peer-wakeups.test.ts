/**
 * Where the server cannot notify, a writer wakes its peers.
 *
 * @module-tag long
 */
import { expect, it, onTestFinished, vi } from 'vitest'
import { PeerWakeups } from '../../../src/engines/database/peer-wakeups.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { Store } from '../../../src/store/store.ts'
import type { RedisServer } from '../../support/redis-server.ts'
import { describeTools } from '../../support/tools.ts'
import { startPgBouncer } from './pgbouncer.ts'
import {
  connectionOf,
  describeServer,
  openStores,
  POSTGRES,
  QUIET,
  REDIS,
  type StoreCluster,
  sessionOf,
} from './servers.ts'
import { EVENTUALLY } from './workload.ts'

/** Opens a store on a node for each URL. They send no heartbeats, so each reads the log to learn of the others. */
async function quietStores(urls: readonly string[], keep: 'all' | 'none' = 'all'): Promise<StoreCluster> {
  const engines = urls.map((url) => (url.startsWith('redis') ? redis(url) : postgres(url)))
  const nodes = await openStores(engines, { ...QUIET, keep })
  for (const store of nodes.stores) await store.ready()
  for (const store of nodes.stores) await store.lock('warm-up', () => {})
  return nodes
}

/** Stops a node's regular polls, so that only a wake-up makes it read the change log. */
async function stopPolling(store: Store): Promise<void> {
  expect(connectionOf(store).hasNotifications).toBe(false)
  Object.defineProperty(connectionOf(store), 'hasNotifications', { value: true })
  await store.get('k', { consistent: 'strict' })
}

/** @param open returns the URLs of a writer, and of a node that the server cannot notify */
function describeWakeups(open: () => Promise<readonly [writer: string, poller: string]>): void {
  it('sees a write and gets a released lock without polling', async () => {
    await using nodes = await quietStores(await open())
    const [writer, poller] = nodes.stores
    await stopPolling(poller)

    await writer.put('k', 1)
    await expect.poll(() => poller.peek('k'), EVENTUALLY).toBe(1)

    const lock = await writer.lock('job')
    const waiting = poller.lock('job', () => 'ran')
    await vi.waitUntil(() => writer.roles[0]?.waiting === 1, EVENTUALLY)
    await lock.release()
    expect(await waiting).toBe('ran')
  })

  it('is woken once for each commit of a key that it follows, and for no other', async () => {
    await using nodes = await quietStores(await open(), 'none')
    const [writer, poller] = nodes.stores
    const events = poller.watch('watched')[Symbol.asyncIterator]()
    expect((await events.next()).value).toMatchObject({ type: 'synced' })
    await stopPolling(poller)
    using sent = vi.spyOn(PeerWakeups.prototype, 'send')

    for (let i = 0; i < 5; i++) await writer.put(`other${i}`, i)
    await writer.put('watched', 1)
    expect((await events.next()).value).toMatchObject({ type: 'put', value: 1 })
    expect(sent.mock.calls).toEqual([[nodes.cluster.nodes[1]?.name, sessionOf(poller).ref.id]])
  })
}

describeServer(POSTGRES, 'a connected node', (server) => {
  it('is not woken by its peers if the server notifies it', async () => {
    await using nodes = await quietStores([server().url, server().url])
    using sent = vi.spyOn(PeerWakeups.prototype, 'send')
    await nodes.stores[0].put('k', 1)
    await expect.poll(() => nodes.stores[1].peek('k'), EVENTUALLY).toBe(1)
    expect(sent).not.toHaveBeenCalled()
  })

  async function pooledUrl(): Promise<string> {
    const pooler = await startPgBouncer(server().port)
    onTestFinished(() => pooler[Symbol.asyncDispose]())
    return pooler.url
  }

  describeTools('behind a pooler', ['pgbouncer'], () => {
    describeWakeups(async () => pooledUrl().then((url) => [url, url]))

    it('registers no name, and leaves the name of wake-ups to the application', async () => {
      await using nodes = await quietStores([await pooledUrl()])
      const [node] = nodes.cluster.nodes
      expect(node.registered()).not.toContain('tsunagi_store_wakeups')
      const pid = node.spawn((self) => self.receive(), { name: 'tsunagi_store_wakeups' })
      expect(node.whereis('tsunagi_store_wakeups')).toEqual(pid)
    })
  })

  describeTools('behind a pooler, if the writer has a direct connection and a statement_timeout', ['pgbouncer'], () => {
    describeWakeups(async () => [`${server().url}?statement_timeout=2min`, await pooledUrl()])
  })
})

describeServer(REDIS, 'a connected node that may not subscribe', (server) => {
  describeWakeups(async () => {
    await (server() as RedisServer).command('acl', 'setuser', 'deaf', 'on', '>pw', '~*', 'resetchannels', '+@all')
    return [server().url, server().url.replace('://', '://deaf:pw@')]
  })
})
