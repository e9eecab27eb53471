/** @module-tag slow */
import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { ChangeFeed } from '../../../src/engines/database/change-feed.ts'
import { type ChangePage, LEASE_PREFIX, NODE_PREFIX, type Row } from '../../../src/engines/database/driver.ts'
import { toEntry } from '../../../src/engines/database/encoding.ts'
import type { Reads } from '../../../src/engines/database/reads.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { Subscriptions } from '../../../src/engines/database/subscriptions.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import type { Change, Entry } from '../../../src/store/engine/engine.ts'
import { ROLE_PREFIX } from '../../../src/store/engine/role-rules.ts'
import { ValueDecoder } from '../../../src/store/engine/stored-entry.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Random } from '../../support/random.ts'
import { randomRuns } from '../../support/random-runs.ts'

const KEYS = ['a:', 'b:', ROLE_PREFIX, NODE_PREFIX, LEASE_PREFIX].flatMap((prefix) => [`${prefix}1`, `${prefix}2`])
const VALUE_KEYS = KEYS.filter((key) => !key.startsWith('\0'))
const VALUE = Buffer.from(encode('value'))
const reader = new ValueDecoder({})

/** A server in memory. Its pages are short, and other nodes write between any two requests while it is busy. */
class Server {
  readonly rows = new Map<string, Row>()
  log: Row[] = []
  version = 0
  isBusy = true
  /** Makes the node read the log, as a notification does. */
  notify = async (): Promise<void> => {}
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  commit(): void {
    const version = ++this.version
    for (const key of new Set([this.#random.pick(KEYS), this.#random.pick(VALUE_KEYS)])) {
      const value = this.rows.has(key) && this.#random.chance(0.5) ? undefined : VALUE
      const expiresAt = value === undefined && this.#random.chance(0.5) ? 1 : undefined
      const row = { key, version, value, staleAt: undefined, expiresAt, owner: undefined }
      this.log.push(row)
      if (value === undefined) this.rows.delete(key)
      else this.rows.set(key, row)
    }
  }

  async changes(_session: unknown, after: number, prefixes: readonly string[]): Promise<ChangePage> {
    this.#serveOthers()
    const cursor = Math.min(this.version, after + 1 + this.#random.below(4))
    const rows = this.log.filter(({ key, version }) => version > after && version <= cursor && matches(key, prefixes))
    return { rows, cursor, hasMore: cursor < this.version }
  }

  async *scan(prefix: string): AsyncGenerator<[string, Entry | undefined][]> {
    for (const key of KEYS.filter((key) => key.startsWith(prefix))) {
      const row = this.rows.get(key)
      this.#serveOthers()
      // The log can overtake a page of the scan.
      if (this.rows.get(key) !== row) await this.notify()
      if (row !== undefined) yield [[key, toEntry(reader, row)]]
    }
  }

  #serveOthers(): void {
    if (this.isBusy && this.#random.chance(0.3)) this.commit()
  }
}

function matches(key: string, prefixes: readonly string[]): boolean {
  return prefixes.some((prefix) => key.startsWith(prefix))
}

function openFeed(server: Server, keep: 'all' | 'none') {
  const changes: Change[] = []
  const subscriptions = new Subscriptions()
  const observer = { change: (change: Change) => changes.push(change) }
  const session = {
    context: { clock: new FakeClock(), options: { keep }, terms: {}, observer, host: { name: 'a@host' } },
    signal: new AbortController().signal,
    ref: {},
    subscriptions,
    pool: { driver: { address: 'the server' }, request: (send: (server: Server) => unknown) => send(server) },
    get isRegistered() {
      return !subscriptions.isPending
    },
    isVerified: () => true,
    retry: (request: () => unknown) => request(),
    renew: async () => subscriptions.prepare().confirm(server.version),
  }
  const reads = { reader, scan: (prefix: string) => server.scan(prefix) }
  const feed = new ChangeFeed(session as unknown as Session, reads as unknown as Reads, () => {})
  server.notify = feed.poll
  feed.load()
  return { feed, changes, subscriptions }
}

const versionsOf = (entries: Iterable<readonly [string, Entry]>) =>
  Object.fromEntries(Array.from(entries, ([key, { version }]) => [key, version.sequence]))

function expectCopies(feed: ChangeFeed, server: Server, prefixes: readonly string[]): void {
  const versionsUnder = (prefixes: readonly string[]) =>
    [...server.rows.values()]
      .filter(({ key }) => matches(key, prefixes))
      .map(({ key, version }) => [key, version] as const)

  expect([versionsOf(feed.entries()), versionsOf(feed.nodes), feed.cursor, feed.isCurrent]).toEqual([
    Object.fromEntries(versionsUnder([ROLE_PREFIX, ...prefixes])),
    Object.fromEntries(versionsUnder([NODE_PREFIX])),
    server.version,
    true,
  ])
  expect(feed.fences).toEqual(new Map(versionsUnder([ROLE_PREFIX]).map(([key, version]) => [version, key])))
}

/** Lets the feed catch up with a server that is quiet meanwhile. */
async function catchUp(feed: ChangeFeed, server: Server): Promise<void> {
  await turn()
  server.isBusy = false
  await feed.catchUp()
  server.isBusy = true
}

it("a node's copy and its listeners end up with the server's entries, however much of the log it has missed", async () => {
  for (const random of randomRuns(8)) {
    const server = new Server(random)
    const { feed, changes } = openFeed(server, 'all')
    const seen = new Map<string, Entry>()

    for (let i = 0; i < 20; i++) {
      for (let commits = random.below(6); commits > 0; commits--) server.commit()
      if (random.chance(0.3)) {
        server.log = []
        feed.invalidate('forgotten')
        expect(feed.isCurrent).toBe(false)
        feed.load()
      }
      await catchUp(feed, server)
      expectCopies(feed, server, ['a:', 'b:'])

      for (const { key, entry, previous } of changes.splice(0)) {
        expect(previous).toBe(seen.get(key))
        expect(entry?.version.sequence).not.toBe(previous?.version.sequence)
        if (entry === undefined) seen.delete(key)
        else seen.set(key, entry)
      }
      expect(versionsOf(seen)).toEqual(versionsOf(feed.entries()))
    }
  }
})

it('pages that come with commits, however late, report each change once and in order', async () => {
  for (const random of randomRuns(8)) {
    const server = new Server(random)
    const { feed, changes } = openFeed(server, 'all')
    await catchUp(feed, server)
    const loadedAt = feed.cursor
    changes.length = 0
    const inFlight: (() => void)[] = []

    for (let i = 0; i < 60; i++) {
      const read = feed.readBack()
      server.commit()
      const page = await server.changes(undefined, read.cursor, read.prefixes)
      inFlight.push(() => read.offer(page))
      if (random.chance(0.3)) void feed.poll()
      while (random.chance(0.6)) inFlight.splice(random.below(inFlight.length), 1)[0]?.()
    }
    await catchUp(feed, server)

    expectCopies(feed, server, ['a:', 'b:'])
    const written = server.log.filter(({ key, version }) => version > loadedAt && VALUE_KEYS.includes(key))
    const reported = changes.filter(({ key }) => VALUE_KEYS.includes(key))
    expect(reported.map(({ key, version }) => [key, version.sequence])).toEqual(
      written.map(({ key, version }) => [key, version]),
    )
  }
})

it('a page that a poll has overtaken is not applied unless it shows that the server still has the cursor', async () => {
  const server = new Server(new Random(1))
  const { feed } = openFeed(server, 'all')
  await catchUp(feed, server)
  const read = feed.readBack()
  server.commit()
  await catchUp(feed, server)
  const { cursor } = feed

  const row = {
    key: 'a:new',
    version: cursor + 1,
    value: VALUE,
    staleAt: undefined,
    expiresAt: undefined,
    owner: undefined,
  }
  read.offer({ rows: [row], cursor: row.version, hasMore: false })
  expect([feed.cursor, feed.read('a:new') !== undefined]).toEqual([cursor, false])

  read.offer({
    rows: [...server.log.filter(({ version }) => version === cursor), row],
    cursor: row.version,
    hasMore: false,
  })
  expect([feed.cursor, feed.read('a:new') !== undefined]).toEqual([cursor + 1, true])
})

it('a reloaded copy has the new value of a key whose version a restored server has reused', async () => {
  const server = new Server(new Random(1))
  const row = { key: 'a:1', version: ++server.version, staleAt: undefined, expiresAt: undefined, owner: undefined }
  server.isBusy = false
  server.rows.set(row.key, { ...row, value: VALUE })
  const { feed } = openFeed(server, 'all')
  await feed.catchUp()
  expect(feed.read(row.key)?.value).toBe('value')

  server.rows.set(row.key, { ...row, value: Buffer.from(encode('after the restore')) })
  feed.invalidate('forgotten')
  feed.load()
  await feed.catchUp()

  expect(feed.read(row.key)?.value).toBe('after the restore')
})

it('a node that keeps no values follows a prefix only while a mirror or a watch of it is open', async () => {
  for (const random of randomRuns(8)) {
    const server = new Server(random)
    const { feed, changes, subscriptions } = openFeed(server, 'none')
    const open: { prefix: string; isMirror: boolean; end: AbortController }[] = []
    let gaps = 0

    for (let i = 0; i < 20; i++) {
      if (open.length === 0 || random.chance(0.5)) {
        const [prefix, isMirror, end] = [random.pick(['a:', 'a:1', 'b:']), random.chance(0.5), new AbortController()]
        // A key belongs to one mirror at a time.
        if (isMirror && open.some((other) => other.isMirror && other.prefix[0] === prefix[0])) continue
        open.push({ prefix, isMirror, end })
        if (isMirror) await feed.mirror(prefix, end.signal)
        else feed.watch(prefix, { signal: end.signal, onGap: () => gaps++ })
      } else open.splice(random.below(open.length), 1)[0]?.end.abort()
      await catchUp(feed, server)

      changes.length = 0
      server.log = []
      for (let commits = random.below(4); commits > 0; commits--) server.commit()
      await catchUp(feed, server)

      const prefixes = open.map(({ prefix }) => prefix)
      const mirrored = open.filter(({ isMirror }) => isMirror).map(({ prefix }) => prefix)
      const reported = server.log.filter(({ key }) => matches(key, [ROLE_PREFIX, ...prefixes]))
      expectCopies(feed, server, mirrored)
      expect([feed.follows('a:1'), feed.follows('b:1')]).toEqual([matches('a:1', prefixes), matches('b:1', prefixes)])
      expect(subscriptions.prepare().prefixes).toEqual([...new Set(prefixes)].sort())
      expect(changes.map(({ key, version, cause }) => [key, version.sequence, cause])).toEqual(
        reported.map(({ key, version, value, expiresAt }) => [
          key,
          version,
          value ? 'put' : expiresAt ? 'expire' : 'delete',
        ]),
      )
    }

    feed.invalidate('forgotten')
    expect(gaps).toBe(open.filter(({ isMirror }) => !isMirror).length)
  }
})

describe('a large copy', () => {
  const COUNT = 5000
  const keys = Array.from({ length: COUNT }, (_, i) => `a:${i}`)

  /** Gives these keys a new version and deletes all others, without a trace in the log. */
  function replaceRows(server: Server, keys: readonly string[]): void {
    const row = { version: ++server.version, value: VALUE, staleAt: undefined, expiresAt: undefined, owner: undefined }
    server.rows.clear()
    for (const key of keys) server.rows.set(key, { key, ...row })
  }

  function openLargeFeed(keep: 'all' | 'none') {
    const server = new Server(new Random(1))
    server.isBusy = false
    server.scan = async function* (prefix) {
      const rows = [...server.rows.values()].filter(({ key }) => key.startsWith(prefix))
      yield rows.map((row) => [row.key, toEntry(reader, row)])
    }
    replaceRows(server, keys)
    return { server, ...openFeed(server, keep) }
  }

  it('appears at once, while its changes are reported over several turns', async () => {
    const { feed, changes } = openLargeFeed('none')
    const end = new AbortController()
    let reportedWhenLoaded: number | undefined
    void feed.mirror('a:', end.signal).then(() => (reportedWhenLoaded = changes.length))

    for (let reported = 0; reportedWhenLoaded === undefined; reported = changes.length) {
      await turn()
      expect([0, COUNT]).toContain(feed.size)
      expect(changes.length - reported).toBeLessThan(COUNT / 2)
    }
    expect(reportedWhenLoaded).toBe(COUNT)

    end.abort()
    expect([feed.size, feed.read('a:0')]).toEqual([0, undefined])
  })

  it('replaces an outdated one in one step, and is reported before any later change', async () => {
    const { server, feed, changes } = openLargeFeed('all')
    await feed.catchUp()
    changes.length = 0
    const scan = feed.entries()
    scan.next()

    replaceRows(server, keys.slice(0, -1))
    const resynced = server.version
    feed.invalidate('forgotten')
    feed.load()
    while (changes.length === 0) await turn()

    const versions = (entries: Iterable<readonly [string, Entry]>) => new Set(Object.values(versionsOf(entries)))
    expect([feed.isCurrent, feed.hasApplied(resynced, []), feed.size]).toEqual([false, false, COUNT - 1])
    expect([versions(feed.entries()), versions(scan)]).toEqual([new Set([resynced]), new Set([resynced])])

    const read = feed.readBack()
    server.commit()
    read.offer(await server.changes(undefined, read.cursor, read.prefixes))
    await feed.poll()

    const causes = changes.map(({ cause }) => cause)
    expect([causes.lastIndexOf('resync'), causes.length > COUNT]).toEqual([COUNT - 1, true])
    expect(changes[COUNT - 1]).toMatchObject({ key: keys.at(-1), entry: undefined })
    expectCopies(feed, server, ['a:', 'b:'])
  })
})
