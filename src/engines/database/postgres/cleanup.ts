// Separates renewing a lease from removing what has expired. While another program holds a snapshot, as `pg_dump` does,
// the indexes keep an entry for every deleted row, and a scan without a lower bound visits them all. A renewal therefore
// scans no such index, and a cleanup continues where the node's last one stopped.
//
// A renewal needs none of the store's locks, because the session's row decides a race with its expiry. If the renewal
// updates the row first, the cleanup rechecks it and finds the new deadline. If the cleanup does, the renewal finds a
// session that is no longer live, and fails. The heartbeats of earlier releases expire sessions with the same statement.
//
// Nodes can work without these objects, because a role may not be allowed to add them to an installation from 0.7.0.

import { PAGE_ROWS } from '../driver.ts'
import {
  COPY_STORE_STATE,
  endSessions,
  FUNCTION_SETTINGS,
  HEARTBEAT_PARAMETERS,
  NOW,
  REGISTER_SESSION,
  removeEntries,
  sessionState,
} from './functions.ts'
import { SKIP_LOCKED_ROWS } from './locked-rows.ts'

/** Values are removed with a short delay, so that one cleanup collects many of them. */
const REMOVAL_DELAY_MS = 250
/** Once a value is this overdue, a cleanup waits for the store's lock, so that steady writers cannot starve it. */
const OVERDUE_MS = 1000

const { locking, hasLeftovers, check } = SKIP_LOCKED_ROWS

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
export interface CleanupReply extends CleanupPosition {
  readonly hasBacklog: boolean
  readonly hasLoggedRemovals: boolean
}

/** The statements that create the objects, by name. */
export const CLEANUP_OBJECTS = {
  tsunagi_heartbeat_v4: `create function tsunagi_heartbeat_v4(
  ${HEARTBEAT_PARAMETERS}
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
    ${endSessions(hasLeftovers)}
    if p_lease_ms = 0 then delete from tsunagi_sessions where store = p_store and id = p_session; end if;
    ${removeEntries(locking)}${check}
  end if;
  if must_register then ${COPY_STORE_STATE} end if;

  if p_lease_ms = 0 and not exists (select from tsunagi_sessions where store = p_store) then
    if pg_try_advisory_xact_lock(store_lock, 2) then delete from tsunagi_changes where store = p_store; end if;
  end if;
  return ${sessionState(`'hasBacklog', false, 'isDeferred', is_deferred`)};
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
  has_ended := exists (select from tsunagi_sessions s where store = p_store and (deadline <= now_ms or ${hasLeftovers}));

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
      order by expires_at limit ${PAGE_ROWS} ${locking});
    if has_ended then
      ${endSessions(hasLeftovers)}
    end if;
    ${removeEntries(locking)}
    has_logged := found;
    -- This comes last, because it can lock the rows that renewals update.
    if has_ended then ${COPY_STORE_STATE} end if;
  end if;

  return json_build_object('expiresFrom', p_expires_from, 'quietAt', p_quiet_at, 'trimmed', p_trimmed,
    'hasBacklog', cardinality(expired) = ${PAGE_ROWS}, 'hasLoggedRemovals', has_logged);
end $$;`,
}
