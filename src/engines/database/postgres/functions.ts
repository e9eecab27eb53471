// The fragments of SQL that the routines share. Nothing replaces a routine once it exists, so a change needs a new name.
// The routines find their tables through the caller's `search_path`.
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

/** Runs `p_steps`, and collects their `results`. The first command gets `first_version`, if that has been reserved. */
export const RUN_STEPS = `now_ms := ${NOW};

  foreach step in array p_steps loop
    result := '';
    if step.op = 'b' then
      next_version := coalesce(case when next_version is null then first_version end, ${NEXT_VERSION});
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
