// The typed calls that version 0.4.0 added: values, errors, streams, cancellation, schemas and failover.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { currentCall, type ModuleProxyOptions, RpcError, SchemaError, silentLogger, type TsunagiNode } from 'tsunagi'
import { startCluster } from 'tsunagi/testing'

const cluster = await startCluster(3, { logger: silentLogger })
const [first, second, caller] = cluster.nodes

class SoldOut extends Error {
  sku = 'tea'
}

class Shop {
  #price = 4.5

  quote(sku: string, at = new Date(0)) {
    return { sku, price: this.#price, at, tags: new Set(['green']), stock: new Map([['Kyoto', 7n]]) }
  }

  caller() {
    return currentCall().caller
  }

  take(): number {
    throw new SoldOut('no tea left', { cause: new RangeError('empty') })
  }

  async *count(limit: number) {
    for (let i = 1; i <= limit; i++) yield i
  }

  async wait({ signal }: { signal: AbortSignal }) {
    if (!signal.aborted) await once(signal, 'abort')
  }
}

const validate = (value: unknown) =>
  (value as unknown[])[0] === '' ? { issues: [{ message: 'needs a SKU' }] } : { value: value as [string, Date?] }
const args = { '~standard': { version: 1 as const, vendor: 'shop', validate } }
first.expose({ shop: new Shop() }, { errors: { fields: ['sku'], stack: true }, schemas: { shop: { quote: { args } } } })

const shop = caller.proxy<Shop>('shop', { errors: [SoldOut], idempotent: ['quote'], timeout: 30_000 })
assert.deepEqual(await shop.quote('tea', new Date(5)), new Shop().quote('tea', new Date(5)))
assert.equal(await shop.caller(), caller.name)
await assert.rejects(shop.quote(''), SchemaError)
await assert.rejects(
  shop.take(),
  (error) => error instanceof SoldOut && error.sku === 'tea' && error.cause instanceof RangeError,
)
await assert.rejects(shop.wait({ signal: AbortSignal.timeout(20) }))

const counted: number[] = []
for await (const i of shop.count(3)) counted.push(i)
assert.deepEqual(counted, [1, 2, 3])
assert.deepEqual(await caller.rpc(first.name, 'shop', 'count', [2]), [1, 2])
assert.equal((await caller.proxy<Shop>({ nodes: first.name }, 'shop').quote('tea')).price, 4.5)

const exposed = second.expose({ shop: new Shop() })
await cluster.stop(first)
assert.equal((await shop.quote('tea')).price, 4.5)
await exposed.close()

await assert.rejects(
  caller.proxy<Shop>('missing', { timeout: 50 }).caller(),
  (error) => error instanceof RpcError && error.code === 'ERR_TIMEOUT',
)

interface ClientOptions extends ModuleProxyOptions<Shop> {
  node: TsunagiNode
}
const connect = ({ node, ...options }: ClientOptions) => node.proxy<Shop>('missing', options)
await assert.rejects(connect({ node: caller, timeout: 50 }).caller(), { code: 'ERR_TIMEOUT' })

await cluster.close()
