import { type ConnectContext, refusal } from '../driver.ts'
import type { Client } from './client.ts'

/** No key has a TTL, so these policies evict nothing of a store. */
const SAFE_EVICTION_POLICY = /^(noeviction|volatile-(lru|lfu|lrm|random|ttl))$/

/** A server that can keep a store. */
export interface CheckedServer {
  readonly runId: string
  /** The reply to `INFO`. */
  readonly info: string
  /** Reports a change of the eviction policy. */
  recheckPolicy(): void
}

/** Reports the settings that endanger a store. @throws StoreError `ERR_STORE_REFUSED` if the server is unsuitable */
export async function checkServer(client: Client, context: ConnectContext): Promise<CheckedServer> {
  const text = String(await client.call('info'))
  const info = fieldsOf(text)
  if (Number.parseInt(info('redis_version'), 10) < 7)
    throw refusal(`it runs Redis ${info('redis_version')}, not 7 or later`)
  if (info('cluster_enabled') === '1' && context.store === undefined) {
    context.separateStores()
    throw new Error('it is a Redis Cluster')
  }
  if (info('sentinel_masters') !== '') throw refusal('it is a Sentinel: list it in `client.sentinels` of redis()')
  // During a failover, the address may briefly lead to a replica.
  if (info('role') === 'slave')
    throw new Error("it is a replica, so use the primary's address unless a failover is under way")
  // While it loads its append-only file, the server reports that it has none.
  if (info('loading') === '1') throw new Error('it is loading its data')

  let policy = info('maxmemory_policy')
  if (policy.startsWith('allkeys') && info('maxmemory') !== '0') {
    throw refusal(`maxmemory-policy ${policy} can evict a whole store: use noeviction or volatile-*`)
  }
  reportPolicy(policy, context)

  // Hosted servers often disable CONFIG.
  const appendFsync = await client.call('config', 'get', 'appendfsync').then(JSON.stringify, () => 'always')
  if (info('aof_enabled') === '0') {
    context.warn('appendonly is off, so a restart of the server loses all writes since its last snapshot')
  } else if (!appendFsync.includes('always')) {
    context.warn('appendfsync is not always, so a crash of the server can lose acknowledged writes')
  }

  const recheck = async (): Promise<void> => {
    const current = fieldsOf(String(await client.call('info', 'memory')))('maxmemory_policy')
    if (current === policy || current === '') return
    policy = current
    reportPolicy(policy, context)
  }
  // The heartbeat reports a failed connection.
  return { runId: info('run_id'), info: text, recheckPolicy: () => void recheck().catch(() => {}) }
}

/** A `maxmemory` of 0 proves nothing: it can be set at any time, and a hosted server may enforce its own limit. */
function reportPolicy(policy: string, context: ConnectContext): void {
  if (policy === '' || SAFE_EVICTION_POLICY.test(policy)) return context.clearHazard('store-evictable')
  const message = `maxmemory-policy ${policy} may evict a whole store`
  context.hazard({ kind: 'store-evictable', message, advice: 'Turn eviction off for this database.' })
}

/** Returns a function that looks up a field of `INFO`. A missing field is empty. */
function fieldsOf(text: string): (name: string) => string {
  return (name) => new RegExp(`^${name}:(.*)$`, 'm').exec(text)?.[1] ?? ''
}
