import { createHash, randomUUID } from 'node:crypto'
import { crc32 } from 'node:zlib'
import { openNotifyClient, type Sql } from '../../../cluster/strategies/postgres-client.ts'
import { readDatabase } from '../../../cluster/strategies/postgres-database.ts'
import type { KeyRange } from '../../../store/engine/engine.ts'
import {
  type ChangePage,
  type ConnectContext,
  type Heartbeat,
  isSharedKey,
  isWrite,
  NODE_PREFIX,
  Op,
  PAGE_ROWS,
  type Row,
  type ServerConnection,
  type ServerSessionState,
  type SessionRef,
  type WriteStep,
} from '../driver.ts'
import { type Installation, openInstallation, refusal } from './installation.ts'
import { PARALLEL_SUFFIX } from './parallel-commits.ts'
import { createStatements, REPLACED_STATE, type Statements } from './statements.ts'

/** A commit with more keys locks the whole store, because the server allows for only 64 locks per connection. */
export const MAX_KEY_LOCKS = 48
/** An index entry holds about 2,700 bytes, so the ID of a longer key is its beginning followed by its hash. */
const MAX_ID_BYTES = 1024

/** The SQLSTATEs for a missing schema, table, function, type or constraint, and for tables that have been replaced. */
const DROPPED_STATES = ['3F000', '42P01', '42883', '42704', '42P10', REPLACED_STATE]
/** The internal errors, which are never translated, for an object that is dropped while a statement waits for a lock. */
const DROPPED_WHILE_RUNNING = /^(cache lookup failed|could not open relation)/
/** A cancellation or a full notification queue can also strike after a procedure has committed. */
const AMBIGUOUS_STATES = ['57014', '54000']
/** The client's default, which is only safe on a direct connection. */
const MAX_PIPELINED_QUERIES = 100

const SETTINGS = `
  select pg_backend_pid(), current_setting('transaction_isolation'), current_setting('fsync'),
    current_setting('synchronous_commit')`

/** The first columns of the queries for rows. The client returns a `bigint` as a string. */
type Columns = readonly [Buffer | null, string, Buffer | number | null, string | null, string | null, string | null]

/** What the last heartbeat has shown about a session. */
interface SessionHints {
  /** If so, the statement for a single put would be a wasted request. */
  readonly hasWatchers: boolean
  readonly hasNodeKey: boolean
}

/** A pool of connections to the primary, and one more for notifications. */
export class PostgresConnection implements ServerConnection {
  readonly hasNotifications: boolean
  readonly #sql: Sql
  readonly #channel: string | null
  readonly #statements: Statements
  readonly #sessions = new Map<number, SessionHints>()

  private constructor(sql: Sql, installation: Installation, channel: string | undefined) {
    this.hasNotifications = channel !== undefined
    this.#sql = sql
    this.#channel = installation.isParallel ? `${channel ?? ''}${PARALLEL_SUFFIX}` : (channel ?? null)
    this.#statements = createStatements(installation)
  }

  /** Connects, checks the server's settings, and finds or creates the tables. */
  static async open(
    url: string,
    poolSize: number,
    schema: string | undefined,
    context: ConnectContext,
  ): Promise<PostgresConnection> {
    const database = await readDatabase(url).catch((error: Error) => {
      throw refusal(error.message)
    })
    if (database.ignored.length > 0)
      context.warn(`these connection settings are ignored: ${database.ignored.join(', ')}`)

    const channel = `tsunagi_${randomUUID().replaceAll('-', '')}`
    const listener = { onPayload: (id: string) => context.wake(Number(id)), onClose: () => context.lost() }
    const { sql } = await openNotifyClient(
      { ...database, pool: { max: poolSize, prepare: true, max_pipeline: 1 } },
      [channel, channel + PARALLEL_SUFFIX],
      listener,
      context,
    )

    const settings = await sql.unsafe(SETTINGS).values()
    const [pid, isolation, fsync, synchronousCommit] = settings[0] as [number, string, string, string]
    if (isolation !== 'read committed') {
      throw refusal(`default_transaction_isolation is '${isolation}': set it to 'read committed' for this role`)
    }
    for (const [name, value] of Object.entries({ fsync, synchronous_commit: synchronousCommit })) {
      if (value === 'off') context.warn(`${name} is off, so a crash of the server can lose acknowledged writes`)
    }

    // A pooler such as PgBouncer announces a made-up process ID. It may support neither LISTEN nor named statements,
    // and may lose the replies to pipelined queries.
    const isDirect = pid === settings.state.pid
    if (isDirect) sql.options.max_pipeline = MAX_PIPELINED_QUERIES
    return new PostgresConnection(sql, await openInstallation(sql, schema, context), isDirect ? channel : undefined)
  }

  async heartbeat(session: SessionRef, heartbeat: Heartbeat): Promise<ServerSessionState | undefined> {
    const { serial, leaseMs, cursor, prefixes } = heartbeat
    const hints = this.#sessions.get(session.id)
    // A crash or a restore may have rewound the sequence before this connection. Any floor moves versions to the clock.
    const floor = Math.max(heartbeat.floor, hints === undefined ? 1 : 0)
    const request = [cursor, serial, this.#channel, leaseMs, idArray(prefixes), floor]
    const nodeKey = [Buffer.from(NODE_PREFIX + session.id), hints?.hasNodeKey ?? false]
    const [row] = await this.#query(this.#statements.heartbeat, [...sessionParameters(session), ...request, ...nodeKey])
    if (row === undefined) return undefined

    const [state, hasNodeKey] = row as [ServerSessionState & SessionHints, boolean]
    if (leaseMs === 0) this.#sessions.delete(session.id)
    else this.#sessions.set(session.id, { hasWatchers: state.hasWatchers, hasNodeKey })
    return state
  }

  async commit(session: SessionRef, serial: number, steps: readonly WriteStep[]): Promise<string | undefined> {
    const put = steps[1] as WriteStep
    if (steps.length === 2 && isPlainPut(put) && !this.#sessions.get(session.id)?.hasWatchers) {
      const write = [keyLock(put.key), Buffer.from(put.key), put.value, put.ttl ?? null, put.stale]
      const [row] = await this.#query(this.#statements.singlePut, [...sessionParameters(session), serial, ...write])
      if (row !== undefined) return `${row[0]},`
    }

    const keyLocks = new Set(steps.flatMap(({ op, key }) => (op === Op.begin ? [] : [keyLock(key)])))
    const locks = keyLocks.size > MAX_KEY_LOCKS ? null : `{${[...keyLocks].sort((a, b) => a - b)}}`
    const isShared = steps.some((step) => isWrite(step) && isSharedKey(step.key))
    const parameters = [...sessionParameters(session), serial, `{${steps.map(stepLiteral)}}`, locks, isShared]
    const rows = await this.#query(this.#statements.commit, parameters).catch((error: NodeJS.ErrnoException) => {
      // Without its code, the error is not a refusal. The commit is sent again, and applies once.
      throw AMBIGUOUS_STATES.includes(error.code ?? '') ? new Error(error.message) : error
    })
    return (rows[0]?.[0] as string | null) ?? undefined
  }

  async get(store: string, keys: readonly string[]): Promise<Row[]> {
    return (await this.#query(this.#statements.get, [store, idArray(keys)])).map(toRow)
  }

  async scan(store: string, prefix: string, after: string | undefined, withValues: boolean): Promise<Row[]> {
    // The byte after this part of an ID still belongs to the key, and UTF-8 never contains 0xff.
    const start = Buffer.from(prefix).subarray(0, MAX_ID_BYTES - 1)
    const from = after === undefined ? start : idAfter(after)
    const parameters = [store, from, Buffer.concat([start, Buffer.of(0xff)]), PAGE_ROWS]
    return (await this.#query(this.#statements[withValues ? 'scanValues' : 'scanSizes'], parameters)).map(toRow)
  }

  async range(store: string, { start, end, reverse, limit }: KeyRange): Promise<Row[]> {
    // A caller continues after a key by appending U+0000, which must not change the hash of a long key.
    const from = start.endsWith('\0') ? idAfter(start.slice(0, -1)) : toId(Buffer.from(start))
    const parameters = [store, from, toId(Buffer.from(end)), Math.min(limit, PAGE_ROWS)]
    return (await this.#query(this.#statements[reverse ? 'scanBackward' : 'scanValues'], parameters)).map(toRow)
  }

  async changes(session: SessionRef, cursor: number, prefixes: readonly string[]): Promise<ChangePage | undefined> {
    const rows = await this.#query(this.#statements.changes, [...sessionParameters(session), cursor, idArray(prefixes)])
    if (rows[0] === undefined) return undefined
    const [last, hasMore] = rows[0].slice(-2)
    return { rows: rows[0][0] === null ? [] : rows.map(toRow), cursor: Number(last), hasMore: hasMore === true }
  }

  async #query(text: string, parameters: readonly unknown[]): Promise<readonly (readonly unknown[])[]> {
    try {
      return await this.#sql.unsafe(text, parameters, { prepare: this.hasNotifications }).values()
    } catch (error) {
      // This is not a refusal, so the pool reconnects, and calls wait until the installation is complete again.
      const { code = '', message } = error as NodeJS.ErrnoException
      const isDropped = DROPPED_STATES.includes(code) || DROPPED_WHILE_RUNNING.test(message)
      throw isDropped ? new Error('its tables have been dropped or restored') : error
    }
  }
}

function sessionParameters({ store, id, joined, acknowledged }: SessionRef): unknown[] {
  return [store, id, joined, acknowledged.heartbeat, acknowledged.commit]
}

function isPlainPut({ op, key, isEphemeral }: WriteStep): boolean {
  return op === Op.put && !isEphemeral && !isSharedKey(key) && Buffer.byteLength(key) <= MAX_ID_BYTES
}

/** The numbers below 3 identify other locks. */
function keyLock(key: string): number {
  return (crc32(key) >>> 2) + 3
}

function toId(key: Buffer): Buffer {
  if (key.length <= MAX_ID_BYTES) return key
  return Buffer.concat([key.subarray(0, MAX_ID_BYTES), createHash('sha256').update(key).digest()])
}

function idAfter(key: string): Buffer {
  return Buffer.concat([toId(Buffer.from(key)), Buffer.of(0)])
}

/** Formats a `bytea[]` parameter. */
function idArray(keys: readonly string[]): string {
  return `{${keys.map((key) => `"\\\\x${toId(Buffer.from(key)).toString('hex')}"`)}}`
}

/** Formats an element of a `tsunagi_step[]` parameter. The array and the row each double the backslash of a `bytea`. */
function stepLiteral({ op, key, value, number, ttl, stale, isEphemeral }: WriteStep): string {
  const hex = (bytes: Buffer | undefined): string => (bytes === undefined ? '' : `\\\\\\\\x${bytes.toString('hex')}`)
  const bytes = Buffer.from(key)
  const id = toId(bytes)
  return `"(${[op, hex(id), hex(id === bytes ? undefined : bytes), hex(value), number, ttl, stale, isEphemeral]})"`
}

function toRow(columns: readonly unknown[]): Row {
  const [key, version, value, staleAt, expiresAt, owner] = columns as Columns
  const optional = (text: string | null): number | undefined => (text === null ? undefined : Number(text))
  return {
    key: String(key),
    version: Number(version),
    value: value ?? undefined,
    staleAt: optional(staleAt),
    expiresAt: optional(expiresAt),
    owner: optional(owner),
  }
}
