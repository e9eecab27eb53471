// The functions that every installation has. 0.4.0 nodes call them too, and nothing replaces them once they exist, so a
// change needs a new function. They find their tables through the caller's `search_path`.
//
// Transactions take advisory locks in this order, each identified by the hash of the store's name and a number:
//
// - 0, the store. Commits share it. It is exclusive for large batches, for expiry, and for changes to subscriptions, so
//   that a commit always knows whether someone follows its keys.
// - 3 and above, the hashes of a commit's keys. Commits of different keys therefore run in parallel.
// - 1, the change log. Only commits of followed keys take it. Those that hold it exclusively become visible in the order
//   of their versions.
// - -2 and below, versions: see `parallel-commits.ts`.
//
// Lock 2 is never waited for. Its holder trims the log.

import { PAGE_ROWS, SESSION_RETENTION_MS } from '../driver.ts'

/** The server's time in milliseconds. */
export const NOW = `(date_part('epoch', clock_timestamp()) * 1000)::bigint`

/** Cached plans must keep using the indexes, even if they were made while the tables were empty. */
export const FUNCTION_SETTINGS = 'set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan'

export const NEXT_VERSION = `state.base + nextval('tsunagi_versions')`

export const COMMIT_VARIABLES = `store_lock integer := hashtext(p_store);
  key_lock integer; ignored text; state record; woken bigint[]; is_logged boolean := p_is_shared;
  now_ms bigint; step tsunagi_step; next_version bigint; is_skipped boolean; is_live boolean; total bigint;
  old_row tsunagi_entries; new_row tsunagi_entries; result text; results text[] := '{}';`

export const LOCK_KEYS = `-- An assignment is cheaper than PERFORM, which starts the executor.
  if p_key_locks is null then ignored := pg_advisory_xact_lock(store_lock, 0);
  else
    ignored := pg_advisory_xact_lock_shared(store_lock, 0);
    foreach key_lock in array p_key_locks loop ignored := pg_advisory_xact_lock(store_lock, key_lock); end loop;
  end if;`

/** Runs `p_steps`, and collects their `results`. `version` is the expression for each command's version. */
export const runSteps = (version: string): string => `now_ms := ${NOW};

  foreach step in array p_steps loop
    result := '';
    if step.op = 'b' then
      next_version := ${version};
      is_skipped := false;
      result := next_version;
    elsif not is_skipped then
      new_row := null;
      if step.op = 'd' then
        delete from tsunagi_entries where store = p_store and id = step.id returning expires_at into old_row.expires_at;
      elsif step.op = 'c' then
        select version, expires_at into old_row.version, old_row.expires_at
        from tsunagi_entries where store = p_store and id = step.id;
      elsif step.op <> 'p' then
        select * into old_row from tsunagi_entries where store = p_store and id = step.id;
      end if;
      is_live := step.op <> 'p' and found and coalesce(old_row.expires_at > now_ms, true);

      if step.op = 'c' then
        is_skipped := case when step.number = 0 then is_live else old_row.version is distinct from step.number end;
        if is_skipped then result := case when is_live then old_row.version else 0 end; end if;
      elsif step.op = 'd' then
        if is_live then result := '1'; end if;
        if found then new_row.id := step.id; end if;
      else
        new_row := row(p_store, step.id, step.long_key, next_version, step.value, now_ms + step.ttl,
          now_ms + step.ttl + step.stale, case when step.is_ephemeral then p_session end);
        if is_live then
          if step.op = 'v' then new_row.value := old_row.value;
          elsif step.op = 'e' or old_row.expires_at is not null then
            new_row.stale_at := old_row.stale_at;
            new_row.expires_at := old_row.expires_at;
          end if;
          if step.op <> 'a' then new_row.owner := old_row.owner; end if;
        end if;

        if step.op = 'a' then
          total := step.number + case when not is_live then 0
            when get_byte(old_row.value, 0) <> 131 then encode(old_row.value, 'escape')::bigint end;
          if abs(total) <= ${Number.MAX_SAFE_INTEGER} then
            new_row.value := decode(total::text, 'escape');
            result := concat(total, ':', new_row.expires_at);
          else new_row := null;
          end if;
        end if;

        if new_row.id is not null then
          insert into tsunagi_entries values (new_row.*) on conflict (store, id) do update set version = next_version,
            value = excluded.value, stale_at = excluded.stale_at, expires_at = excluded.expires_at, owner = excluded.owner;
        end if;
      end if;

      if is_logged and new_row.id is not null then
        insert into tsunagi_changes values (p_store, next_version, cardinality(results), step.id, step.long_key,
          new_row.value, new_row.stale_at, new_row.expires_at, new_row.owner);
      end if;
    end if;
    results := array_append(results, result);
  end loop;`

export const COMMIT_FUNCTION = `create function tsunagi_commit(
  p_store text, p_session bigint, p_joined bigint, p_serial bigint, p_steps tsunagi_step[], p_key_locks integer[],
  p_is_shared boolean
) returns text language plpgsql ${FUNCTION_SETTINGS} as $$
declare
  ${COMMIT_VARIABLES}
begin
  ${LOCK_KEYS}

  select last_commit, last_results, s.is_live and server_start = pg_postmaster_start_time() as is_usable, base, has_watchers
  into state from tsunagi_sessions s where store = p_store and id = p_session and joined = p_joined;
  if state.last_commit = p_serial then return state.last_results; end if;
  if not found or not state.is_usable or state.last_commit > p_serial then return null; end if;

  if state.has_watchers and not p_is_shared then
    woken := array(select id from tsunagi_sessions where store = p_store and prefixes <> '{}' and exists (
      select from unnest(prefixes) prefix, unnest(p_steps) s
      where s.op not in ('b', 'c') and substr(s.id, 1, length(prefix)) = prefix));
    is_logged := woken <> '{}';
  end if;
  if is_logged then ignored := pg_advisory_xact_lock(store_lock, 1); end if;
  ${runSteps(NEXT_VERSION)}

  if is_logged then
    perform pg_notify(s.channel, s.id::text) from tsunagi_sessions s
    where s.store = p_store and s.id <> p_session and s.channel is not null and (p_is_shared or s.id = any(woken));
  end if;
  result := array_to_string(results, ',');
  -- The session may have abandoned this commit, and the next one has run in parallel if it has other keys.
  update tsunagi_sessions set last_commit = p_serial, last_results = result
  where store = p_store and id = p_session and last_commit < p_serial;
  return result;
end $$;`

export const HEARTBEAT_PARAMETERS = `p_store text, p_session bigint, p_serial bigint, p_channel text, p_lease_ms bigint, p_cursor bigint,
  p_prefixes bytea[], p_floor bigint`

/** Creates or revives the session, and stores its prefixes. This and the next three need the store's exclusive lock. */
export const REGISTER_SESSION = `now_ms := ${NOW};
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
export const endSessions = (hasLeftovers: string): string => `
    delete from tsunagi_sessions s where store = p_store and deadline <= now_ms and not is_live and not ${hasLeftovers};
    with updated as (
      update tsunagi_sessions s set is_live = false, deadline = now_ms + ${SESSION_RETENTION_MS}
      where store = p_store and (deadline <= now_ms or ${hasLeftovers}) returning id)
    select array(select id from updated) into ended;`

const FIND_WATCHERS = `is_watched := exists (select from tsunagi_sessions where store = p_store and prefixes <> '{}');`

export const COPY_STORE_STATE = `${FIND_WATCHERS}
    update tsunagi_sessions s set base = t.base, server_start = t.server_start, has_watchers = is_watched
    from tsunagi_stores t where s.store = p_store and t.store = p_store
      and (s.base, s.server_start, s.has_watchers) is distinct from (t.base, t.server_start, is_watched);`

/** Removes the `expired` entries, and those of the `ended` sessions. Sets `found` if it has logged any. */
export const removeEntries = (locking: string): string => `${FIND_WATCHERS}
    next_version := nextval('tsunagi_versions') + (select base from tsunagi_stores where store = p_store);
    with removed as (
      delete from tsunagi_entries where store = p_store
        and id = any(expired || array(
          select id from tsunagi_entries where store = p_store and owner = any(ended) ${locking}))
      returning id, long_key, expires_at, owner)
    insert into tsunagi_changes (store, version, ordinal, id, long_key, expires_at)
    select p_store, next_version, row_number() over (), id, long_key, case when expires_at <= now_ms then expires_at end
    from removed where is_watched or owner is not null;

    if found then
      perform pg_notify(channel, id::text) from tsunagi_sessions
      where store = p_store and channel is not null and (ended <> '{}' or prefixes <> '{}');
    end if;`

/** The reply to a heartbeat, with more `fields`. */
export const sessionState = (fields: string): string => `
  (select json_build_object('storeId', t.id, 'serverRun', t.server_start, 'joined', s.joined,
    'subscribed', s.subscribed, 'now', now_ms, 'hasWatchers', s.has_watchers,
    ${fields})
    from tsunagi_sessions s join tsunagi_stores t using (store) where store = p_store and s.id = p_session)`

/** The parts of a heartbeat function that decide what happens to rows that another program has locked. */
export interface Removal {
  /** The locking clause of the queries for rows to remove. */
  readonly locking: string
  /** A condition on the session `s`: it has expired, but an earlier heartbeat could not remove all its rows. */
  readonly hasLeftovers: string
  /** Statements that follow the removal. */
  readonly check: string
}

/** Returns the statement that creates a heartbeat function which also cleans up. `cleanup.ts` supersedes it. */
export const heartbeatFunction = (
  name: string,
  { locking, hasLeftovers, check }: Removal,
): string => `create function ${name}(
  ${HEARTBEAT_PARAMETERS}
) returns json language plpgsql ${FUNCTION_SETTINGS} as $$
declare
  store_lock integer := hashtext(p_store);
  now_ms bigint := ${NOW};
  next_version bigint; ended bigint[]; expired bytea[] := '{}'; is_watched boolean; is_exclusive boolean;
begin
  -- Values are removed with a short delay, so that one heartbeat collects many of them.
  is_exclusive := p_floor > 0 or p_lease_ms = 0
    or not exists (select from tsunagi_sessions where store = p_store
      and id = p_session and is_live and prefixes = p_prefixes and server_start = pg_postmaster_start_time())
    or exists (select from tsunagi_sessions s where store = p_store and (deadline <= now_ms or ${hasLeftovers}))
    or exists (select from tsunagi_entries where store = p_store and expires_at <= now_ms - 250);

  if is_exclusive then
    perform pg_advisory_xact_lock(store_lock, 0);
    ${REGISTER_SESSION}
  end if;

  update tsunagi_sessions set heartbeat = p_serial, channel = p_channel, deadline = now_ms + p_lease_ms,
    log_cursor = greatest(log_cursor, least(p_cursor, (select max(version) from tsunagi_changes where store = p_store)))
  where store = p_store and id = p_session and is_live and heartbeat < p_serial;
  if not found then raise serialization_failure using message = 'the session changed concurrently'; end if;

  if is_exclusive then
    ${endSessions(hasLeftovers)}
    if p_lease_ms = 0 then delete from tsunagi_sessions where store = p_store and id = p_session; end if;

    expired := array(select id from tsunagi_entries where store = p_store and expires_at <= now_ms
      order by expires_at limit ${PAGE_ROWS} ${locking});
    ${COPY_STORE_STATE}
    ${removeEntries(locking)}${check}
  end if;

  if pg_try_advisory_xact_lock(store_lock, 2) then
    delete from tsunagi_changes where store = p_store and version <= (
      select coalesce(min(log_cursor), ${Number.MAX_SAFE_INTEGER}) from tsunagi_sessions where store = p_store);
  end if;

  return ${sessionState(`'hasBacklog', cardinality(expired) = ${PAGE_ROWS}`)};
end $$;`

export const HEARTBEAT_FUNCTION = heartbeatFunction('tsunagi_heartbeat', {
  locking: '',
  hasLeftovers: 'false',
  check: '',
})
