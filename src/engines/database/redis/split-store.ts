// While a slot migrates, its keys move one by one, and the old primary turns scripts away. If that primary dies, its replica
// may know nothing of the migration, and would serve whichever keys are left: some, or none at all. Such a store cannot be
// told from a new or a flushed one, except by finding the missing keys on another shard.

import { withTimeout } from '../../../base/wait.ts'
import { staggeredRace } from '../../../cluster/strategies/staggered-race.ts'
import { type ConnectContext, refusal } from '../driver.ts'
import { type Client, connect, type RedisClientOptions } from './client.ts'
import { withScope } from './cluster.ts'
import { isMigrating } from './failures.ts'

/** How long to wait for a shard's primary before also asking its replicas. */
const HEAD_START_MS = 500
/** A shard that is down must not stop the stores on all others, so it is skipped after this time. */
const SHARD_TIMEOUT_MS = 2000
/** A slot can also hold other stores' keys, and other programs' keys. */
const MAX_SLOT_KEYS = 100_000

/**
 * Checks that no other shard has a key of a store that the store's primary lacks. A key on both is harmless, and is normal
 * during Valkey's atomic migration.
 *
 * @param key the store's main key, without `keyPrefix`
 * @param otherShards the options for each server of each other shard
 * @throws StoreError `ERR_STORE_REFUSED`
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
      return { options, keys: keys.filter((it) => it === fullKey || it.startsWith(`${fullKey}:`)) }
    })
  const askShard = (servers: readonly RedisClientOptions[]) =>
    withTimeout({ clock, signal, timeout: SHARD_TIMEOUT_MS }, 'the shard did not answer', (signal) =>
      staggeredRace(servers, { headStart: HEAD_START_MS, clock, signal }, listKeys),
    ).catch(() => undefined)

  for (const found of await Promise.all(otherShards.map(askShard))) {
    if (found === undefined || found.keys.length === 0) continue
    const { keys, options } = found
    const present = await primary.call('exists', ...keys.map((it) => it.slice(keyPrefix.length))).catch((error) => {
      // This primary knows of the migration, and turns every script away until it is complete.
      if (isMigrating(error)) return keys.length
      throw error
    })
    if (Number(present) === keys.length) continue

    throw refusal(
      `some keys of ${fullKey} are on ${options.host}:${options.port}, because the migration of slot ${slot} was ` +
        'interrupted: run redis-cli --cluster fix, as in docs/operate/redis-cluster.md',
    )
  }
}
