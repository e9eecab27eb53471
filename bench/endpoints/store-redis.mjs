/** ioredis: JSON for terms, commands of a turn in one pipeline. */
import { randomUUID } from 'node:crypto'
import KeyvRedis from '@keyv/redis'
import { Redis } from 'ioredis'
import { Keyv } from 'keyv'
import {
  additions,
  cached,
  fill,
  keyOf,
  keysInTable,
  locks,
  sharedAdditions,
  spread,
  writes,
} from '../harness/keys.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

const release = `if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end`

/** @type {Redis & { release?: (key: string, token: string) => Promise<number> }} */
let redis
/** @type {Keyv} */
let cache

/** @param {string} key @param {number} value */
const put = (key, value) => redis.set(key, JSON.stringify(value))

await serveCommands({
  async open(port) {
    redis = new Redis({ host: '127.0.0.1', port: Number(port), enableAutoPipelining: true })
    redis.defineCommand('release', { numberOfKeys: 1, lua: release })
    await redis.ping()
    cache = new Keyv({ store: new KeyvRedis(`redis://127.0.0.1:${port}`) })
  },
  async read(ms) {
    await fill(keysInTable, put)
    return { 'get/s': await spread(Number(ms), 1024, async (i) => JSON.parse((await redis.get(keyOf(i))) ?? 'null')) }
  },
  put: (ms) => writes(Number(ms), put),
  cache: (ms) => cached(Number(ms), cache),
  increment: (ms, key) => sharedAdditions(Number(ms), () => redis.incr(key)),
  /** The lock from the Redis documentation: a random value, which a script compares on release. */
  lock: (ms) =>
    locks(Number(ms), async (i) => {
      const [key, token] = [`lock ${i % 100}`, randomUUID()]
      if ((await redis.set(key, token, 'PX', 30_000, 'NX')) !== 'OK') throw new Error(`${key} is taken`)
      if ((await redis.release?.(key, token)) !== 1) throw new Error(`${key} is lost`)
    }),
  async update(ms) {
    // The server still has the previous round's sum.
    await redis.del('sum')
    return await additions(Number(ms), () => redis.incr('sum'))
  },
})
