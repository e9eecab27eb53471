// Keeps an entry that another program has locked from delaying anyone but its writers. A request that waited for the row
// would hold the store's locks meanwhile, and all nodes would queue behind it. So heartbeats skip the row, and a commit
// gives up at once and then waits without any lock.
//
// Nodes can work without these objects, because a role may not be allowed to add them to an installation from 0.5.0.

import { heartbeatFunction, type Removal } from './functions.ts'
import { applyFunction, commitProcedure, waitFor } from './parallel-commits.ts'

export const SKIP_LOCKED_ROWS: Removal = {
  locking: 'for update skip locked',
  hasLeftovers: '(not s.is_live and exists (select from tsunagi_entries where store = p_store and owner = s.id))',
  // A session that ends itself leaves no record, so nothing would remove its rows later. It retries, or expires.
  check: `
    if p_lease_ms = 0 and exists (select from tsunagi_entries where store = p_store and owner = p_session) then
      raise lock_not_available using message = 'another transaction has locked an ephemeral key';
    end if;`,
}

/** The statements that create the objects, by name. */
export const LOCKED_ROW_OBJECTS = {
  tsunagi_apply_v3: applyFunction('v3'),
  tsunagi_commit_v3: commitProcedure('v3'),
  tsunagi_heartbeat_v3: heartbeatFunction('tsunagi_heartbeat_v3', SKIP_LOCKED_ROWS),
}

/** Returns a PL/pgSQL block that waits for each row in turn, and holds none of them while it waits for the next. */
export function awaitRowsBlock(entries: string, limitWaits: string, store: string, ids: readonly Buffer[]): string {
  const storeName = `convert_from(decode('${Buffer.from(store).toString('hex')}', 'hex'), 'UTF8')`
  return `declare hex_id text; begin
    perform ${limitWaits};
    foreach hex_id in array '{${ids.map((id) => `"${id.toString('hex')}"`)}}'::text[] loop
      ${waitFor(`from ${entries} where store = ${storeName} and id = decode(hex_id, 'hex') for update`)}
    end loop;
  end`
}
