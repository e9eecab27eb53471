// While a slot migrates, its keys move one by one, and the old primary turns scripts away. But a primary can also serve a
// slot with only some of its keys, or none: the replica of a dead primary may know nothing of the migration, and
// `redis-cli --cluster fix` closes the slot before it moves the keys. So every script first counts the store's keys. Only
// finding the missing keys on another shard tells a split store from a new or a damaged one.

import { withTimeout } from '../../../base/wait.ts'
import { staggeredRace } from '../../../cluster/strategies/staggered-race.ts'
import { type ConnectContext, refusal } from '../driver.ts'
import { type Client, connect, type RedisClientOptions } from './client.ts'
import { withScope } from './cluster.ts'
import { readLiveNodes } from './cluster-nodes.ts'
import { REPAIR_ADVICE } from './failures.ts'

/** How long to wait for a shard's primary before also asking its replicas. */
const HEAD_START_MS = 500
/** A shard that is down must not stop the stores on all others, so it is skipped after this time. */
const SHARD_TIMEOUT_MS = 2000
/** A slot can also hold other stores' keys, and other programs' keys. */
const MAX_SLOT_KEYS = 100_000

/**
 * Checks that no other shard has a key of a store, except for the copies that Valkey's atomic migration makes. The copy
 * that an interrupted migration has left would become stale, and a repair could then prefer it to the current one.
 *
 * @param key the store's main key, without `keyPrefix`
 * @param otherShards the options for each server of each other shard
 * @throws StoreError `ERR_STORE_REFUSED`; the primary's reply if it knows that the slot is migrating
 */
export async function checkStoreIsWhole(
  primary: Client,
  { key, keyPrefix }: { readonly key: string; readonly keyPrefix: string },
  otherShards: readonly (readonly RedisClientOptions[])[],
  { clock, signal }: ConnectContext,
): Promise<void> {
  const fullKey = keyPrefix + key
  const slot = `${await primary.call('cluster', 'keyslot', fullKey)}`
  const listKeys = (options: RedisClientOptions, limit: AbortSignal) =>
    withScope(limit, async (signal) => {
      const client = await connect(options, { clock, signal }, () => {})
      const keys = (await client.call('cluster', 'getkeysinslot', slot, `${MAX_SLOT_KEYS}`)) as string[]
      const isImporting = keys.length > 0 && (await readLiveNodes(client))?.importedSlots.includes(Number(slot))
      return { options, isImporting, keys: keys.filter((it) => it === fullKey || it.startsWith(`${fullKey}:`)) }
    })
  const askShard = (servers: readonly RedisClientOptions[]) =>
    withTimeout({ clock, signal, timeout: SHARD_TIMEOUT_MS }, 'the shard did not answer', (signal) =>
      staggeredRace(servers, { headStart: HEAD_START_MS, clock, signal }, listKeys),
    ).catch(() => undefined)

  for (const found of await Promise.all(otherShards.map(askShard))) {
    if (found === undefined || found.keys.length === 0) continue
    const { keys, options, isImporting } = found
    const present = await primary.call('exists', `${key}:absent`, ...keys.map((it) => it.slice(keyPrefix.length)))
    if (Number(present) === keys.length && !isImporting) continue

    throw refusal(
      `some keys of ${fullKey} are on ${options.host}:${options.port}, because the migration of slot ${slot} was ` +
        `interrupted: ${REPAIR_ADVICE}`,
    )
  }
}
