// The procedure that commits, notifies and reads the commit back in one request.

import type { ChangePage, Row } from '../driver.ts'
import { COMMIT_PARAMETERS } from './parallel-commits.ts'

/** How long the read may wait for another node's commit. This node's next commit waits too, even if it needs no read. */
const READ_TIMEOUT = '5ms'

/** The page's cursor, and whether more rows follow. */
const PAGE_HEADER_BYTES = 9
/** A version, two timestamps and an owner, with 0 for none, and the lengths of the key and the value. */
const ROW_HEADER_BYTES = 40

/** A procedure returns only one row, so the page is packed into one value. It is null if the server has rewound. */
const PACKED_PAGE = `float8send(max(c.last)) || boolsend(bool_or(c.has_more) is true) || coalesce(string_agg(
        float8send(c.version) || float8send(coalesce(c.stale_at, 0)) || float8send(coalesce(c.expires_at, 0))
          || float8send(coalesce(c.owner, 0)) || int4send(length(c.key)) || int4send(coalesce(length(c.value), 0))
          || c.key || coalesce(c.value, ''), ''), '')`

/** The statements that create the objects, by name. */
export const READ_BACK_OBJECTS = {
  tsunagi_commit_v5: `create procedure tsunagi_commit_v5(
  ${COMMIT_PARAMETERS}, p_row_timeout text,
  p_search_path text, p_cursor bigint, p_prefixes bytea[], inout reply text, inout pollers text, inout page bytea
) language plpgsql as $$
declare
  -- Settings end with their transaction, so they are repeated after each commit.
  ignored text := set_config('search_path', p_search_path, true);
  outcome record;
begin
  outcome := tsunagi_apply_v5($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11);
  reply := outcome.reply;
  pollers := outcome.pollers;

  -- A transaction that notifies holds a server-wide lock through its flush. The next one has nothing to flush.
  if outcome.channels is not null then
    commit;
    ignored := set_config('search_path', p_search_path, true);
    for i in 1..cardinality(outcome.channels) loop
      ignored := pg_notify(outcome.channels[i], outcome.sessions[i]::text);
    end loop;
  end if;
  if reply is null or p_cursor is null then return; end if;

  -- The read can wait for other commits, so it must not hold back this commit's locks or notifications.
  commit;
  ignored := set_config('search_path', p_search_path, true) || set_config('lock_timeout', '${READ_TIMEOUT}', true);
  begin
    -- A restore locks the entries first. Doing the same avoids deadlocks with it.
    lock table tsunagi_entries in access share mode;
    if to_regclass('tsunagi_entries') = p_entries then
      select ${PACKED_PAGE}
      into page from tsunagi_changes_v2($1, $2, $3, $4, p_serial, p_cursor, p_prefixes) c;
    end if;
  -- The commit stands. Without a page, the node reads the log again, and handles any error then.
  exception when others then null;
  end;
end $$;`,
}

/** Decodes the `page` of `tsunagi_commit_v5`. */
export function unpackPage(packed: Buffer): ChangePage {
  const rows: Row[] = []
  for (let start = PAGE_HEADER_BYTES; start < packed.length; ) {
    const keyEnd = start + ROW_HEADER_BYTES + packed.readUInt32BE(start + 32)
    const end = keyEnd + packed.readUInt32BE(start + 36)
    rows.push({
      key: packed.toString('utf8', start + ROW_HEADER_BYTES, keyEnd),
      version: packed.readDoubleBE(start),
      value: end > keyEnd ? packed.subarray(keyEnd, end) : undefined,
      staleAt: packed.readDoubleBE(start + 8) || undefined,
      expiresAt: packed.readDoubleBE(start + 16) || undefined,
      owner: packed.readDoubleBE(start + 24) || undefined,
    })
    start = end
  }
  return { rows, cursor: packed.readDoubleBE(0), hasMore: packed[8] === 1 }
}
