import { createHash, randomUUID } from 'node:crypto'
import { crc32 } from 'node:zlib'
import { openNotifyClient, readDatabase, type Sql } from '../../cluster/strategies/postgres-database.ts'
import { StoreError } from '../../engine/store-error.ts'
import {
  type ChangePage,
  type ConnectContext,
  type Connection,
  FORMAT_VERSION,
  type Heartbeat,
  isSharedKey,
  isWrite,
  Op,
  PAGE_BYTES,
  PAGE_ROWS,
  type Row,
  type SessionRef,
  type SessionState,
  type Step,
} from '../driver.ts'
import { NOW, SCHEMA, SINGLE_PUT } from './schema.ts'

/** A commit with more keys locks the whole store, because the server allows for only 64 locks per connection. */
export const MAX_KEY_LOCKS = 48
/** An index entry holds about 2,700 bytes, so the ID of a longer key is its beginning followed by its hash. */
const MAX_ID_BYTES = 1024

const UNDEFINED_TABLE = '42P01'
const INSUFFICIENT_PRIVILEGE = '42501'

const COMMIT = 'select tsunagi_commit($1, $2, $3, $4, $5, $6, $7)'
const HEARTBEAT = 'select tsunagi_heartbeat($1, $2, $3, $4, $5, $6, $7, $8)'
const IS_LIVE = `coalesce(expires_at > ${NOW}, true)`
const GET = `
  select coalesce(long_key, id), version, value, stale_at, expires_at, owner
  from tsunagi_entries where store = $1 and id = any($2) and ${IS_LIVE}`
const scanQuery = (value: string, maxBytes: number): string => `
  select coalesce(long_key, id), version, case when ${IS_LIVE} then ${value} end, stale_at, expires_at, owner
  from (
    select *, sum(length(value)) over (order by id rows unbounded preceding) - length(value) as bytes_before
    from tsunagi_entries where store = $1 and id >= $2 and id < $3 order by id limit ${PAGE_ROWS}
  ) page where bytes_before < ${maxBytes} order by id`
const SCAN_VALUES = scanQuery('value', PAGE_BYTES)
const SCAN_SIZES = scanQuery('length(value)', Number.MAX_SAFE_INTEGER)
const CHANGES = `
  with page as (
    select coalesce(max(version) filter (where bytes_before < ${PAGE_BYTES}), $4) as last,
      count(*) = ${PAGE_ROWS} or max(bytes_before) >= ${PAGE_BYTES} as has_more
    from (
      select version, sum(bytes) over (order by version rows unbounded preceding) - bytes as bytes_before
      from (
        select version, coalesce(length(value), 0) as bytes
        from tsunagi_changes where store = $1 and version > $4 order by 1 limit ${PAGE_ROWS}
      ) sizes
    ) versions)
  select coalesce(long_key, c.id), version, value, stale_at, expires_at, owner, last, has_more
  from tsunagi_sessions s cross join page left join tsunagi_changes c on c.store = $1 and version > $4 and version <= last
    and exists (select from unnest($5::bytea[]) prefix where substr(c.id, 1, length(prefix)) = prefix)
  where s.store = $1 and s.id = $2 and joined = $3 order by version, ordinal`
const SETTINGS = `
  select pg_backend_pid(), current_setting('transaction_isolation'), current_setting('fsync'),
    current_setting('synchronous_commit')`

/** The first columns of the queries above. The client returns a `bigint` as a string. */
type Columns = readonly [Buffer | null, string, Buffer | number | null, string | null, string | null, string | null]

/** A pool of connections to the primary, and one more for notifications. */
export class PostgresConnection implements Connection {
  readonly hasNotifications: boolean
  readonly #sql: Sql
  readonly #channel: string
  /** The stores that had watchers at their last heartbeat, so that {@link SINGLE_PUT} would be a wasted request. */
  readonly #watched = new Set<string>()

  private constructor(sql: Sql, channel: string, isDirect: boolean) {
    this.hasNotifications = isDirect
    this.#sql = sql
    this.#channel = channel
  }

  /** Connects, checks the server's settings, and creates the schema if it is missing. */
  static async open(url: string, poolSize: number, context: ConnectContext): Promise<PostgresConnection> {
    const database = await readDatabase(url).catch((error: Error) => {
      throw refusal(error.message)
    })
    const channel = `tsunagi_${randomUUID().replaceAll('-', '')}`
    const listener = { onPayload: (id: string) => context.wake(Number(id)), onClose: () => context.lost() }
    const { sql } = await openNotifyClient(
      { ...database, pool: { max: poolSize, prepare: true } },
      [channel],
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

    // A pooler such as PgBouncer announces a made-up process ID. It may support neither LISTEN nor named statements.
    const connection = new PostgresConnection(sql, channel, pid === settings.state.pid)
    await connection.#checkSchema()
    return connection
  }

  async heartbeat({ store, id }: SessionRef, heartbeat: Heartbeat): Promise<SessionState> {
    const { serial, leaseMs, cursor, prefixes, floor } = heartbeat
    const channel = this.hasNotifications ? this.#channel : null
    const rows = await this.#query(HEARTBEAT, [store, id, serial, channel, leaseMs, cursor, idArray(prefixes), floor])
    const state = rows[0]?.[0] as (SessionState & { readonly hasWatchers: boolean }) | null
    if (state?.hasWatchers) this.#watched.add(store)
    else this.#watched.delete(store)
    return state as SessionState
  }

  async commit({ store, id, joined }: SessionRef, serial: number, steps: readonly Step[]): Promise<string | undefined> {
    const put = steps[1] as Step
    if (steps.length === 2 && isPlainPut(put) && !this.#watched.has(store)) {
      const write = [keyLock(put.key), Buffer.from(put.key), put.value, put.ttl ?? null, put.stale]
      const [row] = await this.#query(SINGLE_PUT, [store, id, joined, serial, ...write])
      if (row !== undefined) return `${row[0]},`
    }

    const keyLocks = new Set(steps.flatMap(({ op, key }) => (op === Op.begin ? [] : [keyLock(key)])))
    const locks = keyLocks.size > MAX_KEY_LOCKS ? null : `{${[...keyLocks].sort((a, b) => a - b)}}`
    const isShared = steps.some((step) => isWrite(step) && isSharedKey(step.key))
    const rows = await this.#query(COMMIT, [store, id, joined, serial, `{${steps.map(stepLiteral)}}`, locks, isShared])
    return (rows[0]?.[0] as string | null) ?? undefined
  }

  async get(store: string, keys: readonly string[]): Promise<Row[]> {
    return (await this.#query(GET, [store, idArray(keys)])).map(toRow)
  }

  async scan(store: string, prefix: string, after: string | undefined, withValues: boolean): Promise<Row[]> {
    // The byte after this part of an ID still belongs to the key, and UTF-8 never contains 0xff.
    const start = Buffer.from(prefix).subarray(0, MAX_ID_BYTES - 1)
    const from = after === undefined ? start : Buffer.concat([toId(Buffer.from(after)), Buffer.of(0)])
    const parameters = [store, from, Buffer.concat([start, Buffer.of(0xff)])]
    return (await this.#query(withValues ? SCAN_VALUES : SCAN_SIZES, parameters)).map(toRow)
  }

  async changes(session: SessionRef, cursor: number, prefixes: readonly string[]): Promise<ChangePage | undefined> {
    const rows = await this.#query(CHANGES, [session.store, session.id, session.joined, cursor, idArray(prefixes)])
    if (rows[0] === undefined) return undefined
    const [last, hasMore] = rows[0].slice(-2)
    return { rows: rows[0][0] === null ? [] : rows.map(toRow), cursor: Number(last), hasMore: hasMore === true }
  }

  #query(text: string, parameters: readonly unknown[] = []): Promise<readonly (readonly unknown[])[]> {
    return this.#sql.unsafe(text, parameters, { prepare: this.hasNotifications }).values()
  }

  async #checkSchema(): Promise<void> {
    const readVersion = async () => (await this.#query('select version from tsunagi_format'))[0]?.[0]
    try {
      const version = await readVersion().catch(async (error: NodeJS.ErrnoException) => {
        if (error.code !== UNDEFINED_TABLE) throw error
        await this.#query(SCHEMA)
        return readVersion()
      })
      if (version !== FORMAT_VERSION) throw refusal(`its tables have format ${version}: upgrade Tsunagi on this node`)
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException
      if (code !== INSUFFICIENT_PRIVILEGE) throw error
      throw refusal(`${message}: grant the role CREATE on the schema, or access to the existing tsunagi_* objects`)
    }
  }
}

function refusal(message: string): StoreError {
  return new StoreError('ERR_STORE_REFUSED', message)
}

function isPlainPut({ op, key, isEphemeral }: Step): boolean {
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

/** Formats a `bytea[]` parameter. */
function idArray(keys: readonly string[]): string {
  return `{${keys.map((key) => `"\\\\x${toId(Buffer.from(key)).toString('hex')}"`)}}`
}

/** Formats an element of a `tsunagi_step[]` parameter. The array and the row each double the backslash of a `bytea`. */
function stepLiteral({ op, key, value, number, ttl, stale, isEphemeral }: Step): string {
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
