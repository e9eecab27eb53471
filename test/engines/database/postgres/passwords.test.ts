/** @module-tag long */
import { randomUUID } from 'node:crypto'
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { inspect } from 'node:util'
import { BasicTracerProvider, InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-base'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { systemClock } from '../../../../src/base/clock.ts'
import { postgres as discovery } from '../../../../src/cluster/strategies/postgres.ts'
import { openNotifyClient } from '../../../../src/cluster/strategies/postgres-client.ts'
import { readDatabase } from '../../../../src/cluster/strategies/postgres-database.ts'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { openDashboard } from '../../../../src/observe/dashboard.ts'
import { openObservatory, openTelemetry } from '../../../../src/observe/index.ts'
import { SECTIONS } from '../../../../src/observe/sections/sections.ts'
import type { StartOptions } from '../../../../src/start/start-options.ts'
import type { TsunagiNode } from '../../../../src/start/tsunagi-node.ts'
import type { EngineFactory } from '../../../../src/store/engine/engine.ts'
import type { Store } from '../../../../src/store/index.ts'
import { runCommand } from '../../../cli/support.ts'
import { Follower } from '../../../cluster/strategies/follower.ts'
import { Cluster } from '../../../support/cluster.ts'
import { freePort } from '../../../support/otp.ts'
import type { PostgresServer } from '../../../support/postgres-server.ts'
import { useTestClient } from '../../../support/test-clients.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'

useTestClient('postgres')

/** Every password starts with this. */
const SECRET = 's3cr3t'
const PATIENTLY = { timeout: 30_000 }
const MANUAL = 'docs/operate/passwords.md'

describeServer(POSTGRES, 'a password that rotates', (server) => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-passfile-'))
  const passfile = join(directory, 'pgpass')
  let admin: ReturnType<typeof connect>
  let url: string
  let current: string
  let fault: 'throws' | 'hangs' | undefined

  beforeAll(async () => {
    const rules = ['host all shop 127.0.0.1/32 scram-sha-256', 'host all tsunagi 127.0.0.1/32 trust']
    writeFileSync(join((server() as PostgresServer).directory, 'pg_hba.conf'), rules.join('\n'))
    admin = connect(server().url)
    await admin.unsafe('create role shop superuser login; select pg_reload_conf()')
    url = server().url.replace('tsunagi@', 'shop@')
  })

  afterAll(async () => {
    await admin.end({ timeout: 0 })
    rmSync(directory, { recursive: true })
  })

  beforeEach(async () => {
    fault = undefined
    rmSync(passfile, { force: true })
    await rotate()
  })

  async function rotate(): Promise<void> {
    current = `${SECRET}/+=@:${randomUUID()}`
    await admin.unsafe(`alter role shop password '${current}'`)
    writeFileSync(passfile, `*:*:*:shop:${current.replace(':', '\\:')}\n`, { mode: 0o600 })
  }

  async function password(): Promise<string> {
    if (fault === 'throws') throw new SyntaxError(`cannot parse ${current}`, { cause: current })
    return fault === 'hangs' ? new Promise(() => {}) : current
  }

  const disconnect = (query = '%') =>
    admin`select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop' and query like ${query}`
  const listeners = async () =>
    (await admin`select pid from pg_stat_activity where usename = 'shop' and query like 'listen%'`.values()).flat()
  const rejection = (work: Promise<unknown>) =>
    work.then(
      () => expect.unreachable(),
      (error: Error) => error,
    )

  /** Starts nodes whose logs, at every level, must show no password when the test ends. */
  async function openCluster() {
    const lines: string[] = []
    const record = (...items: unknown[]): void => void lines.push(inspect(items, { depth: 12, showHidden: true }))
    const logger = { debug: record, info: record, warn: record, error: record }
    const cluster = await Cluster.create()
    onTestFinished(async () => {
      await cluster[Symbol.asyncDispose]()
      expect(lines.filter((line) => line.includes(SECRET))).toEqual([])
    })
    const start = (name: string, options: StartOptions = {}): Promise<TsunagiNode> =>
      cluster.start(name, { logger, ...options })
    const logs = (text: string) => vi.waitFor(() => expect(lines.join('\n')).toContain(text), PATIENTLY)
    return { start, logs, record }
  }

  const open = (node: TsunagiNode, engine: EngineFactory): Store =>
    node.store({ name: randomUUID(), engine, keep: 'none', heartbeat: 200, lease: 120_000 })

  const SOURCES = ['function', 'passfile'] as const

  it.for(SOURCES)('lets a store reconnect with a %s', async (source) => {
    const engine =
      source === 'function'
        ? postgres(url.replace('@', ':stale@'), { password })
        : postgres(`${url}?passfile=${passfile}`)
    const store = open(await (await openCluster()).start('a'), engine)
    await store.increment('n', 1, PATIENTLY)
    await rotate()
    await disconnect()
    expect(await store.increment('n', 1, PATIENTLY)).toBe(2)
  })

  /** Opens one of a pool's three connections, and returns a function that waits until all three work. */
  async function openPool(connection: string, source?: typeof password): Promise<() => Promise<void>> {
    const closer = new AbortController()
    onTestFinished(() => closer.abort())
    const database = {
      ...(await readDatabase(connection, {}, source)),
      pool: { max: 3, prepare: false, max_pipeline: 1 },
    }
    const context = { signal: closer.signal, clock: systemClock }
    const { sql } = await openNotifyClient(database, ['channel'], { onPayload() {}, onClose() {} }, context)
    const backend = async () => (await sql.unsafe('select pg_backend_pid(), pg_sleep(0.1)').values())[0]?.[0]
    await backend()
    const countBackends = async () => new Set(await Promise.all([backend(), backend(), backend()])).size
    return () => expect.poll(countBackends, PATIENTLY).toBe(3)
  }

  it.for(SOURCES)('lets a pool grow with a %s', async (source) => {
    const grow = await (source === 'function' ? openPool(url, password) : openPool(`${url}?passfile=${passfile}`))
    await rotate()
    await grow()
  })

  it('lets a pool grow while its passfile is missing', async () => {
    const grow = await openPool(`${url}?passfile=${passfile}`)
    rmSync(passfile)
    await grow()
  })

  it('lets discovery reconnect, and find a node that starts later', async () => {
    const { start, logs } = await openCluster()
    const strategy = () => discovery({ channel: 'shop', connection: url, password, heartbeatInterval: 200 })
    const join = (name: string) => start(name, { topologies: { app: { strategy: strategy(), interval: 200 } } })
    const first = await join('a')
    await expect.poll(listeners, PATIENTLY).not.toEqual([])
    fault = 'throws'
    await disconnect()
    await logs('the password function threw SyntaxError')

    await rotate()
    fault = undefined
    await join('b')
    await expect.poll(() => first.nodes().length, PATIENTLY).toBe(1)
  })

  it("names a function that hangs before a lookup's timeout, even with several hosts", async () => {
    const { start, logs } = await openCluster()
    fault = 'hangs'
    const connection = url.replace(/@([^/]*)/, '@$1,$1,$1')
    await start('a', { topologies: { app: { strategy: discovery({ channel: 'shop', connection, password }) } } })
    await logs('the password function did not return within 4000 ms')
  })

  it('listens again after failing for that connection alone', async () => {
    const { start, logs } = await openCluster()
    const store = open(await start('a'), postgres(url, { password, poolSize: 1 }))
    await store.ready(PATIENTLY)
    const before = await listeners()
    fault = 'throws'
    await disconnect('listen%')
    await logs('the password function threw SyntaxError')

    fault = undefined
    await expect.poll(async () => (await listeners()).filter((pid) => !before.includes(pid)), PATIENTLY).toHaveLength(1)
  })

  it.for([
    ['throws', 'the password function threw SyntaxError'],
    ['hangs', 'the password function did not return within 4000 ms'],
  ] as const)('is in no log, error, report, metric or trace when the function %s', async ([kind, reason]) => {
    const { start, logs, record } = await openCluster()
    const exporter = new InMemorySpanExporter()
    const tracerProvider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
    const node = await start('a', {
      tracing: openTelemetry({ tracerProvider, errorMessages: true }),
      topologies: { app: { strategy: discovery({ channel: 'shop', connection: url, password }), interval: 200 } },
    })
    const store = open(node, postgres(url, { password }))
    const shop = { order: () => store.increment('orders', 1, { timeout: 1000 }) }
    node.expose({ shop })
    await using dashboard = await openDashboard(node, { processMetrics: false })
    await store.increment('n', 1, PATIENTLY)

    fault = kind
    await disconnect()
    await logs(`needs a valid password: ${reason}`)
    const error = await rejection(node.proxy<typeof shop>('shop').order())
    expect(error.message).toContain(reason)

    const observatory = openObservatory(node)
    const report = () => JSON.stringify(SECTIONS.map((name) => observatory.section(name)))
    observatory.follow(() => {}, SECTIONS)
    await expect.poll(report, PATIENTLY).toContain(reason)
    const spans = exporter.getFinishedSpans().map(({ attributes, events, status }) => ({ attributes, events, status }))
    expect(JSON.stringify(spans)).toContain(reason)
    const metrics = await (await fetch(`${dashboard.url}metrics`)).text()
    expect(metrics).toContain('tsunagi_store')
    record(error, report(), spans, metrics, store.status, node.conditions.list())

    await rotate()
    fault = undefined
    expect(await store.increment('n', 1, PATIENTLY)).toBe(2)
  })

  it('recovers from a refused login, whose error links to the manual', async () => {
    const { start, record } = await openCluster()
    let given = `${SECRET} of yesterday`
    const store = open(await start('a'), postgres(url, { password: () => given }))
    const error = await rejection(store.ready(PATIENTLY))
    record(error)
    expect(error).toMatchObject({ code: 'ERR_STORE_REFUSED', message: expect.stringContaining(MANUAL) })

    given = current
    await vi.waitFor(() => store.put('a', 1), PATIENTLY)
  })

  it('reports a refused login as such, even if nothing listens at another of the addresses', async () => {
    const hosts = `127.0.0.1:${await freePort()},`
    const store = open(await (await openCluster()).start('a'), postgres(url.replace('shop@', `shop:wrong@${hosts}`)))
    const error = await rejection(store.ready({ timeout: 10_000 }))
    expect(error).toMatchObject({ code: 'ERR_STORE_REFUSED', message: expect.not.stringContaining('unreachable') })
  })

  it.for<[string, string, () => unknown]>([
    ['set its mode to 0600', 'shop@', () => chmodSync(passfile, 0o440)],
    ['cannot be read: ENOENT', 'shop@', () => rmSync(passfile)],
    ['save it as UTF-8', 'shop@', () => writeFileSync(passfile, `\ufeff*:*:*:shop:${SECRET}`, 'utf16le')],
    ['no matching line', 'shop@', () => writeFileSync(passfile, current)],
    ['the URL or PGPASSWORD has a password', `shop:${SECRET}@`, () => {}],
  ])('explains why a passfile gave no password: %s', async ([reason, login, spoil]) => {
    spoil()
    const { start, record } = await openCluster()
    const store = open(await start('a'), postgres(`${url.replace('shop@', login)}?passfile=${passfile}`))
    const error = await rejection(store.ready(PATIENTLY))
    record(error)
    expect(error.message).toMatch(new RegExp(`authentication failed.*${reason}.*${MANUAL}$`))
  })

  it('comes from a passfile in TSUNAGI_STORE and on the command line', { tags: ['build'] }, async () => {
    const [location, backup] = [`${url}?passfile=${passfile}`, join(directory, 'backup.jsonl')]
    vi.stubEnv('TSUNAGI_STORE', location)
    onTestFinished(() => void vi.unstubAllEnvs())
    await (await (await openCluster()).start('a')).store().put('drink', 'tea', PATIENTLY)
    await rotate()
    expect(await runCommand(['store', 'export', location, backup])).toMatchObject({ code: 0 })
    expect(readFileSync(backup, 'utf8')).toContain('drink')

    writeFileSync(passfile, `*:*:*:*:${SECRET}`)
    const { code, text } = await runCommand(['store', 'export', location, join(directory, 'other.jsonl')])
    expect([code, text]).toEqual([1, expect.stringContaining(MANUAL)])
    expect(text).not.toContain(SECRET)
  })

  describe("in discovery's options for the postgres package", () => {
    const follow = (user: string, source: () => unknown) =>
      new Follower(
        discovery({
          channel: 'shop',
          connection: { host: '127.0.0.1', port: server().port, database: 'postgres', user, password: source },
        }),
      )

    it('has no time limit', async () => {
      await using follower: Follower = follow('shop', async () => {
        await nextTurn()
        follower.clock.advance(6000)
        return current
      })
      await follower.sees()
    })

    it('is not needed if the server asks for none', async () => {
      fault = 'throws'
      await using follower = follow('tsunagi', password)
      await follower.sees()
    })

    it('fails the lookup if the function throws, without quoting its error', async () => {
      fault = 'throws'
      await using follower = follow('shop', password)
      const error = await follower.over
      expect(error).toMatchObject({ message: expect.stringContaining('the password function threw SyntaxError') })
      expect(inspect(error, { depth: 12, showHidden: true })).not.toContain(SECRET)
    })
  })
})
