// Separates renewing a lease from removing what has expired. While another program holds a snapshot, as `pg_dump` does,
// the indexes keep an entry for every deleted row, and a scan without a lower bound visits them all. A renewal therefore
// scans no such index, and a cleanup continues where the node's last one stopped.
//
// A renewal needs none of the store's locks, because the session's row decides a race with its expiry. If the renewal
// updates the row first, the cleanup rechecks it and finds the new deadline. If the cleanup does, the renewal finds a
// session that is no longer live, and fails.

import { type CleanupOutcome, PAGE_ROWS, SESSION_RETENTION_MS } from '../driver.ts'
import { FUNCTION_SETTINGS, NOW } from './functions.ts'

/** Values are removed with a short delay, so that one cleanup collects many of them. */
const REMOVAL_DELAY_MS = 250
/** Once a value is this overdue, a cleanup waits for the store's lock, so that steady writers cannot starve it. */
const OVERDUE_MS = 1000

/** A condition on the session `s`: it has expired, but another program had locked some of its rows (see `awaitRowsBlock`). */
const HAS_LEFTOVERS = '(not s.is_live and exists (select from tsunagi_entries where store = p_store and owner = s.id))'

/** A session that ends itself leaves no record, so nothing would remove its rows later. It retries, or expires. */
const CHECK_OWN_ROWS = `
    if p_lease_ms = 0 and exists (select from tsunagi_entries where store = p_store and owner = p_session) then
      raise lock_not_available using message = 'another transaction has locked an ephemeral key';
    end if;`

/** Creates or revives the session, and stores its prefixes. This and the next three need the store's exclusive lock. */
const REGISTER_SESSION = `now_ms := ${NOW};
    -- A failover can rewind the sequence, so versions restart from the time in microseconds.
    next_version := nextval('tsunagi_versions');
    insert into tsunagi_stores as t (store, base, server_start)
    values (p_store, greatest(now_ms * 1000, p_floor) - next_version, pg_postmaster_start_time())
    on conflict (store) do update set base = greatest(t.base, excluded.base), server_start = excluded.server_start
    where p_floor > 0 or t.server_start <> excluded.server_start;
    next_version := next_version + (select base from tsunagi_stores where store = p_store);

    insert into tsunagi_sessions as s
    values (p_store, p_session, next_version, p_channel, true, 0, 0, next_version, p_prefixes, next_version)
    on conflict (store, id) do update set is_live = true, prefixes = p_prefixes,
      subscribed = case when s.prefixes = p_prefixes then s.subscribed else next_version end
    where s.heartbeat < p_serial;`

/** Marks the expired sessions and lists them in `ended`. Deletes those that have been retained for long enough. */
const END_SESSIONS = `
    delete from tsunagi_sessions s where store = p_store and deadline <= now_ms and not is_live and not ${HAS_LEFTOVERS};
    with updated as (
      update tsunagi_sessions s set is_live = false, deadline = now_ms + ${SESSION_RETENTION_MS}
      where store = p_store and (deadline <= now_ms or ${HAS_LEFTOVERS}) returning id)
    select array(select id from updated) into ended;`

const FIND_WATCHERS = `is_watched := exists (select from tsunagi_sessions where store = p_store and prefixes <> '{}');`

const COPY_STORE_STATE = `${FIND_WATCHERS}
    update tsunagi_sessions s set base = t.base, server_start = t.server_start, has_watchers = is_watched
    from tsunagi_stores t where s.store = p_store and t.store = p_store
      and (s.base, s.server_start, s.has_watchers) is distinct from (t.base, t.server_start, is_watched);`

/** Removes the `expired` entries, and the `ended` sessions' entries. Sets `found` if it has logged any. */
const REMOVE_ENTRIES = `${FIND_WATCHERS}
    next_version := nextval('tsunagi_versions') + (select base from tsunagi_stores where store = p_store);
    with removed as (
      delete from tsunagi_entries where store = p_store
        and id = any(expired || array(
          select id from tsunagi_entries where store = p_store and owner = any(ended) for update skip locked))
      returning id, long_key, expires_at, owner)
    insert into tsunagi_changes (store, version, ordinal, id, long_key, expires_at)
    select p_store, next_version, row_number() over (), id, long_key, case when expires_at <= now_ms then expires_at end
    from removed where is_watched or owner is not null;

    if found then
      perform pg_notify(channel, id::text) from tsunagi_sessions
      where store = p_store and channel is not null and (ended <> '{}' or prefixes <> '{}');
    end if;`

/** The reply to a heartbeat. */
const SESSION_STATE = `
  (select json_build_object('storeId', t.id, 'serverRun', t.server_start, 'joined', s.joined,
    'subscribed', s.subscribed, 'now', now_ms, 'hasWatchers', s.has_watchers,
    'hasBacklog', false, 'isDeferred', is_deferred)
    from tsunagi_sessions s join tsunagi_stores t using (store) where store = p_store and s.id = p_session)`

/** Where a node's next cleanup of a store starts. */
export interface CleanupPosition {
  /** No stored value expires before this time. */
  readonly expiresFrom: number
  /** A time at which no commit was running. A commit that is not visible yet cannot store an earlier expiry. */
  readonly quietAt: number
  /** The change log has no rows up to this version. */
  readonly trimmed: number
}

/** The reply of `tsunagi_cleanup_v4`. */
export type CleanupReply = CleanupPosition & CleanupOutcome

/** The statements that create the objects, by name. */
export const CLEANUP_OBJECTS = {
  tsunagi_heartbeat_v4: `create function tsunagi_heartbeat_v4(
  p_store text, p_session bigint, p_serial bigint, p_channel text, p_lease_ms bigint, p_cursor bigint,
  p_prefixes bytea[], p_floor bigint
) returns json language plpgsql ${FUNCTION_SETTINGS} as $$
declare
  store_lock integer := hashtext(p_store);
  now_ms bigint := ${NOW};
  next_version bigint; ended bigint[]; expired bytea[] := '{}'; is_watched boolean;
  is_renewal boolean; must_register boolean; is_deferred boolean := false;
begin
  select p_floor > 0 or prefixes <> p_prefixes into must_register from tsunagi_sessions
  where store = p_store and id = p_session and is_live and server_start = pg_postmaster_start_time() and p_lease_ms > 0;
  is_renewal := found;

  if not is_renewal then
    must_register := true;
    perform pg_advisory_xact_lock(store_lock, 0);
  elsif must_register then
    -- New subscriptions have to wait for running commits, but they must not cost the session its lease.
    begin perform pg_advisory_xact_lock(store_lock, 0);
    exception when lock_not_available then is_deferred := true; must_register := false;
    end;
  end if;
  if must_register then
    ${REGISTER_SESSION}
  end if;

  update tsunagi_sessions set heartbeat = p_serial, channel = p_channel, deadline = now_ms + p_lease_ms,
    log_cursor = case when p_cursor > log_cursor
      and exists (select from tsunagi_changes where store = p_store and version = p_cursor) then p_cursor else log_cursor end
  where store = p_store and id = p_session and is_live and heartbeat < p_serial;
  if not found then raise serialization_failure using message = 'the session changed concurrently'; end if;

  -- A node that joins must not load the ephemeral keys of sessions that expired while no node was running.
  if not is_renewal then
    ${END_SESSIONS}
    if p_lease_ms = 0 then delete from tsunagi_sessions where store = p_store and id = p_session; end if;
    ${REMOVE_ENTRIES}${CHECK_OWN_ROWS}
  end if;
  if must_register then ${COPY_STORE_STATE} end if;

  if p_lease_ms = 0 and not exists (select from tsunagi_sessions where store = p_store) then
    if pg_try_advisory_xact_lock(store_lock, 2) then delete from tsunagi_changes where store = p_store; end if;
  end if;
  return ${SESSION_STATE};
end $$;`,

  tsunagi_cleanup_v4: `create function tsunagi_cleanup_v4(
  p_store text, p_expires_from bigint, p_quiet_at bigint, p_trimmed bigint
) returns json language plpgsql ${FUNCTION_SETTINGS} as $$
declare
  store_lock integer := hashtext(p_store);
  now_ms bigint; next_version bigint; ended bigint[] := '{}'; expired bytea[] := '{}'; is_watched boolean;
  read_by_all bigint := (select min(log_cursor) from tsunagi_sessions where store = p_store);
  oldest bigint; has_ended boolean; is_locked boolean := false; has_logged boolean := false;
begin
  -- The scans that can be long come first, so that they hold up no commit.
  if read_by_all > p_trimmed and pg_try_advisory_xact_lock(store_lock, 2) then
    delete from tsunagi_changes where store = p_store and version > p_trimmed and version <= read_by_all;
    p_trimmed := read_by_all;
  end if;

  now_ms := ${NOW};
  -- Rolling back the block releases the lock at once.
  begin
    if pg_try_advisory_xact_lock(store_lock, 0) then p_quiet_at := now_ms; end if;
    raise no_data_found;
  exception when no_data_found then null;
  end;
  oldest := (select expires_at from tsunagi_entries
    where store = p_store and expires_at between p_expires_from and now_ms order by expires_at limit 1);
  p_expires_from := least(oldest, p_quiet_at, now_ms);
  has_ended := exists (select from tsunagi_sessions s where store = p_store and (deadline <= now_ms or ${HAS_LEFTOVERS}));

  -- An expired session is overdue at once, because other nodes may be waiting for its locks.
  if has_ended or oldest <= now_ms - ${OVERDUE_MS} then
    perform pg_advisory_xact_lock(store_lock, 0);
    is_locked := true;
  elsif oldest <= now_ms - ${REMOVAL_DELAY_MS} then is_locked := pg_try_advisory_xact_lock(store_lock, 0);
  end if;

  if is_locked then
    now_ms := ${NOW};
    p_quiet_at := now_ms;
    expired := array(select id from tsunagi_entries where store = p_store and expires_at between oldest and now_ms
      order by expires_at limit ${PAGE_ROWS} for update skip locked);
    if has_ended then
      ${END_SESSIONS}
    end if;
    ${REMOVE_ENTRIES}
    has_logged := found;
    -- This comes last, because it can lock the rows that renewals update.
    if has_ended then ${COPY_STORE_STATE} end if;
  end if;

  return json_build_object('expiresFrom', p_expires_from, 'quietAt', p_quiet_at, 'trimmed', p_trimmed,
    'hasBacklog', cardinality(expired) = ${PAGE_ROWS}, 'hasLoggedRemovals', has_logged);
end $$;`,
}
