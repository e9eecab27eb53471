/** @module-tag long */
// Each fixture has the settings of a bucket that a release wrote, followed by its messages.
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect, headers, nkeyAuthenticator, nkeys } from '@nats-io/transport-node'
import { expect, it } from 'vitest'
import { readBucket } from '../../src/cli/backup/nats-bucket.ts'
import { atom } from '../../src/index.ts'
import { runCommand, runHere } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { makeCertificates } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'

const VERSIONS = ['0.1.0', '0.2.0', '0.3.0', '0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '1.0.0', '1.1.0']
const BUCKET = 'legacy-cache'
const HOUR_MS = 3_600_000
const READ = { store: BUCKET, timeout: 30_000 }

const VALUES = {
  text: 'grüße 繋ぎ',
  term: [atom('ok'), 2n ** 70n, Uint8Array.of(0, 255, 1), { list: [1, 1.5, null, true] }],
  'ключ/繋ぎ a.b=*>': 1,
  ['long key '.repeat(100)]: 2,
  later: 4,
  stale: 5,
  computed: 7,
}

const readLines = (file) =>
  readFileSync(file, 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))

/** Starts a server that has a release's bucket. */
async function restoreBucket(version, { settings = '', client = {}, stream = {} } = {}) {
  const [config, ...messages] = readLines(new URL(`fixtures/${version}/nats-bucket.jsonl`, import.meta.url))
  const server = await NatsServer.start(`jetstream { store_dir: "js" }\n${settings}`)
  const connection = await connect({ servers: server.address, ...client })
  const manager = await jetstreamManager(connection)
  await manager.streams.add({ ...config, ...stream })

  const publish = (key, data, operation?) => {
    const marker = headers()
    if (operation) marker.set('KV-Operation', operation)
    return jetstream(connection).publish(`$KV.${BUCKET}.${key}`, data, { headers: marker })
  }
  const records = new Map()
  for (const { subject, headers, data } of messages) {
    const key = subject.split('.').at(-1)
    records.set(key, Buffer.from(data, 'base64'))
    await publish(key, records.get(key), headers['KV-Operation'])
  }

  const folder = new Folder()
  const file = join(folder.path, 'shop.jsonl')
  return {
    address: server.address,
    url: `nats://${server.address}`,
    file,
    folder,
    manager,
    publish,
    records,
    export: (url, ...args) => runHere(['store', 'export', url, file, '--store', BUCKET, ...args]),
    async [Symbol.asyncDispose]() {
      await connection.close()
      await server[Symbol.asyncDispose]()
      folder[Symbol.dispose]()
    },
  }
}

describeTools('an export from NATS', ['nats-server', 'openssl'], () => {
  it.each(VERSIONS)('has the values, namespaces and expiries that %s wrote', async (version) => {
    await using nats = await restoreBucket(version)
    const stores = `file:${nats.folder.path}/stores`
    expect(await nats.export(nats.url, '--store', 'shop', '--bucket', BUCKET)).toMatchObject({
      code: 0,
      text: `exported 9 keys of shop from ${nats.url} to ${nats.file}\n`,
    })
    expect(await runHere(['store', 'import', stores, nats.file])).toMatchObject({ code: 0 })

    await using cluster = await Cluster.create()
    const store = (await cluster.start('keeper', { stores })).store({ name: 'shop' })
    await store.ready()
    expect(Object.fromEntries([...store.entries()].map(([key, { value }]) => [key, value]))).toStrictEqual(VALUES)
    expect(await store.namespace('users').get('ada')).toEqual({ born: 1815 })
    expect(await store.namespace('users').namespace('admins').get('grace')).toBe(3)

    const entries = new Map(readLines(nats.file).map((line) => [line.key, line]))
    expect(entries.get('text').expiresAt).toBeUndefined()
    expect(entries.get('later').staleAt).toBeGreaterThan(2.7e12)
    expect(entries.get('stale').expiresAt - entries.get('stale').staleAt).toBe(946_080_000_000)
    expect(store.entry('later')?.expiresAt).toBeGreaterThan(2.7e12)
  })

  it("has each key's last value, and counts other applications' entries", async () => {
    await using nats = await restoreBucket('1.1.0', { stream: { max_msgs_per_subject: 5 } })
    const keys = Array.from({ length: 500 }, (_, i) => `k${i}`)
    for (const like of ['text', 'computed'])
      await Promise.all(keys.map((key) => nats.publish(key, nats.records.get(like))))
    await nats.publish('k0', Buffer.alloc(0), 'PURGE')
    await nats.publish('settings', Buffer.from('{"theme":"dark"}'))

    expect((await nats.export(nats.url)).text).toMatch(
      /exported 508 keys.*\nskipped 1 key that another application wrote/,
    )
    const values = new Map(readLines(nats.file).map(({ key, value }) => [key, value]))
    expect(keys.filter((key) => values.get(key) !== values.get('computed'))).toEqual(['k0'])
  })

  it("expires values when the bucket's max_age would have removed them", async () => {
    const start = Date.now()
    await using nats = await restoreBucket('1.1.0', { stream: { max_age: HOUR_MS * 1e6 } })
    const { entries } = await readBucket(nats.url, READ, () => {})

    expect(entries).toHaveLength(9)
    for (const { expiresAt } of entries) {
      expect(expiresAt).toBeGreaterThanOrEqual(start + HOUR_MS)
      expect(expiresAt).toBeLessThanOrEqual(Date.now() + HOUR_MS)
    }
    expect(entries.find(({ key }) => key === 'stale')?.staleAt).toBeLessThan(start)
  })

  it('is empty for an empty bucket', async () => {
    await using nats = await restoreBucket('1.1.0')
    await nats.manager.streams.purge(`KV_${BUCKET}`)
    expect((await nats.export(nats.url)).text).toContain('exported 0 keys')
  })

  it('fails if a node is still writing', async () => {
    await using nats = await restoreBucket('1.1.0')
    let isWriting = true
    const writer = (async () => {
      while (isWriting) await nats.publish('text', nats.records.get('text'))
    })()
    await Promise.all(Array.from({ length: 1000 }, (_, i) => nats.publish(`k${i}`, nats.records.get('text'))))

    const { error } = await nats.export(nats.url)
    isWriting = false
    await writer
    expect(error).toContain('stop the nodes that write to it')
    expect(existsSync(nats.file)).toBe(false)
  })

  it('fails for a missing bucket, and does not create it', async () => {
    await using nats = await restoreBucket('1.1.0')
    expect((await nats.export(nats.url, '--bucket', 'typo')).error).toContain('typo: it does not exist')
    expect(await nats.manager.streams.names().next()).toEqual([`KV_${BUCKET}`])
  })

  it('logs in with a token in the URL, which can list several servers', async () => {
    await using nats = await restoreBucket('1.1.0', {
      settings: 'authorization { token: "hunter,2" }',
      client: { token: 'hunter,2' },
    })

    const { text } = await nats.export(`nats://hunter,2@127.0.0.1:1,${nats.address}?replicas=3`)
    expect(text).toContain('exported 9 keys')
    expect(text).not.toContain('hunter')

    const { error } = await nats.export(`nats://hunter3@${nats.address}`)
    expect(error).toContain('rejected')
    expect(error).not.toContain('hunter')
  })

  it('logs in with a password in the URL, and needs only the right to read', async () => {
    const publish = ['INFO', `STREAM.INFO.KV_${BUCKET}`, `STREAM.MSG.GET.KV_${BUCKET}`].map((it) => `$JS.API.${it}`)
    const users = [
      { user: 'admin', password: 'admin' },
      { user: 'ada', password: 'p@ss', permissions: { publish, subscribe: '_INBOX.>' } },
      { user: 'eve', password: 'eve', permissions: { publish: publish.slice(0, 2), subscribe: '_INBOX.>' } },
    ]
    const settings = `authorization { users: ${JSON.stringify(users)} }`
    await using nats = await restoreBucket('1.1.0', { settings, client: { user: 'admin', pass: 'admin' } })

    expect((await nats.export(`nats://eve:eve@${nats.address}`)).error).toMatch(/cannot read the bucket.*Permissions/)
    expect((await nats.export(`nats://ada:p%40ss@${nats.address}`)).text).toContain('exported 9 keys')
  })

  it("takes the client's TLS options and authenticator from a module", { tags: ['build'] }, async () => {
    const user = nkeys.createUser()
    using files = new Folder({
      ...makeCertificates(),
      seed: Buffer.from(user.getSeed()).toString(),
      'nats.mjs': `
        import { readFileSync } from 'node:fs'
        import { createRequire } from 'node:module'
        const { nkeyAuthenticator } = createRequire(${JSON.stringify(import.meta.url)})('@nats-io/transport-node')
        const read = (name) => readFileSync(new URL(name, import.meta.url))
        export default {
          authenticator: nkeyAuthenticator(read('seed')),
          tls: { ca: String(read('ca')), cert: String(read('cert')), key: String(read('key')) },
        }`,
    })
    const [caFile, certFile, keyFile, options] = ['ca', 'cert', 'key', 'nats.mjs'].map((it) => join(files.path, it))
    await using nats = await restoreBucket('1.1.0', {
      settings: `tls { ca_file: "${caFile}", cert_file: "${certFile}", key_file: "${keyFile}", verify: true }
        authorization { users: [{ nkey: ${user.getPublicKey()} }] }`,
      client: { tls: { caFile, certFile, keyFile }, authenticator: nkeyAuthenticator(user.getSeed()) },
    })

    expect((await nats.export(nats.url)).error).toContain('certificate')
    const { text } = await runCommand([
      'store',
      'export',
      nats.url,
      nats.file,
      '--store',
      BUCKET,
      '--nats-options',
      options,
    ])
    expect(text).toContain('exported 9 keys')
  })
})

it.each(['hunter2/x', 'hunter2#x', 'hunter2?x', 'user:hunter2?x=y', 'user:x@hunter2/y'])(
  'an export does not take a part of the login %s for the host',
  async (login) => {
    const { error } = await runHere(['store', 'export', `nats://${login}@127.0.0.1:1`, 'unused.jsonl'])
    expect(error).toContain('percent-encoded')
    expect(error).not.toContain('hunter2')
  },
)

it.each(['--bucket', '--nats-options'])('%s is rejected for another source', async (option) => {
  const { error } = await runHere(['store', 'export', 'file:unused', 'unused.jsonl', option, 'x'])
  expect(error).toContain('only to a NATS URL')
})

it('any other use of a NATS URL as a store says how to move the data', async () => {
  const [url, advice] = ['nats://ada:hunter2@127.0.0.1:1', 'tsunagi store export nats://']
  await using cluster = await Cluster.create()
  await expect(cluster.start('a', { stores: url })).rejects.toThrow(advice)

  const backup = join(import.meta.dirname, 'fixtures/1.1.0/application/backups/shop.jsonl')
  const { error } = await runHere(['store', 'import', url, backup])
  expect(error).toContain(advice)
  expect(error).not.toContain('hunter2')
})
