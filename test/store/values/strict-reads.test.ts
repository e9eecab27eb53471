/** @module-tag long */
import { setImmediate } from 'node:timers/promises'
import { Keyv } from 'keyv'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiSessionStore } from '../../../src/adapters/express-session.ts'
import { KeyvTsunagi } from '../../../src/adapters/keyv.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'
import { FaultyProxy } from '../../engines/database/faulty-proxy.ts'
import { describeServer, POSTGRES, REDIS, readyStores } from '../../engines/database/servers.ts'
import { Cluster } from '../../support/cluster.ts'
import { SlowPort } from '../../support/slow-network.ts'

const STRICT = { consistent: 'strict' } as const
/** For reads that cannot succeed. */
const BRIEF = { ...STRICT, timeout: 200 }
const TIMED_OUT = { code: 'ERR_TIMEOUT' }

/** Two members, whose connection can stall while the loader's lease stays valid, and a reader that does not vote. */
async function membersAndReader() {
  const cluster = await Cluster.create()
  const loaderNode = await cluster.start('loader', { mesh: false })
  const network = await SlowPort.to(loaderNode.listening?.port as number, () => 0)
  const connectTo = `${loaderNode.name}:${network.port}`
  const voterNode = await cluster.start('voter', { mesh: false, connectTo })
  const readerNode = await cluster.start('reader', { mesh: false, connectTo: [loaderNode.name, voterNode.name] })

  const members = [loaderNode.name, voterNode.name]
  const options = { members, loader: loaderNode.name, heartbeat: 500, lease: 60_000 }
  const stores = {
    loader: loaderNode.store(options),
    voter: voterNode.store(options),
    reader: readerNode.store(options),
  }
  await Promise.all(Object.values(stores).map((store) => store.ready({ nodes: 2 })))
  await stores.loader.put('user', 'Ada')

  return {
    ...stores,
    network,
    async [Symbol.asyncDispose]() {
      await network[Symbol.asyncDispose]()
      await cluster[Symbol.asyncDispose]()
    },
  }
}

/** Advances a fake clock until the promise settles. */
async function elapseUntil<T>(clock: FakeClock, promise: Promise<T>): Promise<T> {
  const settled = vi.fn()
  promise.then(settled, settled)
  while (settled.mock.calls.length === 0) {
    for (let turn = 0; turn < 20; turn++) await setImmediate()
    clock.advance(100)
  }
  return promise
}

describe('a consistent read with members', () => {
  it("waits for a majority, even while the loader's lease is valid", async () => {
    await using stores = await membersAndReader()
    const all = [stores.loader, stores.voter, stores.reader]
    const { sequence } = stores.loader.status
    stores.network.pause()
    const patient = Promise.all(all.map((store) => store.get('user', STRICT)))

    for (const store of all) await expect(store.get('user', BRIEF)).rejects.toMatchObject(TIMED_OUT)
    stores.network.resume()
    expect(await patient).toEqual(['Ada', 'Ada', 'Ada'])
    expect(stores.loader.status.sequence).toBe(sequence)
  })

  it('rejects in every method, when its signal aborts and when the store closes', async () => {
    await using stores = await membersAndReader()
    const { loader } = stores
    stores.network.pause()
    const closed = expect(loader.get('user', STRICT)).rejects.toMatchObject({ code: 'ERR_CLOSED' })

    const reads = [
      loader.getEntry('user', BRIEF),
      loader.getMany(['user'], BRIEF),
      loader.get('user', () => 1, BRIEF),
      loader.catchUp(BRIEF),
    ]
    await Promise.all(reads.map((read) => expect(read).rejects.toMatchObject(TIMED_OUT)))
    for (const consistent of [true, 'strict'] as const) {
      const read = loader.get('user', { consistent, signal: AbortSignal.timeout(1) })
      await expect(read).rejects.toMatchObject({ name: 'TimeoutError' })
    }
    await loader.close()
    await closed
  })

  it('needs neither a heartbeat nor a clock that advances', async () => {
    const clock = new FakeClock()
    const cluster = await startCluster(5, { clock })
    const members = cluster.nodes.map(({ name }) => name)
    const stores = cluster.nodes.map((node) => node.store({ members }))
    await elapseUntil(clock, Promise.all(stores.map((store) => store.ready({ nodes: 4 }))))

    for (const store of stores) expect(await store.catchUp(STRICT)).toBe(true)
    await elapseUntil(clock, cluster.close())
  })
})

describe('strict sessions and caches', () => {
  it('fail instead of using the local copy when the loader is gone', async () => {
    const clock = new FakeClock()
    const cluster = await startCluster(2, { clock })
    const [a, b] = cluster.nodes
    const names = ['sessions', 'cache']
    const stores = names.map((name) => a.store({ name, loader: a.name }))
    const sessions = new TsunagiSessionStore(b, { name: 'sessions', loader: a.name, ...STRICT })
    const cache = new Keyv({ store: new KeyvTsunagi(b, { name: 'cache', loader: a.name, ...STRICT }) })
    const errors: unknown[] = []
    cache.on('error', (error) => errors.push(error))

    await elapseUntil(clock, Promise.all([...stores, ...b.stores()].map((store) => store.ready({ nodes: 1 }))))
    await elapseUntil(clock, cache.set('user', 'Ada'))
    expect([await cache.get('user'), await sessions.get('id')]).toEqual(['Ada', null])

    cluster.partition([a])
    await expect(elapseUntil(clock, sessions.get('id'))).rejects.toMatchObject(TIMED_OUT)
    expect(await elapseUntil(clock, cache.get('user'))).toBeUndefined()
    expect(errors).toMatchObject([TIMED_OUT])
    await elapseUntil(clock, cluster.close())
  })
})

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a consistent read', (server) => {
    it.each(['all', 'none'] as const)("with keep: '%s' never returns what the server has replaced", async (keep) => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(proxy.url)], { keep })
      const [writer, reader] = nodes.stores
      const patient = { ...STRICT, timeout: 60_000 }
      await writer.put('user', 'Ada', { timeout: 60_000 })
      expect(await reader.get('user', patient)).toBe('Ada')

      proxy.isolate()
      await writer.put('user', 'Grace', { timeout: 60_000 })
      const read = reader.get('user', patient)
      await expect(reader.getEntry('user', BRIEF)).rejects.toMatchObject(TIMED_OUT)
      proxy.heal()
      expect(await read).toBe('Grace')

      proxy.isolate()
      await Promise.all([
        expect(reader.get('user', patient)).rejects.toMatchObject({ code: 'ERR_CLOSED' }),
        reader.close(),
      ])
    })
  })
}

it("rejects 'strict' in place of the options, even if the key has a value", async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  await store.put('user', 'Ada')
  await expect(store.get('user', 'strict' as never)).rejects.toThrow('Pass a function or options')
})
