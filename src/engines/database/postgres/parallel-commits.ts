// The objects that let commits share disk flushes.
//
// A commit holds its locks until it is flushed, so these commits only share the log's lock. They are still durable before
// anyone sees them, but become visible in any order. Readers restore the order: a commit locks its first version before
// any higher version is issued, and a reader waits for the locks of all versions in a page before it reads the page.
// While a store has a session without `PARALLEL_SUFFIX`, which does not wait, commits take the log's lock exclusively.

import { PAGE_BYTES, PAGE_ROWS } from '../driver.ts'
import { COMMIT_VARIABLES, FUNCTION_SETTINGS, LOCK_KEYS, NEXT_VERSION, RUN_STEPS } from './functions.ts'

/** Ends the channel of a session that waits for versions. By itself, it marks such a session that cannot be notified. */
export const PARALLEL_SUFFIX = '_v2'

/**
 * A receipt records a session's last commit. An open transaction keeps all old versions of that row, and a lookup would
 * visit each of them, so the row moves to a new index key after this many commits.
 */
export const BUCKET_COMMITS = 32

/** Stores share one sequence, so a page can span any number of versions. Beyond this, a reader waits for all commits. */
const MAX_AWAITED_VERSIONS = 1024
/** The server allows for only 64 locks per connection. */
const LOCKS_AT_ONCE = 32

/** Matches the session's receipt `r`, unless the server has lost the acknowledged commit. */
export const IS_RECEIPT = `r.store = $1 and r.joined = $3 and r.bucket >= $5::bigint / ${BUCKET_COMMITS} and r.last_commit >= $5`

/** Whether the server has the acknowledged commit of the session `s`, which may predate its receipt. */
export const hasReceipt = (prefix: string): string =>
  `(s.last_commit >= $5 or exists (select from ${prefix}tsunagi_receipts r where ${IS_RECEIPT}))`

// The queries for the change log take the same parameters as `Statements.changes`.

/** Whether the log still reaches the node's cursor. Rows are trimmed only up to the `log_cursor` of its session `s`. */
export const hasCursor = (prefix: string): string =>
  `(s.log_cursor >= $6 or exists (select from ${prefix}tsunagi_changes where store = $1 and version = $6))`

/** Selects the version at which the next page ends, and whether more rows follow. */
const PAGE_END = `
  select coalesce(max(version) filter (where bytes_before < ${PAGE_BYTES}), $6) as last,
    count(*) = ${PAGE_ROWS} or max(bytes_before) >= ${PAGE_BYTES} as has_more
  from (
    select version, sum(bytes) over (order by version rows unbounded preceding) - bytes as bytes_before
    from (
      select version, coalesce(length(value), 0) as bytes
      from tsunagi_changes where store = $1 and version > $6 order by 1 limit ${PAGE_ROWS}
    ) sizes
  ) versions`

/** Selects the rows of a page, or one without a key if it is empty. Selects nothing unless the session `s` is intact. */
const pageRows = (end: string, hasLastCommit: string): string => `
  select coalesce(long_key, c.id), version, value, stale_at, expires_at, owner, last, has_more
  from tsunagi_sessions s cross join (${end}) page
    left join tsunagi_changes c on c.store = $1 and version > $6 and version <= last
      and exists (select from unnest($7::bytea[]) prefix where substr(c.id, 1, length(prefix)) = prefix)
  where s.store = $1 and s.id = $2 and joined = $3 and heartbeat >= $4 and ${hasLastCommit} and ${hasCursor('')}
  order by version, ordinal`

const versionLock = (version: string): string => `store_lock, (-2 - ${version} % ${2 ** 30})::integer`

/** Rolling back a block releases its locks. Unlike session locks, they cannot leak if the statement is canceled. */
export const waitFor = (locks: string): string =>
  `begin perform ${locks}; raise no_data_found; exception when no_data_found then null; end;`

const SESSION_PARAMETERS =
  'p_store text, p_session bigint, p_joined bigint, p_last_heartbeat bigint, p_last_commit bigint'
export const COMMIT_PARAMETERS = `${SESSION_PARAMETERS},
  p_serial bigint, p_steps_text text, p_key_locks integer[], p_is_shared boolean, p_entries oid`

/** Applies a commit. `p_row_timeout` limits waits for rows (see `awaitRowsBlock`), and `pollers` lists the followers without a channel. */
const APPLY_FUNCTION = `create function tsunagi_apply_v5(
  ${COMMIT_PARAMETERS}, p_row_timeout text,
  out reply text, out channels text[], out sessions bigint[], out pollers text
) language plpgsql ${FUNCTION_SETTINGS} as $$
declare
  ${COMMIT_VARIABLES}
  p_steps tsunagi_step[]; receipt record; peer record; is_ordered boolean := false; first_version bigint;
begin
  lock table tsunagi_entries in row exclusive mode;
  if to_regclass('tsunagi_entries') <> p_entries then return; end if;
  p_steps := p_steps_text;
  ${LOCK_KEYS}

  select last_commit, last_results, s.is_live and server_start = pg_postmaster_start_time() as is_usable, base, has_watchers
  into state from tsunagi_sessions s
  where store = p_store and id = p_session and joined = p_joined and heartbeat >= p_last_heartbeat;
  if not found then return; end if;

  select last_commit, last_results into receipt from tsunagi_receipts r where ${IS_RECEIPT};
  if not found then
    if state.last_commit < p_last_commit then return; end if;
    -- This is the session's first commit here. Its lock keeps a repeated request from adding a second receipt.
    perform from tsunagi_sessions where store = p_store and id = p_session for update;
    select last_commit, last_results into receipt from tsunagi_receipts r where ${IS_RECEIPT};
    if not found then
      delete from tsunagi_receipts where store = p_store and joined in (
        select joined from tsunagi_receipts where store = p_store
          and joined not in (select joined from tsunagi_sessions where store = p_store and id <> p_session)
        for update skip locked);
      insert into tsunagi_receipts
      values (p_store, p_joined, state.last_commit / ${BUCKET_COMMITS}, state.last_commit, state.last_results)
      returning last_commit, last_results into receipt;
    end if;
  end if;
  if receipt.last_commit = p_serial then reply := receipt.last_results; end if;
  if receipt.last_commit >= p_serial or not state.is_usable then return; end if;

  if state.has_watchers or p_is_shared then
    for peer in select id, channel, p_is_shared or ''::bytea = any(prefixes) or exists (
        select from unnest(prefixes) prefix, unnest(p_steps) s
        where s.op not in ('b', 'c') and substr(s.id, 1, length(prefix)) = prefix) as follows
      from tsunagi_sessions where store = p_store
    loop
      is_ordered := is_ordered or right(peer.channel, ${PARALLEL_SUFFIX.length}) is distinct from '${PARALLEL_SUFFIX}';
      is_logged := is_logged or peer.follows;
      if peer.follows and peer.id <> p_session and peer.channel <> '${PARALLEL_SUFFIX}' then
        channels := array_append(channels, peer.channel);
        sessions := array_append(sessions, peer.id);
      elsif peer.follows and peer.id <> p_session and peer.channel = '${PARALLEL_SUFFIX}' then
        pollers := concat_ws(',', pollers, peer.id);
      end if;
    end loop;
  end if;

  if is_logged and is_ordered then ignored := pg_advisory_xact_lock(store_lock, 1);
  elsif is_logged then
    ignored := pg_advisory_xact_lock_shared(store_lock, 1);
    -- If a higher version was issued before this one was locked, a reader may already have passed it.
    loop
      first_version := ${NEXT_VERSION};
      continue when not pg_try_advisory_xact_lock(${versionLock('first_version')});
      exit when first_version = state.base + pg_sequence_last_value('tsunagi_versions');
    end loop;
  end if;
  ignored := set_config('lock_timeout', p_row_timeout, true);
  ${RUN_STEPS}

  reply := array_to_string(results, ',');
  -- The session may have abandoned this commit, and the next one has run in parallel if it has other keys.
  update tsunagi_receipts r set bucket = p_serial / ${BUCKET_COMMITS}, last_commit = p_serial, last_results = reply
  where ${IS_RECEIPT} and last_commit < p_serial;
end $$;`

/** The statements that create the objects, by name. */
export const PARALLEL_OBJECTS = {
  tsunagi_receipts: `create table tsunagi_receipts (
  store text collate "C", joined bigint, bucket bigint, last_commit bigint not null, last_results text,
  primary key (store, joined, bucket)
) with (fillfactor = 20);`,

  tsunagi_changes_v2: `create function tsunagi_changes_v2(
  ${SESSION_PARAMETERS},
  p_cursor bigint, p_prefixes bytea[]
) returns table (
  key bytea, version bigint, value bytea, stale_at bigint, expires_at bigint, owner bigint, last bigint, has_more boolean
) language plpgsql ${FUNCTION_SETTINGS} as $$
#variable_conflict use_column
declare
  store_lock integer := hashtext(p_store);
  page_end bigint; is_partial boolean; awaited bigint := p_cursor + 1;
begin${PAGE_END} into page_end, is_partial;

  if page_end - p_cursor > ${MAX_AWAITED_VERSIONS} then
    ${waitFor('pg_advisory_xact_lock(store_lock, 1)')}
  else
    while awaited < page_end loop
      ${waitFor(`pg_advisory_xact_lock_shared(${versionLock('v')})
        from generate_series(awaited, least(awaited + ${LOCKS_AT_ONCE}, page_end) - 1) v`)}
      awaited := awaited + ${LOCKS_AT_ONCE};
    end loop;
  end if;

  return query${pageRows('select page_end as last, is_partial as has_more', hasReceipt(''))};
end $$;`,

  tsunagi_apply_v5: APPLY_FUNCTION,
}
