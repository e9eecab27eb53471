/** @module-tag slow */
import { readdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { inspect } from 'node:util'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import { loadConfig } from '../../src/config/index.ts'
import { redis } from '../../src/engines/database/redis/index.ts'
import { readStoreUrl } from '../../src/start/tsunagi-store-url.ts'
import { storeFolderName } from '../../src/store/engine/folder-name.ts'
import { mesh } from '../../src/store/index.ts'
import { openQueue } from '../adapters/bullmq/queue-nodes.ts'
import { clusterOf } from '../calls/support.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { freePort } from '../support/otp.ts'

afterEach(() => void vi.unstubAllEnvs())

/** No test opens a store on this address. */
const SERVER_URL = `redis://127.0.0.1:${await freePort()}`

describe('the stores option', () => {
  it("keeps every store in its own subdirectory, including the adapters' stores", async () => {
    using folder = new Folder({})
    await using cluster = await Cluster.create()

    for (const expected of [1, 2]) {
      const node = await cluster.start('a', { stores: { directory: folder.path } })
      const queue = openQueue('emails', node)
      await queue.add('welcome', {})
      const { totalHits } = await new TsunagiRateLimitStore(node).increment('ada')
      const orders = await node.store({ name: '../Orders' }).increment('count')
      expect([await queue.count(), totalHits, orders]).toEqual([expected, expected, expected])
      await queue.close()
      await node.close()
    }

    expect(readdirSync(folder.path).sort()).toEqual(['%2e%2e%2f%4frders', 'bullmq', 'rate-limit'])
    expect(cluster.lines('warn', 'only in memory')).toEqual([])
  })

  it('takes precedence over TSUNAGI_STORE', async () => {
    await using cluster = await Cluster.create()
    vi.stubEnv('TSUNAGI_STORE', SERVER_URL)
    const resolved = async (name: string, options: object) => (await cluster.start(name, options)).withStoreDefaults()

    expect((await resolved('a', {})).engine?.name).toBe('redis')
    expect(await resolved('b', { stores: { engine: mesh() } })).toEqual({ engine: mesh() })
    expect(await resolved('c', { stores: 'file:data' })).toEqual({ directory: resolve('data', 'tsunagi_store') })
    expect(await resolved('d', { stores: { members: ['d@h'] } })).toEqual({ members: ['d@h'] })

    vi.stubEnv('TSUNAGI_STORE', 'file:data')
    expect(await resolved('e', { stores: { engine: mesh() } })).toEqual({ engine: mesh() })
    expect(await resolved('f', { stores: { members: ['f@h'] } })).toHaveProperty('directory')
  })

  it('takes a URL object in `stores`, and refuses one in `store` without showing its password', async () => {
    await using cluster = await Cluster.create()
    const url = new URL('postgres://shop:secret@127.0.0.1:1/shop')
    expect((await cluster.start('a', { stores: url })).withStoreDefaults().engine?.name).toBe('postgres')
    await expect(cluster.start('b', { store: url as never })).rejects.toThrow(/got a URL \(did you mean stores\?\)$/)
  })

  it("yields to a store's own options, and never adds an option that conflicts with them", async () => {
    await using cluster = await Cluster.create()
    const onServer = await cluster.start('a', { stores: SERVER_URL })
    for (const own of [
      { engine: mesh() },
      { directory: 'd' },
      { members: ['a@h'] },
      { loader: 'a@h' },
      { maxBytes: 9 },
    ]) {
      expect(onServer.withStoreDefaults(own)).toEqual(own)
    }

    const [members, engine] = [['m@h'], redis(SERVER_URL)]
    const onDisk = await cluster.start('b', { stores: { directory: 'data', members } })
    expect(onDisk.withStoreDefaults({ directory: 'own' })).toEqual({ directory: 'own', members })
    expect(onDisk.withStoreDefaults({ keep: 'used' })).toEqual({ keep: 'used', members })
    expect(onDisk.withStoreDefaults({ engine })).toEqual({ engine })
  })

  it('can be a URL in a configuration file', async () => {
    using folder = new Folder({
      'tsunagi.config.json': '{ "stores": "file:data" }',
      'bad.json': '{ "stores": "data" }',
    })
    expect((await loadConfig({ cwd: folder.path, env: {} })).options).toEqual({ stores: 'file:data' })
    await expect(loadConfig({ file: join(folder.path, 'bad.json') })).rejects.toThrow('stores: expected a URL')
  })

  it('rejects unknown options, and options that its engine does not support', async () => {
    await using cluster = await Cluster.create()
    await expect(cluster.start('a', { stores: { dir: 'd' } as never })).rejects.toThrow('stores.dir: there is no such')
    await expect(cluster.start('a', { stores: { engine: redis(SERVER_URL), directory: 'd' } })).rejects.toThrow(
      'the redis engine does not support stores.directory',
    )
  })
})

describe('a store URL', () => {
  it('names a directory', async () => {
    expect(await readStoreUrl('file:./my data', 'url')).toEqual({ directory: resolve('my data') })
    expect(await readStoreUrl(pathToFileURL('my data').href, 'url')).toEqual({ directory: resolve('my data') })
  })

  it.each(['mysql://ada:hunter2@127.0.0.1/db', 'ada:hunter2@127.0.0.1', 'nats://ada:hunter2@127.0.0.1:x', 'file:'])(
    'is rejected at startup without showing its password: %s',
    async (url) => {
      await using cluster = await Cluster.create()
      vi.stubEnv('TSUNAGI_STORE', url)
      const error = await cluster.start('a').catch((error: unknown) => error)
      expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'TSUNAGI_STORE' })
      expect(inspect(error)).not.toContain('hunter2')
    },
  )
})

it('gives each store a folder name that is valid and distinct on every file system', () => {
  const long = '店'.repeat(199)
  const folders = ['a', 'A', '%41', '.', '..', 'a/b', 'a\\b', 'nul', '😀', `${long}1`, `${long}2`].map(storeFolderName)
  expect(new Set(folders.map((name) => name.toLowerCase())).size).toBe(folders.length)
  for (const name of folders) expect(name).toMatch(/^(?!nul$)[a-z0-9%~_-]{1,200}$/)
})

it('limits the name of a store to 200 characters', async () => {
  const [node] = (await clusterOf(1)).nodes
  expect(node.store({ name: 'x'.repeat(200) }).name).toHaveLength(200)
  expect(() => node.store({ name: 'x'.repeat(201) })).toThrow('at most 200 characters')
})
