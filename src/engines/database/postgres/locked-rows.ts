// Keeps an entry that another program has locked from delaying anyone but its writers. A request that waited for the row
// would hold the store's locks meanwhile, and all nodes would queue behind it. So cleanups skip the row, and a commit
// gives up at once and then waits without any lock.

import { waitFor } from './parallel-commits.ts'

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
