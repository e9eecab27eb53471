import { PAGE_BYTES } from '../driver.ts'
import { NOW } from './functions.ts'
import type { Installation } from './installation.ts'
import { BUCKET_COMMITS, hasCursor, hasReceipt, IS_RECEIPT, waitFor } from './parallel-commits.ts'
import { identifier, literal } from './schema.ts'

/** Plain SQL cannot raise an error, so a statement divides by zero if a restore has replaced the tables. */
export const REPLACED_STATE = '22012'

/** The error of {@link Statements.commitAndNotify} if `statement_timeout` is set: a duration has a unit unless it is 0. */
export const HAS_TIMEOUT_STATE = '22P02'

/** How long a request may wait for a lock while it holds others. */
const LOCK_TIMEOUT = '500ms'
/** How long a commit may wait for a row. It already has the locks of its keys, so only another program can hold the row. */
const ROW_TIMEOUT = '5ms'

/**
 * Another client of a pooler can leave a stricter isolation level on a connection, whose snapshot would predate the
 * statement's locks. The statement then asks for a setting that does not exist, and the error quotes its name.
 */
const IS_READ_COMMITTED = `current_setting(case current_setting('transaction_isolation')
  when 'read committed' then 'transaction_isolation'
  else 'the isolation level must be read committed, but a client of the pooler has changed it' end) <> ''`

const IS_LIVE = `coalesce(expires_at > ${NOW}, true)`

/**
 * The statements for one installation, with their parameters. A session is five parameters: the store, its ID, `joined`,
 * and the serials of its last acknowledged heartbeat and commit. A server that has lost either one yields no result.
 */
export interface Statements {
  /** Session, cursor, serial, channel, lease, prefixes, floor, the node's key, and whether that key existed last time. */
  readonly heartbeat: string
  /** Session without its last commit, and a `CleanupPosition`. */
  readonly cleanup: string
  /**
   * Session, serial, steps, key locks, and whether a key is shared. It also returns the parameters of `notify`, and
   * the sessions that poll.
   */
  readonly commit: string
  /** Channels and sessions. */
  readonly notify: string
  /**
   * Does the work of `commit` and `notify` in one request. It also takes a cursor and prefixes, and does the work of
   * `changes` unless they are null.
   *
   * The procedure commits while its statement is running, so a `statement_timeout` would cancel the wait for a synchronous
   * standby, which acknowledges the commit. The statement therefore fails beforehand if there is such a timeout.
   */
  readonly commitAndNotify: string
  /** Returns a statement that waits until these rows are unlocked, without taking any of the store's locks. */
  awaitRows(store: string, ids: readonly Buffer[]): string
  /**
   * Session, serial, key lock, key, value, TTL and stale time. The most common commit, one unconditional put that no
   * node follows, costs half as much as a plain statement. It returns the version, or no row if `commit` is needed. Its
   * snapshot predates its locks, but the rows that it locks are checked again if another transaction has updated them.
   */
  readonly singlePut: string
  /** Session, cursor and prefixes. */
  readonly changes: string
  /** Store and IDs. A value is null if it does not fit in the reply. */
  readonly get: string
  /** Store and ID. */
  readonly getOne: string
  /** Store, the range of IDs, and the maximum number of rows. */
  readonly scanValues: string
  readonly scanSizes: string
  /** Store. */
  readonly liveSessions: string
  /**
   * The same, with arrays of bounds. A row ends with the number of its range, from 1. The ranges share their limit,
   * because the planner would otherwise expect to read a fixed share of the table for each.
   */
  readonly ranges: string
  readonly rangesBackward: string
}

/** @param lockTimeout a value for the server's `lock_timeout`, which replaces both default timeouts */
export function createStatements(installation: Installation, lockTimeout: string | undefined): Statements {
  const { schema, entriesOid } = installation
  const prefix = `${identifier(schema)}.`
  const [entries, sessions] = [`${prefix}tsunagi_entries`, `${prefix}tsunagi_sessions`]
  const searchPath = literal(identifier(schema))

  // This is evaluated during planning, which is repeated when the table is dropped.
  const isSameTable = `1 / (${literal(entries)}::regclass = ${entriesOid}::oid)::integer = 1`
  // `pg_restore --clean` locks the entries first. Doing the same avoids deadlocks with it.
  const oneRow = `(select) one left join ${entries} on false`
  // The settings end with the transaction, so they do not affect the other clients of a pooler.
  const limitsWaits = `${IS_READ_COMMITTED} and set_config('lock_timeout', ${literal(lockTimeout ?? LOCK_TIMEOUT)}, true) <> ''`
  const rowTimeout = literal(lockTimeout ?? ROW_TIMEOUT)
  const isConfigured = `${limitsWaits} and set_config('search_path', ${searchPath}, true) <> ''`
  const canCall = `${isSameTable} and ${isConfigured}`
  const constants = `${entriesOid}::oid, ${rowTimeout}`

  const isSession = 's.store = $1 and s.id = $2 and s.joined = $3'
  const isIntact = `s.heartbeat >= $4 and ${hasReceipt(prefix)}`
  const hasNodeKey = `exists (select from ${entries} where store = $1 and id = $12)`
  // A node's key is only deleted when its session expires. Otherwise, someone has emptied the table.
  const isEmptied = `$13 and s.is_live and s.heartbeat = $4 and not ${hasNodeKey}`
  // The snapshot predates the heartbeat, so it can show a key that has expired since.
  const keepsNodeKey = `${hasNodeKey} and exists (
    select from ${sessions} s where ${isSession} and is_live and deadline > ${NOW})`

  const canPut = `${isSameTable} and ${isSession} and s.heartbeat >= $4 and is_live and not has_watchers
    and server_start = pg_postmaster_start_time()
    and case when ${limitsWaits}
      then pg_advisory_xact_lock_shared(hashtext($1), 0)::text || pg_advisory_xact_lock(hashtext($1), $7)::text = '' end`
  const receipt = `last_commit = $6, last_results = (base + nextval(${literal(`${prefix}tsunagi_versions`)}))::text || ','`
  const claim = `update ${prefix}tsunagi_receipts r set ${receipt}, bucket = $6 / ${BUCKET_COMMITS}
      from (select base from ${sessions} s where ${canPut} for share) s where ${IS_RECEIPT}`

  const columns = (value: string): string =>
    `coalesce(long_key, id), version, case when ${IS_LIVE} then ${value} end, stale_at, expires_at, owner`
  // Without current statistics, as after an import, the planner expects fewer rows than the limit, and would sort the
  // whole range for every page. It cannot see the value of the inner limit, so it assumes that only the first rows are
  // needed, and follows the index. The outer limit keeps the estimated cost low, which avoids JIT compilation.
  const page = (order: string, from: string, to: string): string => `(
    select *, sum(length(value)) over (order by ${order} rows unbounded preceding) - length(value) as bytes_before
    from (
      select * from ${entries} where ${isSameTable} and store = $1 and id >= ${from} and id < ${to}
      order by ${order} limit (select $4::bigint)
    ) sorted order by ${order} limit $4
  ) page`
  const scan = (value: string, maxBytes: number): string => `
    select ${columns(value)} from ${page('id', '$2', '$3')} where bytes_before < ${maxBytes} order by id`
  const share = `${PAGE_BYTES} / cardinality($2::bytea[])`
  const ranges = (order: string): string => `
    select ${columns(`case when length(value) <= ${share} then value else '' end`)}, n
    from unnest($2::bytea[], $3::bytea[]) with ordinality r (from_id, to_id, n),
      lateral ${page(order, 'from_id', 'to_id')}
    where bytes_before < ${share} order by n, ${order}`

  return {
    heartbeat: `
      select ${prefix}tsunagi_heartbeat_v4($1, $2, $7, $8, $9, $6, $10, $11),
        ${keepsNodeKey}
      from ${oneRow} where ${canCall} and not exists (
        select from ${sessions} s where ${isSession} and (not (${isIntact} and ${hasCursor(prefix)}) or ${isEmptied}))`,
    // A cleanup issues a version, which is only safe once a heartbeat has noticed any restart of the server. After a
    // pause, it also leaves the next heartbeat a chance to save the node's own session.
    cleanup: `select ${prefix}tsunagi_cleanup_v4($1, $5, $6, $7) from ${oneRow} where ${canCall} and exists (
        select from ${sessions} s where ${isSession} and s.heartbeat >= $4 and is_live and deadline > ${NOW}
          and server_start = pg_postmaster_start_time())`,
    commit: `select reply, channels::text, sessions::text, pollers from ${prefix}tsunagi_apply_v5(
        case when ${isConfigured} then $1::text end, $2, $3, $4, $5, $6, $7, $8, $9, ${constants})`,
    notify: 'select pg_notify(channel, id) from unnest($1::text::text[], $2::text::text[]) woken (channel, id)',
    commitAndNotify: `call ${prefix}tsunagi_commit_v5($1, $2, $3, $4, $5, $6, $7, $8, $9, ${constants},
        case when current_setting('statement_timeout')::integer = 0 and ${limitsWaits} then ${searchPath} end,
        $10, $11, null, null, null)`,
    awaitRows: (store, ids) => `do ${literal(awaitRowsBlock(entries, limitsWaits, store, ids))}`,
    singlePut: `
      with claimed as (
        ${claim} and last_commit < $6 returning rtrim(last_results, ',')::bigint as version, ${NOW} + $10 as stale_at)
      insert into ${entries} select $1, $8, null, version, $9, stale_at, stale_at + $11 from claimed
      where set_config('lock_timeout', ${rowTimeout}, true) <> ''
      on conflict (store, id) do update set version = excluded.version, value = excluded.value,
        stale_at = excluded.stale_at, expires_at = excluded.expires_at, owner = null
      returning version`,
    changes: `select c.* from ${oneRow}, ${prefix}tsunagi_changes_v2(case when ${canCall} then $1::text end, $2, $3, $4, $5, $6, $7) c`,
    // Without current statistics, `id = any($2)` would scan the whole store. The limit keeps each key a separate lookup.
    // The subquery hides the array's length, or the server would plan the statement again for every short array.
    get: `
      select coalesce(long_key, id), version,
        case when id = ($2::bytea[])[1] or sum(length(value)) over (rows unbounded preceding) <= ${PAGE_BYTES} then value end,
        stale_at, expires_at, owner
      from unnest((select $2::bytea[])) wanted,
        lateral (select * from ${entries} where ${isSameTable} and store = $1 and id = wanted limit 1) entry
      where ${IS_LIVE}`,
    getOne: `
      select coalesce(long_key, id), version, value, stale_at, expires_at, owner
      from ${entries} where ${isSameTable} and store = $1 and id = $2 and ${IS_LIVE}`,
    liveSessions: `select id from ${sessions} where store = $1 and is_live and deadline > ${NOW}`,
    scanValues: scan('value', PAGE_BYTES),
    ranges: ranges('id'),
    rangesBackward: ranges('id desc'),
    scanSizes: scan('length(value)', Number.MAX_SAFE_INTEGER),
  }
}

/**
 * Returns a PL/pgSQL block that waits for each row in turn, and holds none of them while it waits for the next.
 *
 * An entry that another program has locked must delay nobody but its writers. A request that waited for the row would
 * hold the store's locks meanwhile, and all nodes would queue behind it. So cleanups skip the row, and a commit gives up
 * at once and then waits here, without any lock.
 */
function awaitRowsBlock(entries: string, limitWaits: string, store: string, ids: readonly Buffer[]): string {
  const storeName = `convert_from(decode('${Buffer.from(store).toString('hex')}', 'hex'), 'UTF8')`
  return `declare hex_id text; begin
    perform ${limitWaits};
    foreach hex_id in array '{${ids.map((id) => `"${id.toString('hex')}"`)}}'::text[] loop
      ${waitFor(`from ${entries} where store = ${storeName} and id = decode(hex_id, 'hex') for update`)}
    end loop;
  end`
}
