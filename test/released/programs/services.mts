// What version 0.3.0 added to stores and nodes: services, atomic writes, `lag`, shared directories and connecting to a list.
import assert from 'node:assert/strict'
import { mkdtempSync } from 'node:fs'
import { silentLogger, startNode, TsunagiError } from 'tsunagi'
import { type Changes, noted, Service, ServiceClient, type ServiceState, unchanged } from 'tsunagi/store'

const start = (name: string) => startNode({ name: `${name}@127.0.0.1`, cookie: 'secret', logger: silentLogger })
const [host, standby, caller] = await Promise.all([start('host'), start('standby'), start('caller')])
await standby.connect(host.name)
await caller.connect([host.name, standby.name])

// Two nodes share one directory.
const directory = mkdtempSync('services-')
const store = host.store({ directory })
await store.ready()
const replica = standby.store({ directory })
await replica.ready()

await store.put('cart', ['tea'])
const checkout: Changes = { put: [['order', ['tea']]], delete: ['cart'] }
await store.write(checkout, { durability: 'all' })
assert.deepEqual([replica.peek('order'), replica.has('cart')], [['tea'], false])

const hits = host.store({ name: 'hits', lag: 10 })
assert.equal(await hits.increment('home'), 1)

type Request = { take: number } | 'list' | 'wait' | 'receipt'
const stock = (state: ServiceState) => ({
  handleCall(request: Request) {
    if (request === 'list') return [...state.entries()].map(([key, value]) => `${key}: ${value}`)
    if (request === 'wait') return Promise.resolve(unchanged(state.has('tea')))
    if (request === 'receipt') {
      state.delete('tea')
      return noted('a long receipt', 1)
    }

    const left = (state.get<number>('tea') ?? 100) - request.take
    state.set('tea', left)
    if (left < 0) throw new Error('sold out')
    return left
  },
  recall: () => 'a long receipt',
})
const service = store.service('stock', stock)
assert(service instanceof Service)

const client = caller.service('stock')
assert(client instanceof ServiceClient)
assert.equal(await client.call({ take: 3 }), 97)
await assert.rejects(
  client.call({ take: 1000 }),
  (error) => error instanceof TsunagiError && error.code === 'ERR_SERVICE' && error.message.includes('sold out'),
)
assert.equal(await client.call('wait'), true)

// The state survives a failover.
replica.service('stock', stock)
await service.close()
assert.deepEqual(await client.call('list', { timeout: 30_000 }), ['tea: 97'])
assert.equal(await client.call('receipt'), 'a long receipt')
assert.deepEqual(await client.call('list'), [])
await assert.rejects(caller.service('missing').call('list', { timeout: 50 }), { code: 'ERR_TIMEOUT' })

await Promise.all([host, standby, caller].map((node) => node.leave()))
