/** @module-tag slow */
import { expect, it } from 'vitest'
import type { LogEntry, Operation, Outcome, Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { ephemeralLifetime } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Snapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { Table, type TableChange } from '../../../../../src/engines/embedded/replication/log/table.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import type { Random } from '../../../../support/random.ts'
import { randomRuns, sum } from '../../../../support/random-runs.ts'

const KEYS = ['a', 'bb', 'ccc', 'ü', 'long key']
const OWNER = 2 ** 52
const reader = { read: () => 1 }

interface Value {
  readonly sequence: number
  readonly bytes: number
  readonly expiresAt?: number | undefined
  readonly isEphemeral?: boolean
}

const version = (sequence: number) => new Version(1, 'a', sequence)
const sequences = (entries: Iterable<StoredEntry>) =>
  Object.fromEntries(Array.from(entries, ({ key, version }) => [key, version.sequence]))

/** A table, and the copy that a watcher builds from its changes. */
function watchedTable() {
  const seen: Record<string, number> = {}
  const evicted: string[] = []
  const change = (change: TableChange | undefined): void => {
    if (change === undefined) return
    expect(change.previous?.version.sequence).toBe(seen[change.key])
    if (change.entry === undefined) delete seen[change.key]
    else seen[change.key] = change.entry.version.sequence
    if (change.evicted) evicted.push(change.key)
  }
  const replaced = (changes: Iterator<TableChange | undefined>): void => {
    for (const each of { [Symbol.iterator]: () => changes }) change(each)
  }
  return { table: new Table(reader, { change, replaced }), seen, evicted }
}

/** Returns an operation for the log entry `sequence`, whose time is also `sequence`, and applies it to `values`. */
function randomOperation(random: Random, sequence: number, values: Map<string, Value>, evicted: string[]): Operation {
  const key = random.pick(KEYS)
  const bytes = new Uint8Array(random.below(100))
  const value = { sequence, bytes: key.length + bytes.length }
  const write = (fields: Partial<Write>): Operation => ({
    kind: 'write',
    writes: [{ key, bytes, ttl: undefined, stale: 0, expected: undefined, ...fields }],
  })

  switch (random.pick(['put', 'ttl', 'ttl', 'ephemeral', 'delete', 'merge', 'expire', 'expire'] as const)) {
    case 'put':
      values.set(key, value)
      return write({})
    case 'ttl': {
      const [ttl, stale] = [1 + random.below(6), random.below(3)]
      values.set(key, { ...value, expiresAt: sequence + ttl + stale })
      return write({ ttl, stale })
    }
    case 'ephemeral':
      values.set(key, { ...value, isEphemeral: true })
      return write(ephemeralLifetime(OWNER))
    case 'delete':
      values.delete(key)
      return write({ bytes: undefined })
    case 'merge': {
      const expiresAt = sequence + random.below(20)
      values.set(key, { ...value, expiresAt })
      const writes = [{ key, bytes, staleAt: expiresAt, expiresAt }]
      return { kind: 'merge', writes, vector: [], sessions: [] }
    }
    case 'expire': {
      // The key may have been written again since the leader decided to remove it.
      const current = values.get(key)
      if (current === undefined || random.chance(0.4)) {
        return { kind: 'expire', expired: [{ key, version: version((current?.sequence ?? sequence) - 1) }] }
      }
      values.delete(key)
      if (!current.isEphemeral && (current.expiresAt ?? Number.POSITIVE_INFINITY) > sequence) evicted.push(key)
      return { kind: 'expire', expired: [{ key, version: version(current.sequence) }] }
    }
  }
}

function expectContents({ table, seen }: ReturnType<typeof watchedTable>, values: Map<string, Value>, now: number) {
  const keysOf = (select: (value: Value) => unknown) =>
    KEYS.filter((key) => values.has(key) && select(values.get(key) as Value))
  const versions = Object.fromEntries(Array.from(values, ([key, { sequence }]) => [key, sequence]))
  const reloaded = Table.detached(reader, { ...table.state(), entries: new Map(table.entries()) })

  expect({
    versions: [sequences(table.values()), seen],
    live: KEYS.filter((key) => table.live(key, now) !== undefined),
    ephemeral: KEYS.filter((key) => table.ephemeral.has(key)),
    sizes: [table.size, table.bytes, table.storedBytes],
  }).toEqual({
    versions: [versions, versions],
    live: keysOf(({ expiresAt }) => expiresAt === undefined || expiresAt > now),
    ephemeral: keysOf(({ isEphemeral }) => isEphemeral),
    sizes: [values.size, sum(Array.from(values.values(), ({ bytes }) => bytes)), reloaded.storedBytes],
  })
}

it('a table, its sizes, its watchers and its snapshots agree after any mix of writes, removals and resyncs', () => {
  for (const random of randomRuns(15)) {
    const [leader, follower] = [watchedTable(), watchedTable()]
    const values = new Map<string, Value>()
    const evicted: string[] = []
    let reading: { snapshot: Snapshot; read: StoredEntry[]; expected: Record<string, number> } | undefined

    for (let now = 1; now <= 60; now++) {
      const operation = randomOperation(random, now, values, evicted)
      leader.table.apply({ version: version(now), at: now, client: '', request: 0, floor: 0, operation })
      expectContents(leader, values, now)

      reading ??= { snapshot: leader.table.snapshot(), read: [], expected: { ...leader.seen } }
      reading.read.push(...reading.snapshot.next(random.below(2), Number.POSITIVE_INFINITY))
      if (reading.snapshot.done) {
        expect(sequences(reading.read)).toEqual(reading.expected)
        reading.snapshot.close()
        reading = undefined
      }

      if (!random.chance(0.15)) continue
      const state = { ...leader.table.state(), entries: new Map(leader.table.entries()) }
      if (random.chance(0.5)) follower.table.install(state)
      else follower.table.patch(state, new Map(follower.table.entries()))
      expectContents(follower, values, now)
    }
    expect(leader.evicted).toEqual(evicted)
  }
})

it('a request takes effect once, and its outcome is kept for exactly as long as its client may resend it', () => {
  for (const random of randomRuns(15)) {
    let table = Table.detached(reader, undefined)
    const clients = ['x', 'y'].map((client) => ({ client, floor: 0, next: 0, outcomes: new Map<number, Outcome>() }))
    let lastWrite: number | undefined

    for (let sequence = 1; sequence <= 60; sequence++) {
      const session = random.pick(clients)
      const { client, outcomes } = session
      const request = random.chance(0.6) ? session.next++ : random.below(session.next)
      const floor = Math.max(0, request - random.below(4))
      const writes = [{ key: 'k', bytes: new Uint8Array(), ttl: undefined, stale: 0, expected: undefined }]
      const operation = { kind: 'write', writes } as const
      const entry: LogEntry = { version: version(sequence), at: 0, client, request, floor, operation }
      session.floor = Math.max(session.floor, floor)

      const outcome = table.apply(entry)
      if (request >= session.floor && !outcomes.has(request)) {
        outcomes.set(request, outcome as Outcome)
        lastWrite = sequence
      }
      if (random.chance(0.1)) table = Table.detached(reader, table.state())

      const requests = Array.from({ length: session.next + 1 }, (_, i) => i)
      expect({
        outcome,
        lastWrite: table.read('k')?.version.sequence,
        kept: requests.filter((request) => table.outcome(client, request) !== undefined),
        over: requests.filter((request) => table.isOver(client, request)),
      }).toEqual({
        outcome: request < session.floor ? undefined : outcomes.get(request),
        lastWrite,
        kept: requests.filter((request) => request >= session.floor && outcomes.has(request)),
        over: requests.filter((request) => request < session.floor || outcomes.has(request)),
      })
    }
  }
})

it('a table forgets only its oldest sessions, however many clients come and go', () => {
  const table = Table.detached(reader, undefined)
  for (let i = 1; i <= 10_002; i++) {
    table.apply({ version: version(i), at: 0, client: `${i}`, request: 0, floor: 0, operation: { kind: 'none' } })
  }
  expect(['2', '3', '10002'].map((client) => table.isOver(client, 0))).toEqual([false, true, true])
})
