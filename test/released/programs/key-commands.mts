// What version 0.4.0 added to stores and nodes. The store is on the server at STORE_URL, or else on the mesh.
import assert from 'node:assert/strict'
import { silentLogger } from 'tsunagi'
import { type LockHandle, type StoreOptions, withReplayToken } from 'tsunagi/store'
import { postgres } from 'tsunagi/store/postgres'
import { redis } from 'tsunagi/store/redis'
import { startCluster } from 'tsunagi/testing'

const url = process.env.STORE_URL
const cluster = await startCluster(2, { logger: silentLogger, stores: url })
const [a, b] = cluster.nodes

function readerOptions(): StoreOptions {
  if (url === undefined) return { readTimeout: 30_000 }
  const engine = url.startsWith('redis:') ? redis(url, { prefix: 'tsunagi:' }) : postgres(url, { poolSize: 2 })
  return { engine, keep: 'none' }
}
const writer = a.store()
await writer.ready()
const reader = b.store(readerOptions())
await reader.ready({ nodes: 1 })

await writer.put('user:1', new Date(5), { ttl: 600_000 })
const expiresAt = (await writer.getEntry('user:1'))?.expiresAt
await writer.put('user:1', new Set(['ada']), { ttl: 'keep' })
await writer.put('code', 1234)
assert.deepEqual(await reader.get<Set<string>>('user:1', { consistent: true }), new Set(['ada']))
assert.equal(await reader.catchUp(), true)

const scanned: unknown[] = []
for await (const [key, entry] of reader.scan({ prefix: 'user:' })) scanned.push([key, entry.expiresAt])
assert.deepEqual(scanned, [['user:1', expiresAt]])
assert.equal(await reader.count(), 2)
assert.deepEqual([...writer.keys({ prefix: 'user:' })], ['user:1'])

assert.deepEqual([await reader.expire('code', 600_000), await reader.expire('missing', 1)], [true, false])
assert.deepEqual([await reader.take('code'), await reader.take('code')], [1234, undefined])
assert((await reader.increment('hits', 1, { ttl: 600_000, withExpiry: true })).expiresAt !== undefined)
assert((await reader.lock('invoices', (lock: LockHandle) => lock.fence)) > 0)

writer.service('seats', (state) => ({
  handleCall(seat: string) {
    state.set(seat, true)
    return withReplayToken('booked', 1)
  },
  recall: () => 'booked',
  merge(changes) {
    for (const [seat, isBooked] of changes) if (isBooked !== undefined) state.set(seat, isBooked)
  },
}))
assert.equal(await b.service<string, string>('seats').call('1A', { timeout: 30_000 }), 'booked')

a.conditions.raise({
  kind: 'provider',
  subject: 'payments',
  message: 'payments fail',
  reason: 'timeout',
  advice: 'Wait.',
})
a.conditions.clear('provider', 'payments')
a.logger.info({ now: a.clock.now() }, 'done')

await b.leave()
assert.equal(b.isReady({ quorum: true }), false)
assert.equal(typeof b.unreadyReason(), 'string')
await cluster.close()
