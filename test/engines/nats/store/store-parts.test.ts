/** @module-tag long */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { jetstreamManager } from '@nats-io/jetstream'
import { Kvm } from '@nats-io/kv'
import { connect } from '@nats-io/transport-node'
import { afterEach, describe, expect, it, vi } from 'vitest'
import type { Bucket } from '../../../../src/engines/nats/store/bucket.ts'
import { BucketSweeper } from '../../../../src/engines/nats/store/bucket-sweeper.ts'
import { MarkerPurger, watchBucket } from '../../../../src/engines/nats/store/bucket-watch.ts'
import { nats } from '../../../../src/engines/nats/store/index.ts'
import type { OpenBucket } from '../../../../src/engines/nats/store/open-bucket.ts'
import type { EngineContext } from '../../../../src/store/engine/engine.ts'
import { encodeValue, FrozenValues, StoredEntry } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { engineContext } from './engine-context.ts'

const MINUTE_MS = 60_000
const wait = { timeout: 30_000 }

/** A server that announces its version, and then replies only to pings. */
async function fakeServer(version: string) {
  const server = createServer((socket) => {
    const info = { server_id: 'fake', version, proto: 1, headers: true, jetstream: true, max_payload: 1_048_576 }
    socket.write(`INFO ${JSON.stringify(info)}\r\n`)
    socket.on('error', () => {})
    socket.on('data', (data) => {
      for (const _ of data.toString().matchAll(/PING\r\n/g)) socket.write('PONG\r\n')
    })
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    async [Symbol.asyncDispose]() {
      server.close()
      await once(server, 'close')
    },
  }
}

/** A bucket whose server is simulated by the test. */
function played(keys: number, isLagging = false) {
  const clock = new FakeClock()
  const requests: { batch: number }[] = []
  const heard: string[] = []
  const consumer = { num_pending: isLagging ? 0 : keys, delivered: { consumer_seq: 0 } }
  let inbox = ''
  let receive = (_error: Error | null, _message: object): void => {}
  const bucket = {
    ...{ stream: 'KV_b', prefix: '$KV.b.', last: keys, created: '', maxAge: 0 },
    connection: {
      subscribe(subject: string, { callback }: { callback: typeof receive }) {
        inbox = subject
        receive = callback
        return { unsubscribe: () => {} }
      },
      publish: (_subject: string, request: string) => requests.push(JSON.parse(request)),
      isClosed: () => true,
    },
    jsm: {
      consumers: { add: async () => consumer, info: async () => consumer },
      streams: { info: async () => ({ state: { last_seq: keys } }), getMessage: async () => (isLagging ? {} : null) },
    },
  } as unknown as OpenBucket
  const over = new AbortController()
  const listener = {
    revision: ({ key }: { key: string }) => heard.push(key),
    complete: () => heard.push('complete'),
    state: async () => {},
  }
  const watch = watchBucket(bucket, 'pull', listener, clock, over.signal)
  const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))
  return {
    ...{ clock, consumer, heard, requests, watch },
    /** The server sends the next key. */
    send(pending: number): void {
      const at = ++consumer.delivered.consumer_seq
      consumer.num_pending = pending
      const data = new Uint8Array()
      receive(null, { subject: `$KV.b.k${at}`, reply: `$JS.ACK.KV_b.c.1.${at}.${at}.0.${pending}`, data })
    },
    heartbeat(): void {
      receive(null, { subject: inbox, headers: { code: 100, description: 'idle heartbeat', get: () => '' } })
    },
    async pass(seconds: number): Promise<void> {
      for (let i = 0; i < seconds; i++) {
        clock.advance(1000)
        await turn()
      }
    },
    started: turn,
    async [Symbol.asyncDispose](): Promise<void> {
      over.abort()
      await watch.catch(() => {})
      await turn()
      expect(clock.pending).toBe(0)
    },
  }
}

describe('the watch of a bucket', () => {
  it('completes when all keys have arrived, however slow the server is', async () => {
    await using bucket = played(3)
    await bucket.started()
    bucket.send(2)
    bucket.heartbeat()
    await bucket.pass(20)
    bucket.send(1)
    await bucket.pass(20)
    expect(bucket.heard).toEqual(['k1', 'k2'])
    bucket.send(0)
    expect(bucket.heard).toEqual(['k1', 'k2', 'k3', 'complete'])
  })

  it('does not complete while its replica lacks keys that the leader has', async () => {
    await using bucket = played(2, true)
    await bucket.started()
    await bucket.pass(3)
    bucket.send(0)
    await bucket.pass(3)
    bucket.send(0)
    expect(bucket.heard).toEqual(['k1', 'k2', 'complete'])
  })

  it('completes when the outstanding keys have been deleted', async () => {
    await using bucket = played(3)
    await bucket.started()
    bucket.send(2)
    bucket.consumer.num_pending = 0
    await bucket.pass(3)
    expect(bucket.heard).toEqual(['k1', 'complete'])
  })

  it('completes during constant writes, although the server overcounts the outstanding messages', async () => {
    await using bucket = played(1)
    await bucket.started()
    for (let second = 0; second < 2; second++) {
      bucket.send(1)
      bucket.consumer.num_pending = 0
      await bucket.pass(1)
    }
    expect(bucket.heard).toEqual(['k1', 'complete', 'k2'])
  })

  it('adapts the batch size to the connection, and fails when the server is silent', async () => {
    await using bucket = played(100)
    await bucket.started()
    const answer = (ms: number): void => {
      const { batch } = bucket.requests.at(-1) as { batch: number }
      for (let i = 1; i < batch; i++) bucket.send(50)
      bucket.clock.advance(ms)
      bucket.send(50)
    }
    for (const ms of [10, 10, 700, 5000, 5000, 10]) answer(ms)
    expect(bucket.requests.map(({ batch }) => batch)).toEqual([4, 8, 16, 16, 8, 4, 8])
    const ended = expect(bucket.watch).rejects.toMatchObject({
      message: expect.stringContaining('no message was received for 30 s'),
    })
    await bucket.pass(40)
    await ended
  })
})

describe('markers of deleted keys', () => {
  it('are purged after half an hour, unless the key is deleted again before then', async () => {
    const clock = new FakeClock()
    const purged: string[] = []
    const markers = new MarkerPurger(clock, async (key, revision) => void purged.push(`${key} ${revision}`))
    const pass = async (minutes: number): Promise<void> => {
      for (let i = 0; i < minutes; i++) {
        clock.advance(MINUTE_MS)
        await new Promise((resolve) => setImmediate(resolve))
      }
    }
    markers.add('a', 1, clock.now())
    markers.add('b', 2, clock.now())
    await pass(20)
    markers.add('a', 3, clock.now())
    await pass(15)
    expect(purged).toEqual(['b 2'])
    await pass(20)
    expect(purged).toEqual(['b 2', 'a 3'])
    expect(clock.pending).toBe(0)
    // A marker found at startup may belong to a running node, unless it is too old for that.
    markers.addOld('young', 4, 59 * MINUTE_MS)
    markers.addOld('old', 5, 61 * MINUTE_MS)
    await pass(35)
    expect(purged.slice(2)).toEqual(['old 5'])
    markers.add('c', 6, clock.now())
    markers.close()
    expect(clock.pending).toBe(0)
  })

  it('are all purged in one run, however many are due', async () => {
    const clock = new FakeClock()
    let purged = 0
    const markers = new MarkerPurger(clock, async () => void purged++)
    for (let i = 0; i < 3000; i++) markers.add(`k${i}`, i, -30 * MINUTE_MS)
    clock.advance(MINUTE_MS)
    await new Promise((resolve) => setImmediate(resolve))
    expect(purged).toBe(3000)
  })

  it('are skipped if they cannot be purged, and the others are still purged', async () => {
    const clock = new FakeClock()
    const tried: string[] = []
    const markers = new MarkerPurger(clock, (key) => {
      tried.push(key)
      return key === 'a' ? Promise.reject(new Error('not now')) : Promise.resolve()
    })
    for (const [i, key] of ['a', 'b'].entries()) markers.add(key, i, 0)
    for (let i = 0; i < 35; i++) {
      clock.advance(MINUTE_MS)
      await new Promise((resolve) => setImmediate(resolve))
    }
    expect(tried).toEqual(['a', 'b'])
  })
})

describe('an expired value in a bucket', () => {
  function scene() {
    const clock = new FakeClock(1_000_000)
    const wall = { offset: 0 }
    const entries = new Map<string, StoredEntry>()
    /** When each lease was last renewed. */
    const leased = new Map<string, number>()
    const removed: string[] = []
    const state: { error: Error | undefined } = { error: undefined }
    const bucket = {
      closed: false,
      slot(key: string) {
        const at = leased.get(key)
        return { revision: 1, at, record: { lease: at === undefined ? undefined : { id: 'x', node: 'a' } } }
      },
      async remove(key: string) {
        if (state.error !== undefined) throw state.error
        removed.push(key)
        entries.delete(key)
      },
    }
    const context = { clock, wallClock: () => clock.now() + wall.offset } as unknown as EngineContext
    const sweep = new BucketSweeper(context, bucket as unknown as Bucket, entries)
    const add = (key: string, expiresAt: number): void => {
      const bytes = encodeValue(1, {})
      const entry = new StoredEntry(new FrozenValues({}), key, new Version(0, '', 1), bytes, expiresAt, expiresAt)
      entries.set(key, entry)
      sweep.add(entry)
    }
    const pass = async (ms: number): Promise<void> => {
      for (let i = 0; i < ms; i += 500) {
        clock.advance(500)
        await new Promise((resolve) => setImmediate(resolve))
      }
    }
    return { clock, wall, leased, removed, state, sweep, add, pass }
  }

  it('is removed promptly, or after its recomputation yields no value', async () => {
    const { clock, leased, removed, add, pass } = scene()
    add('late', clock.now() + 10_000)
    add('k', clock.now() + 2000)
    add('stale', clock.now() + 2000)
    leased.set('stale', clock.now())
    await pass(1500)
    expect(removed).toEqual([])
    await pass(3000)
    expect(removed).toEqual(['k'])
    leased.clear()
    await pass(3000)
    expect(removed).toEqual(['k', 'stale'])
    await pass(6000)
    expect(removed).toEqual(['k', 'stale', 'late'])
    expect(clock.pending).toBe(0)
  })

  it('is removed if the node that was recomputing it has crashed', async () => {
    const { clock, leased, removed, add, pass } = scene()
    add('k', clock.now() + 1000)
    leased.set('k', clock.now())
    await pass(4500)
    expect(removed).toEqual([])
    await pass(5000)
    expect(removed).toEqual(['k'])
  })

  it('is removed within a minute if the clock is set forward', async () => {
    const { clock, wall, removed, add, pass } = scene()
    add('k', clock.now() + 3_600_000)
    await pass(1000)
    wall.offset = 3_600_000
    await pass(62_000)
    expect(removed).toEqual(['k'])
  })

  it('has its removal retried while there is no connection', async () => {
    const { clock, removed, state, sweep, add, pass } = scene()
    for (const key of ['a', 'b', 'c']) add(key, clock.now() + 100)
    state.error = new Error('no connection')
    await pass(5000)
    expect(removed).toEqual([])
    state.error = undefined
    await pass(3000)
    expect(removed.sort()).toEqual(['a', 'b', 'c'])
    add('d', clock.now() + 100)
    sweep.close()
    expect(clock.pending).toBe(0)
  })
})

describeTools('the engine of a store on a real NATS server', ['nats-server'], () => {
  it('purges markers, and keeps later writes', async () => {
    await using server = await NatsServer.start('jetstream: { store_dir: "js" }')
    const clock = new FakeClock()
    const context = engineContext('marked', { clock })
    const engine = nats({ servers: server.address, storage: 'memory' }).open(context)
    const connection = await connect({ servers: server.address })
    try {
      await engine.ready(wait)
      for (const key of ['gone', 'again']) {
        await engine.submit({ kind: 'put', key, value: 1 })
        await engine.submit({ kind: 'delete', key })
      }
      await engine.submit({ kind: 'put', key: 'again', value: 2 })
      const jsm = await jetstreamManager(connection)
      const messages = async () => (await jsm.streams.info('KV_marked')).state.messages
      expect(await messages()).toBe(2)
      for (let i = 0; i < 35; i++) {
        clock.advance(MINUTE_MS)
        await new Promise((resolve) => setImmediate(resolve))
      }
      await expect.poll(messages, wait).toBe(1)
      expect(await (await new Kvm(connection).open('marked')).get('gone')).toBeNull()
      expect(engine.read('again')?.value).toBe(2)
    } finally {
      await connection.close()
      await engine.close()
    }
  })
})

describe('the NATS store engine', () => {
  afterEach(() => {
    vi.doUnmock('../../../../src/base/optional-package.ts')
    vi.resetModules()
  })

  it.each(['2.8.4', '1.4.1', '2.8.0-beta.1'])('reports that server version %s is too old', async (version) => {
    await using server = await fakeServer(version)
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const store = node.store({ engine: nats({ servers: server.address }) })
    const failed = new Promise((resolve) => store.once('failed', resolve))
    const message = expect.stringContaining(`needs nats-server 2.9 or newer; this one is ${version}`)
    expect(await failed).toMatchObject({ code: 'ERR_NO_LOADER', message })
    await expect(store.ready({ timeout: 200 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT', message })
    await expect(store.put('k', 1, { timeout: 200 })).rejects.toMatchObject({ code: 'ERR_NO_LOADER', message })
  })

  it.each(['2.9.0', '2.9.10', '2.9.20'])('rejects a replicated bucket on version %s immediately', async (version) => {
    await using server = await fakeServer(version)
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ engine: nats({ servers: server.address, replicas: 3 }) })
    const error = { code: 'ERR_UNSUPPORTED', message: expect.stringMatching(`nats-server ${version} can lose.*2.9.21`) }
    await expect(store.ready({ timeout: Number.POSITIVE_INFINITY })).rejects.toMatchObject(error)
    await expect(store.put('k', 1, { timeout: Number.POSITIVE_INFINITY })).rejects.toMatchObject(error)
  })

  it.each(['@nats-io/transport-node', '@nats-io/jetstream', '@nats-io/kv'])(
    'reports that %s must be installed',
    async (lacking) => {
      await using server = await fakeServer('2.12.0')
      const missing = Object.assign(new Error(`Cannot find package '${lacking}'`), { code: 'ERR_MODULE_NOT_FOUND' })
      vi.doMock('../../../../src/base/optional-package.ts', async (original) => {
        const { loadOptional } = await original<typeof import('../../../../src/base/optional-package.ts')>()
        return {
          loadOptional: (name: string, what: string, load: () => Promise<unknown>) =>
            loadOptional(name, what, name === lacking ? () => Promise.reject(missing) : load),
        }
      })
      const engine = await import('../../../../src/engines/nats/store/index.ts')
      await using cluster = await Cluster.create()
      const node = await cluster.start('a')
      const store = node.store({ engine: engine.nats({ servers: server.address }) })
      const error = { code: 'ERR_PACKAGE_MISSING', message: expect.stringContaining(`npm install ${lacking}`) }
      await expect(store.ready(wait)).rejects.toMatchObject(error)
      // Retrying cannot fix a missing package.
      await expect(store.put('k', 1, wait)).rejects.toMatchObject(error)
    },
  )
})
