/** @module-tag long */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import fc from 'fast-check'
import postgresPackage, { type Sql } from 'postgres'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { splitNodeName } from '../../../src/base/node-name.ts'
import { abortable } from '../../../src/base/wait.ts'
import { postgres } from '../../../src/cluster/strategies/postgres.ts'
import { openNotifyClient } from '../../../src/cluster/strategies/postgres-client.ts'
import { readDatabase } from '../../../src/cluster/strategies/postgres-database.ts'
import type { StrategyUnderTest } from '../../../src/testing/strategy-checks.ts'
import { makeCertificates } from '../../support/certificates.ts'
import { Cluster, event } from '../../support/cluster.ts'
import { freePort } from '../../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { describeOtp } from '../../support/releases.ts'
import { Scene } from '../../support/scene.ts'
import { seed } from '../../support/seed.ts'
import { describeSkipped } from '../../support/tools.ts'
import { conform } from './conform.ts'
import { Follower } from './follower.ts'

const A = 'a@127.0.0.1'
const B = 'b@127.0.0.1'
const C = 'c@127.0.0.1'

/** With `fetch_types`, a connection that closes during the package's own query causes an unhandled rejection. */
const CLIENT_OPTIONS = { max: 1, fetch_types: false, onnotice() {} }

let server: PostgresServer
let channels = 0

/** A channel with uppercase letters. */
const newChannel = (): string => `CHANNEL_${++channels}`

/** Other nodes, which use the same statements as libcluster_postgres. */
class Others implements AsyncDisposable {
  readonly sql: Sql
  readonly #timer: NodeJS.Timeout
  names: readonly string[]

  constructor(channel: string, names: readonly string[]) {
    this.names = names
    this.sql = postgresPackage(server.url, { ...CLIENT_OPTIONS, backoff: () => 0.05 })
    this.#timer = setInterval(() => {
      for (const name of this.names) void this.say(`NOTIFY "${channel}", '${name}'`).catch(() => {})
    }, 50)
  }

  async say(statement: string): Promise<void> {
    await this.sql.unsafe(statement)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer)
    await this.sql.end({ timeout: 0 })
  }
}

/** The server processes for the connections of the tested strategies. */
async function backends(condition = 'true'): Promise<number[]> {
  const sql = postgresPackage(server.url, { max: 1 })
  try {
    const rows = await sql.unsafe(
      `select pid from pg_stat_activity where application_name = 'tsunagi' and ${condition}`,
    )
    return rows.map(({ pid }) => pid as number)
  } finally {
    await sql.end()
  }
}

const checks = (): void => {
  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterAll(async () => {
    await server[Symbol.asyncDispose]()
  })

  const make = async (): Promise<StrategyUnderTest> => {
    const channel = newChannel()
    const others = new Others(channel, [A, B, 'self@127.0.0.1'])
    return {
      strategy: postgres({ connection: server.url, channel }),
      nodes: [A, B],
      change() {
        others.names = [A, B, C]
        return others.names
      },
      fail: () => server.stop(),
      recover: () => server.resume(),
      hang: () => server.freeze(),
      async close() {
        await server.resume()
        await others[Symbol.asyncDispose]()
      },
    }
  }
  conform(make, ['change', 'fail', 'recover', 'hang'])

  it('finds another node with the same strategy, and is found by it', async () => {
    const strategy = postgres({
      connection: { host: '127.0.0.1', port: server.port, username: 'tsunagi', db: 'postgres' },
      channel: newChannel(),
    })
    await using a = new Follower(strategy, { self: A })
    await a.sees()
    await using b = new Follower(strategy, { self: B })
    await a.sees(B)
    a.clock.advance(5000)
    await b.sees(A)
  })

  it('sends its name in a channel that PostgreSQL truncates', async () => {
    const channel = 'A_channel_name_which_is_very_very_long__longer_than_identifiers_of_PostgreSQL'
    const heard: string[] = []
    const onnotify = (_: string, payload: string): void => void heard.push(payload)
    const listener = postgresPackage(server.url, { ...CLIENT_OPTIONS, onnotify } as object)
    await listener.unsafe(`LISTEN "${channel}"`)
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await vi.waitFor(() => expect(heard).toEqual(['self@127.0.0.1']), { timeout: 20_000 })
    node.clock.advance(4999)
    node.clock.advance(1)
    await vi.waitFor(() => expect(heard).toEqual(['self@127.0.0.1', 'self@127.0.0.1']), { timeout: 20_000 })
    await listener.end({ timeout: 0 })
  })

  it('finds nodes that do not quote the channel, such as libcluster_postgres 0.1', async () => {
    const channel = newChannel()
    await using others = new Others('another', [])
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await node.sees()
    await others.say(`NOTIFY ${channel}, '${A}'`)
    await node.sees(A)
  })

  it('ignores invalid names, with one warning', async () => {
    const channel = newChannel()
    await using others = new Others('another', [])
    await using node = new Follower(postgres({ connection: server.url, channel, maxNames: 2 }))
    await node.sees()
    const bad = ['', 'a', 'a b@c', '@', 'a@', `${'x'.repeat(300)}@host`, 'x'.repeat(7999), 'nonode@nohost', '{"a":1}']
    for (const payload of bad) await others.say(`NOTIFY "${channel}", '${payload}'`)
    for (const name of [A, B, C, 'd@127.0.0.1']) await others.say(`NOTIFY "${channel}", '${name}'`)
    await node.sees(A, B)
    // Notifications from one connection arrive in order.
    await vi.waitFor(() => expect(node.log.messages('debug').join()).toContain('d@127.0.0.1'), { timeout: 20_000 })
    expect(node.log.messages('warn')).toHaveLength(2)
    expect(node.names).toEqual([A, B])
  })

  it('accepts any payload as a name or ignores it', async () => {
    const channel = newChannel()
    await using others = new Others('another', [])
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await node.sees()
    const text = fc.string({ unit: 'binary', maxLength: 20 }).map((it) => it.replaceAll('\0', '').toWellFormed())
    const payloads = fc.sample(
      fc.oneof(
        text,
        fc.tuple(text, text).map((halves) => halves.join('@')),
      ),
      { numRuns: 300, seed },
    )
    for (const payload of [...payloads, A]) await others.sql`select pg_notify(${channel}, ${payload})`
    // Notifications from one connection arrive in order.
    await vi.waitFor(() => expect(node.names).toContain(A), { timeout: 20_000 })
    const good = new Set([...payloads, A].filter((payload) => splitNodeName(payload) !== undefined))
    expect(good.size).toBeGreaterThan(20)
    expect(node.names).toEqual([...good].sort())
  })

  it('loses a node after six missing heartbeats, and returns incomplete answers before that', async () => {
    const channel = newChannel()
    await using others = new Others('another', [])
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await node.sees()
    const say = async (name: string): Promise<void> => await others.say(`NOTIFY "${channel}", '${name}'`)
    let own = 1
    await others.sql.listen(channel, (name) => void (name === 'self@127.0.0.1' && own++))
    await say(A)
    await say(B)
    await node.sees(A, B)
    for (let beat = 1; beat <= 6; beat++) {
      const { answers } = node
      node.clock.advance(4000)
      await say(A)
      // Later notifications arrive later.
      await vi.waitFor(() => expect(own).toBe(beat), { timeout: 20_000 })
      const marker = `m${beat}@127.0.0.1`
      await say(marker)
      await vi.waitFor(() => expect(node.names).toContain(marker), { timeout: 20_000 })
      expect(node.names).toContain(B)
      expect(node.whole).toBe(false)
      expect(node.answers).toBeGreaterThan(answers)
      node.clock.advance(1000)
    }
    await vi.waitFor(() => expect(node.names).not.toContain(B), { timeout: 20_000 })
    expect(node.names).toContain(A)
    expect(node.whole).toBe(true)
  })

  it('fails when the database stops, and works again when it returns', async () => {
    const channel = newChannel()
    const strategy = postgres({ connection: server.url, channel })
    await using others = new Others('another', [])
    await using first = new Follower(strategy)
    await first.sees()
    await others.say(`NOTIFY "${channel}", '${A}'`)
    await first.sees(A)
    await server.stop()
    expect(await first.over).toMatchObject({ code: 'ERR_DISCOVERY' })
    await using second = new Follower(strategy)
    expect(await second.over).toMatchObject({
      code: 'ERR_DISCOVERY',
      message: `connect ECONNREFUSED 127.0.0.1:${server.port}`,
    })
    await server.resume()
    await using third = new Follower(strategy)
    await third.sees()
    await vi.waitFor(async () => await others.say(`NOTIFY "${channel}", '${B}'`), { timeout: 20_000 })
    await third.sees(B)
  })

  it('fails if its own heartbeats do not come back', async () => {
    const channel = newChannel()
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await node.sees()
    const pids = await backends("query ilike 'listen%'")
    expect(pids).toHaveLength(1)
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
    try {
      for (let beat = 0; beat < 3; beat++) node.clock.advance(5000)
      expect(await node.over).toMatchObject({
        message: expect.stringMatching(/the database (no longer answers|does not deliver)/),
      })
    } finally {
      for (const pid of pids) process.kill(pid, 'SIGCONT')
    }
  })

  it('fails if the connection for notifications closes', async () => {
    const channel = newChannel()
    await using node = new Follower(postgres({ connection: server.url, channel }))
    await node.sees()
    for (const pid of await backends("query ilike '%pg_notify%'")) process.kill(pid, 'SIGTERM')
    expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY', message: 'the database closed the connection' })
  })

  it('connects nodes, and reconnects them after a restart of the database and of a node', async () => {
    await using cluster = await Cluster.create()
    const strategy = postgres({
      connection: server.url,
      channel: newChannel(),
      heartbeatInterval: 100,
      silentHeartbeats: 1000,
    })
    const options = { mesh: false, topologies: { database: { strategy, interval: 50 } } }
    const a = await cluster.start('a', options)
    const b = await cluster.start('b', options)
    await a.ready({ nodes: 1, timeout: 25_000 })
    const failed = once(a.topology('database'), 'discovery-failed')
    await server.stop()
    await failed
    expect(a.nodes()).toEqual([B])
    const down = event(a, 'nodedown', B)
    await b.close()
    await down
    await server.resume()
    await cluster.start('b', options)
    await cluster.start('c', options)
    await a.ready({ nodes: 2, timeout: 25_000 })
    expect(a.nodes().sort()).toEqual([B, C])
  })

  it('leaves no connection behind', async () => {
    const channel = newChannel()
    const strategy = postgres({ connection: server.url, channel })
    {
      await using node = new Follower(strategy)
      await node.sees()
      expect(await backends()).toHaveLength(2)
    }
    for (let turn = 0; turn < 5; turn++) {
      await using node = new Follower(strategy)
      for (let i = 0; i < turn; i++) await new Promise((resolve) => setImmediate(resolve))
      expect(node.answers).toBe(0)
    }
    await vi.waitFor(async () => expect(await backends()).toHaveLength(0), { timeout: 20_000 })
  })

  it('uses TLS, and verifies the certificate', async () => {
    const certificates = makeCertificates()
    await server.stop()
    server.secure(certificates)
    await server.resume()
    const connection = { host: '127.0.0.1', port: server.port, username: 'tsunagi', database: 'postgres' }
    const secured = (ca: string): ReturnType<typeof postgres> =>
      postgres({ connection: { ...connection, ssl: { ca } }, channel: newChannel() })
    await using node = new Follower(secured(certificates.ca))
    await node.sees()
    expect(await backends('pid in (select pid from pg_stat_ssl where ssl)')).toHaveLength(2)
    await using deceived = new Follower(secured(makeCertificates().ca))
    expect(await deceived.over).toMatchObject({ message: expect.stringContaining('certificate') })
  })

  it('closes TLS connections with queries in flight without an uncaught exception', async () => {
    await using secured = await PostgresServer.start()
    await secured.stop()
    secured.secure(makeCertificates())
    await secured.resume()
    const uncaught = vi.fn()
    process.on('uncaughtExceptionMonitor', uncaught)
    onTestFinished(() => void process.off('uncaughtExceptionMonitor', uncaught))
    const database = await readDatabase(`${secured.url}?sslmode=require`)
    const listener = { onPayload() {}, onClose() {} }

    // Closing races with the writes, so one round is not enough.
    for (let round = 0; round < 30; round++) {
      const context = { signal: new AbortController().signal, clock: systemClock }
      const client = await openNotifyClient(database, ['channel'], listener, context)
      await client.notify('channel', 'connected')
      void Promise.allSettled([A, B, C].map((name) => client.notify('channel', name)))
      await new Promise(setImmediate)
      await client.close()
    }
    expect(uncaught).not.toHaveBeenCalled()
  })

  it('survives a reset, garbage or a close at each step of a TLS connection', {
    tags: ['long'],
    timeout: 120_000,
  }, async () => {
    await using secured = await PostgresServer.start()
    await secured.stop()
    secured.secure(makeCertificates())
    await secured.resume()
    const uncaught = vi.fn()
    process.on('uncaughtExceptionMonitor', uncaught)
    onTestFinished(() => void process.off('uncaughtExceptionMonitor', uncaught))

    for (const fault of ['reset', 'end', 'garbage', 'abort', 'reset and abort']) {
      for (let step = 0; step < 26; step++) {
        const controller = new AbortController()
        let chunks = 0
        const proxy = createServer((near) => {
          const far = connect(secured.port, '127.0.0.1')
          const forward = (to: Socket) => (data: Buffer) => {
            if (chunks++ !== step) return void to.write(data)
            if (fault.includes('reset')) near.resetAndDestroy()
            else if (fault !== 'abort') near.end(fault === 'end' ? '' : 'This is not TLS')
            if (fault.includes('abort')) controller.abort()
            else setTimeout(() => controller.abort(), 10)
          }
          near
            .on('data', forward(far))
            .on('error', () => {})
            .on('close', () => far.destroy())
          far
            .on('data', forward(near))
            .on('error', () => {})
            .on('close', () => near.destroy())
        })
        await once(proxy.listen(0, '127.0.0.1'), 'listening')

        const { signal } = controller
        const database = await readDatabase(
          `postgres://tsunagi@127.0.0.1:${(proxy.address() as AddressInfo).port}/postgres?sslmode=require`,
        )
        const opening = openNotifyClient(
          database,
          ['channel'],
          { onPayload() {}, onClose() {} },
          { signal, clock: systemClock },
        )
        await abortable(
          opening.then((client) => client.notify('channel', A)),
          signal,
        ).catch(() => {})
        controller.abort()
        // This also proves that the client has closed all its sockets.
        await once(proxy.close(), 'close')
      }
    }
    expect(uncaught).not.toHaveBeenCalled()
  })

  it('closes a socket that is still connecting without an uncaught exception', async () => {
    const uncaught = vi.fn()
    process.on('uncaughtExceptionMonitor', uncaught)
    onTestFinished(() => void process.off('uncaughtExceptionMonitor', uncaught))
    // The lookup never finishes, so the first write stays queued, as it does when packets are dropped.
    const socket = connect({ host: 'localhost', port: server.port, lookup() {} })
    const database = await readDatabase({ host: '127.0.0.1', port: server.port, socket: () => socket })
    const controller = new AbortController()
    const context = { signal: controller.signal, clock: systemClock }

    const opening = openNotifyClient(database, ['channel'], { onPayload() {}, onClose() {} }, context)
    await vi.waitUntil(() => socket.writableLength > 0, { timeout: 20_000 })
    controller.abort()
    await expect(opening).rejects.toThrow()
    await vi.waitUntil(() => socket.closed, { timeout: 20_000 })
    await new Promise(setImmediate)
    expect(uncaught).not.toHaveBeenCalled()
  })

  it('tries TLS first, and connects without it to a server that refuses it', async () => {
    await using secured = await PostgresServer.start()
    const ssl = (): Promise<unknown> => {
      const sql = postgresPackage(secured.url, { max: 1, ssl: 'prefer' })
      const query =
        "select distinct ssl from pg_stat_ssl join pg_stat_activity using (pid) where application_name = 'tsunagi'"
      return sql.unsafe(query).finally(() => sql.end())
    }
    for (const [rule, hasTls] of [
      ['host', true],
      ['hostnossl', false],
    ] as const) {
      await secured.stop()
      secured.secure(makeCertificates())
      const rules = `${rule} all tsunagi 127.0.0.1/32 trust\n`
      writeFileSync(join(secured.directory, 'pg_hba.conf'), rules)
      await secured.resume()
      await using node = new Follower(postgres({ connection: secured.url, channel: newChannel() }))
      await node.sees()
      if (hasTls) expect(await ssl()).toEqual([{ ssl: true }])
    }
  })

  it.each<[string, (socket: Socket) => void]>([
    ['closes the connection', (socket) => socket.destroy()],
    ['resets the connection', (socket) => socket.once('data', () => socket.resetAndDestroy())],
    ['does not speak TLS', (socket) => socket.once('data', () => socket.write('something else'))],
  ])('tries again without TLS if a server %s', async (_what, handshake) => {
    const requests: number[] = []
    const half = createServer((socket) => {
      socket.on('error', () => {})
      socket.once('data', (data) => {
        requests.push(data.readUInt32BE(4))
        if (requests.length === 1) socket.write('S')
        if (requests.length === 1) handshake(socket)
        else socket.destroy()
      })
    }).listen(0, '127.0.0.1')
    await once(half, 'listening')
    const connection = `postgres://a@127.0.0.1:${(half.address() as AddressInfo).port}/a`
    await using node = new Follower(postgres({ connection, channel: newChannel() }))
    expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY' })
    half.close()
    // The SSLRequest code, and the code for protocol version 3.0.
    expect(requests.slice(0, 2)).toEqual([80877103, 196608])
  })

  it('uses the primary of several servers, and the next one after a failover', async () => {
    await using standby = await server.standby()
    const connection = `postgres://tsunagi@127.0.0.1:${standby.port},localhost:${server.port}/postgres`
    const strategy = postgres({ connection, channel: newChannel() })
    await using before = new Follower(strategy)
    await before.sees()
    expect(await backends()).toHaveLength(2)
    await using only = new Follower(postgres({ connection: standby.url, channel: newChannel() }))
    expect(await only.over).toMatchObject({ message: expect.stringContaining(`${standby.port} is a standby`) })

    await server.stop()
    expect(await before.over).toMatchObject({ code: 'ERR_DISCOVERY' })
    const sql = postgresPackage(standby.url, { max: 1 })
    await sql`select pg_promote()`
    await sql.end()
    await using after = new Follower(strategy)
    await after.sees()
    await server.resume()
  })

  it('does not wait for a silent server if another one is available', async () => {
    const silent = createServer()
    await once(silent.listen(0, '127.0.0.1'), 'listening')
    const { port } = silent.address() as AddressInfo
    const connection = `postgres://tsunagi@127.0.0.1:${port},127.0.0.1:${server.port}/postgres?connect_timeout=0`
    await using node = new Follower(postgres({ connection, channel: newChannel() }))
    const [socket] = (await once(silent, 'connection')) as [Socket]
    node.clock.advance(1000)
    await node.sees()
    if (!socket.closed) await once(socket.resume(), 'close')
    silent.close()
  })

  it('fails if a server closes every connection, or does not reply within the connect_timeout of the URL', async () => {
    const rude = createServer((socket) => socket.destroy())
    const silent = createServer((socket) => void socket.resume())
    for (const it of [rude, silent]) await once(it.listen(0, '127.0.0.1'), 'listening')
    const [first, second] = [rude, silent].map((it) => (it.address() as AddressInfo).port)
    const url = (port: unknown): string => `postgres://tsunagi@127.0.0.1:${port}/postgres?connect_timeout=1`
    await using hurt = new Follower(postgres({ connection: url(first), channel: newChannel() }))
    await using ignored = new Follower(postgres({ connection: url(second), channel: newChannel() }))
    expect(await hurt.over).toMatchObject({ code: 'ERR_DISCOVERY' })
    expect(await ignored.over).toMatchObject({ message: `write CONNECT_TIMEOUT 127.0.0.1:${second}` })
    for (const it of [rude, silent]) it.close()
  })

  // PostgreSQL 13 does not report `in_hot_standby`. If the package asks for it, nothing handles that query's rejection.
  it.each(['', 'any', 'primary'])(
    'fails without an unhandled rejection if an old server resets the connection (PGTARGETSESSIONATTRS=%s)',
    async (target) => {
      vi.stubEnv('PGTARGETSESSIONATTRS', target)
      onTestFinished(() => void vi.unstubAllEnvs())
      const authenticationOk = Buffer.from('R\0\0\0\x08\0\0\0\0')
      const readyForQuery = Buffer.from('Z\0\0\0\x05I')
      const queries: string[] = []
      const old = createServer(async (socket) => {
        await once(socket, 'data')
        socket.write(Buffer.concat([authenticationOk, readyForQuery]))
        queries.push(String(await once(socket, 'data')))
        socket.resetAndDestroy()
      })
      await once(old.listen(0, '127.0.0.1'), 'listening')

      const connection = `postgres://a@127.0.0.1:${(old.address() as AddressInfo).port}/a?sslmode=disable`
      await using node = new Follower(postgres({ connection, channel: newChannel() }))
      expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY' })
      old.close()
      expect(queries).toEqual([expect.stringContaining('listen "CHANNEL_')])
    },
  )

  it('supports Unix sockets, and warns once about ignored settings', async () => {
    const connection = `postgres://tsunagi@/postgres?host=${server.directory}&port=${server.port}&keepalives_count=3`
    await using node = new Follower(postgres({ connection, channel: newChannel() }))
    await node.sees()
    expect(await backends('client_addr is null')).toHaveLength(2)
    expect(node.log.messages('warn')).toEqual([expect.stringContaining('keepalives_count')])
  })

  it('reports why it cannot connect', async () => {
    const reason = async (connection: string): Promise<unknown> => {
      await using node = new Follower(postgres({ connection, channel: newChannel() }))
      return await node.over
    }
    const nobody = await freePort()
    expect(await reason(`postgres://x@127.0.0.1:${nobody}/x`)).toMatchObject({
      message: `connect ECONNREFUSED 127.0.0.1:${nobody}`,
    })
    expect(await reason(`postgres://x@127.0.0.1:${server.port}/x`)).toMatchObject({
      message: 'role "x" does not exist',
    })
    const unreadable = await reason('postgres://x:hunter2@[/x')
    expect(unreadable).toMatchObject({ message: expect.stringMatching(/^invalid PostgreSQL connection: a host/) })
    expect((unreadable as Error).cause).toBeUndefined()
  })
}

if (missingForPostgres.length === 0) describe('postgres', checks)
else describeSkipped('postgres', missingForPostgres, checks)

describeOtp('postgres', (release) => {
  const body = (): void => {
    it('connects to a BEAM node that sends its name in the channel', async () => {
      await using database = await PostgresServer.start()
      server = database
      await using scene = await Scene.open(release)
      const erl = await scene.erl()
      const channel = newChannel()
      const node = await scene.node({
        topologies: { database: { strategy: postgres({ connection: database.url, channel }) } },
      })
      await using _others = new Others(channel, [erl.name])
      await node.ready({ nodes: 1, timeout: 25_000 })
      expect(node.nodes()).toEqual([erl.name])
    })
  }
  if (missingForPostgres.length === 0) describe('with PostgreSQL', body)
  else describeSkipped('with PostgreSQL', missingForPostgres, body)
})

describe('the postgres options', () => {
  it.each([
    [null],
    [[]],
    [{ chanel: 'x' }],
    [{ channel: '' }],
    [{ channel: 'a\0b' }],
    [{ connection: 5 }],
    [{ connection: 'mysql://x' }],
    [{ heartbeatInterval: 0 }],
    [{ heartbeatInterval: Number.POSITIVE_INFINITY }],
    [{ silentHeartbeats: 1 }],
    [{ maxNames: 0 }],
  ])('are rejected: %j', (options) => {
    const given = options === null || Array.isArray(options) ? options : { channel: 'shop', ...options }
    expect(() => postgres(given as never)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
  })

  it('need a channel, so that the cookie never reaches the database', () => {
    expect(() => postgres({ connection: 'postgres://127.0.0.1/shop' } as never)).toThrow(/^channel: .*channel_name/)
  })

  it('are rejected without showing a password', () => {
    for (const options of [{ connection: 'mysql://x:hunter2@host' }, 'postgres://x:hunter2@host/database']) {
      expect(() => postgres(options as never)).toThrow(
        expect.objectContaining({ message: expect.not.stringContaining('hunter2'), value: undefined }),
      )
    }
  })
})
