/** @module-tag long */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import type { StartOptions } from '../../../src/start/start-options.ts'
import type { Store, StoreOptions } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { SlowPort } from '../../support/slow-network.ts'

const CONSISTENT = { consistent: true }
const LATENCY_MS = 20
const MEMBERS = ['loader', 'near', 'far'].map((name) => `${name}@127.0.0.1`)
const MODES: [string, StoreOptions][] = [
  ['with automatic voters', {}],
  ['with members', { members: MEMBERS }],
]

interface Setup {
  readonly options?: StoreOptions
  readonly farNode?: StartOptions
}

/** Three stores. `far` has a slow connection to the loader, so writes are acknowledged before they reach it. */
async function threeStores({ options, farNode }: Setup) {
  const cluster = await Cluster.create()
  const loaderNode = await cluster.start('loader')
  const network = await SlowPort.to(loaderNode.listening?.port as number, () => LATENCY_MS)
  const near = await cluster.start('near', { connectTo: loaderNode.name })
  const far = await cluster.start('far', { connectTo: `${loaderNode.name}:${network.port}`, ...farNode })

  const shared = { heartbeat: 50, lease: 30_000, loader: loaderNode.name, ...options }
  const stores = {
    loader: loaderNode.store(shared),
    near: near.store(shared),
    far: far.store(shared),
  }
  await Promise.all(Object.values(stores).map((store) => store.ready({ nodes: 2 })))

  return {
    ...stores,
    async [Symbol.asyncDispose]() {
      await cluster[Symbol.asyncDispose]()
      await network[Symbol.asyncDispose]()
    },
  }
}

async function expectEarlierWrites(writers: readonly Store[], reader: Store): Promise<void> {
  for (const [round, writer] of [...writers, ...writers].entries()) {
    await writer.put('user', round)
    expect(await reader.get('user', CONSISTENT)).toBe(round)
    await writer.delete('user')
    expect(await reader.get('user', CONSISTENT)).toBeUndefined()
  }
}

async function expectOwnPendingWrites(store: Store): Promise<void> {
  const writes = Array.from({ length: 20 }, (_, i) => store.put('own', i))
  expect(await store.get('own', CONSISTENT)).toBe(19)
  await Promise.all(writes)
}

describe.each(MODES)('a consistent read %s', (_mode, options) => {
  it('returns the writes that other nodes have acknowledged', async () => {
    await using stores = await threeStores({ options })
    await expectEarlierWrites([stores.loader, stores.near], stores.far)
    await expectEarlierWrites([stores.far, stores.near], stores.loader)
  })

  it("returns the node's own writes that were not awaited, even beyond its request window", async () => {
    await using stores = await threeStores({ options, farNode: { limits: { storeRequests: 8 } } })
    for (const store of [stores.loader, stores.near, stores.far]) await expectOwnPendingWrites(store)
  })

  it("waits for writes that did not fit into the loader's send window", async () => {
    await using stores = await threeStores({ options })
    const megabyte = 'x'.repeat(1024 * 1024)
    await Promise.all(Array.from({ length: 24 }, (_, i) => stores.loader.put(`large ${i}`, megabyte)))
    await stores.loader.put('last', true)

    expect(await stores.far.get('last', CONSISTENT)).toBe(true)
  })

  it('appends nothing to the log', async () => {
    await using stores = await threeStores({ options })
    const { sequence } = stores.loader.status

    expect(await stores.far.catchUp()).toBe(true)
    expect(stores.loader.status.sequence).toBe(sequence)
  })

  it('rejects while there is no loader, although a plain read still finds the local copy', async () => {
    await using stores = await threeStores({ options })
    await stores.far.put('user', 'Ada')
    await stores.loader.close()
    await expect.poll(() => stores.far.status.loader).toBeUndefined()

    const timedOut = { code: 'ERR_TIMEOUT' }
    await expect(stores.far.get('user', { ...CONSISTENT, timeout: 1500 })).rejects.toMatchObject(timedOut)
    await expect(stores.far.catchUp({ timeout: 100 })).rejects.toMatchObject(timedOut)
    expect(await stores.far.getMany(['user', 'unknown'])).toEqual(['Ada', undefined])
  })

  it('asks the next loader after a failover', async () => {
    await using stores = await threeStores({ options: { ...options, loader: MEMBERS.slice(0, 2), lease: 1000 } })
    await expect.poll(() => stores.far.status.loader, { timeout: 20_000 }).toBeDefined()
    await stores.near.put('user', 'Ada')
    const closing = stores.loader.close()

    expect(await stores.far.get('user', CONSISTENT)).toBe('Ada')
    await closing
  })
})

describe('the `consistent` option', () => {
  it('is off by default, and works with `getMany`, `compute` and namespaces', async () => {
    await using stores = await threeStores({})
    const [writer, reader] = [stores.loader.namespace('users'), stores.far.namespace('users')]

    await writer.put('1', 'Ada', { durability: 'local' })
    expect([await reader.get('1'), await reader.get('1', { consistent: false })]).toEqual([undefined, undefined])
    expect(await reader.getMany(['1', '2'], CONSISTENT)).toEqual(['Ada', undefined])
    await writer.put('1', 'Grace', { durability: 'local' })
    expect(await reader.get('1', () => 'computed', { ttl: 1000, ...CONSISTENT })).toBe('Grace')
  })

  it('rejects invalid options, and rejects a read if the store closes during it', async () => {
    await using stores = await threeStores({})
    await expect(stores.far.get('user', { ttl: 1 } as never)).rejects.toThrow(/ttl/)

    const read = expect(stores.far.get('user', CONSISTENT)).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    await setImmediate()
    await stores.far.close()
    await read
  })
})
