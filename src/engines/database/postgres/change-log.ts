// The queries for the change log. They take the same parameters as `Statements.changes`.

import { PAGE_BYTES, PAGE_ROWS } from '../driver.ts'

/** Whether the log still reaches the node's cursor. Rows are trimmed only up to the `log_cursor` of its session `s`. */
export const hasCursor = (prefix: string): string =>
  `(s.log_cursor >= $6 or exists (select from ${prefix}tsunagi_changes where store = $1 and version = $6))`

/** Selects the version at which the next page ends, and whether more rows follow. */
export const PAGE_END = `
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
export const pageRows = (end: string, hasLastCommit: string): string => `
  select coalesce(long_key, c.id), version, value, stale_at, expires_at, owner, last, has_more
  from tsunagi_sessions s cross join (${end}) page
    left join tsunagi_changes c on c.store = $1 and version > $6 and version <= last
      and exists (select from unnest($7::bytea[]) prefix where substr(c.id, 1, length(prefix)) = prefix)
  where s.store = $1 and s.id = $2 and joined = $3 and heartbeat >= $4 and ${hasLastCommit} and ${hasCursor('')}
  order by version, ordinal`
