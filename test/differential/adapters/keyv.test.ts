/** @module-tag long */
import KeyvRedis from '@keyv/redis'
import fc from 'fast-check'
import { Keyv } from 'keyv-5'
import { it } from 'vitest'
import { KeyvTsunagi } from '../../../src/adapters/keyv.ts'
import { describeTools } from '../../support/tools.ts'
import { Backends, type Data, HOUR, STORE_OPTIONS, YEAR } from './backends.ts'
import { compareWithRedis, mostly, operationsOn, type Side, TEST_OPTIONS } from './compare.ts'
import { deliberate } from './differences.ts'
import { listedKey, ODD_KEYS } from './keys.ts'

interface Client {
  readonly keyv: Keyv
  readonly data: Data
  readonly isRedis: boolean
}

interface Config {
  readonly namespace: string
  readonly useKeyPrefix: boolean
  readonly ttl: number | undefined
}

const config = fc.record<Config>({
  namespace: fc.constantFrom('keyv', 'app:v2'),
  useKeyPrefix: fc.boolean(),
  ttl: mostly([undefined, 2 * HOUR], [String(HOUR), Number.NaN]),
})

const key = mostly(['ada', 'bob', 'keyv:ada'], [42, '42', undefined, null, ...ODD_KEYS])
const keys = fc.array(key, { maxLength: 3 })
const value = mostly<unknown>(
  ['text', 1, { name: 'Ada', tags: ['a'] }],
  [
    undefined,
    null,
    '',
    0,
    false,
    Number.NaN,
    ':colon',
    'Ünï \ud83c\0',
    new Date(0),
    Buffer.from('bytes'),
    1n,
    'x'.repeat(100_000),
  ],
)
const validTtl = mostly(
  [undefined, HOUR, 2 * HOUR],
  [0, null, '', Number.NaN, String(HOUR), 50 * YEAR, Number.MAX_SAFE_INTEGER],
)
const lenientTtl = fc.constantFrom(HOUR + 0.5, Number.POSITIVE_INFINITY, -1)

/** Maps a TTL that Redis rejects to one that has the same effect on Redis as the original has on Tsunagi. */
const setLeniently = deliberate('keyvLenientTtl', async (keyv: Keyv, key: string, ttl: number): Promise<unknown> => {
  if (ttl < 0) return keyv.delete(key).then(() => true)
  return keyv.set(key, 'text', Number.isFinite(ttl) ? Math.round(ttl) : 0)
})

async function listEntries({ keyv, isRedis }: Client): Promise<unknown> {
  // Keyv's own iterator skips the keys that lack its prefix, which hashed keys do.
  const { namespace, store } = keyv
  const entries = new Map<string, unknown>()
  for await (const [key, stored] of store.iterator(namespace)) {
    entries.set(isRedis ? listedKey(key) : key, JSON.parse(stored).value)
  }
  return entries
}

const operation = operationsOn<Client>()
const ignoreResult = deliberate('keyvWriteResults', (): void => {})

const keyOperations = fc.oneof(
  { weight: 3, arbitrary: operation('get', [key], ({ keyv }, key) => keyv.get(key)) },
  { weight: 3, arbitrary: operation('set', [key, value, validTtl], ({ keyv }, ...args) => keyv.set(...args)) },
  operation('has', [key], ({ keyv }, key) => keyv.has(key)),
  operation('delete', [key], ({ keyv }, key) => keyv.delete(key)),
)

const otherOperations = fc.oneof(
  operation('set', [key, lenientTtl], ({ keyv, isRedis }, key, ttl) =>
    isRedis ? setLeniently(keyv, key, ttl) : keyv.set(key, 'text', ttl),
  ),
  operation('setWithInvalidTtl', [key], ({ keyv }, key) => keyv.set(key, 1, '1h' as never).then(ignoreResult)),
  operation('getMany', [keys], ({ keyv }, keys) => keyv.getMany(keys)),
  operation('hasMany', [keys], ({ keyv }, keys) => keyv.hasMany(keys)),
  operation('deleteMany', [keys], ({ keyv }, keys) => keyv.deleteMany(keys)),
  operation('setMany', [fc.array(fc.record({ key, value, ttl: validTtl }), { maxLength: 3 })], ({ keyv }, entries) =>
    keyv.setMany(entries as never).then(ignoreResult),
  ),
  operation('iterator', [], listEntries),
  operation('clear', [], ({ keyv }) => keyv.clear()),
  operation('lifetimes', [], ({ data }) => data.lifetimes()),
  operation('elapse', [], ({ data }) => data.elapse()),
)

async function openSide(stores: readonly object[], config: Config, data: Data): Promise<Side<Client>> {
  await data.clear()
  let errorEvents = 0
  const clients = stores.map((store) => {
    const keyv = new Keyv({ store, ...config } as never)
    keyv.on('error', () => errorEvents++)
    return { keyv, data, isRedis: store instanceof KeyvRedis }
  })
  return {
    clients,
    finalState: async () => [await listEntries(clients[0] as Client), await data.lifetimes(), errorEvents],
  }
}

describeTools('the Keyv adapter', ['redis-server'], () => {
  const backends = new Backends()

  it('behaves like @keyv/redis', TEST_OPTIONS, async () => {
    const redisStores = backends.nodes.map(() => new KeyvRedis(backends.url))
    await Promise.all(redisStores.map((store) => store.getClient()))
    backends.defer(() => Promise.all(redisStores.map((store) => store.disconnect(true))))

    await compareWithRedis({
      config,
      operations: fc.oneof({ weight: 2, arbitrary: keyOperations }, otherOperations),
      pipelined: keyOperations,
      async open(config) {
        for (const store of redisStores) store.removeAllListeners('error')
        const stores = backends.nodes.map((node) => new KeyvTsunagi(node, STORE_OPTIONS))
        return {
          redis: await openSide(redisStores, config, backends.redisData),
          tsunagi: await openSide(stores, config, backends.storeData('keyv', config.namespace)),
        }
      },
    })
  })
})
