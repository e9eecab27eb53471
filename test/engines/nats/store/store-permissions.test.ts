import { expect, it } from 'vitest'
import { nats } from '../../../../src/engines/nats/store/index.ts'
import { blocksOf } from '../../../docs/pages.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { describeTools } from '../../../support/tools.ts'

const wait = { timeout: 30_000 }
const SETTINGS = 'jetstream: { store_dir: "js" }'

/** A server with these permissions, and stores that connect to it as its users. */
async function scene(authorization: string) {
  const server = await NatsServer.start(`${SETTINGS}\n${authorization}`)
  const cluster = await Cluster.create()
  return {
    cluster,
    async store(user: string, alive = user) {
      const node = await cluster.start(alive)
      const engine = nats({ servers: server.address, user, pass: 'change-me' })
      const store = node.store({ engine })
      const failed: unknown[] = []
      store.on('failed', (error) => failed.push(error))
      await store.ready(wait)
      return { store, failed, conditions: node.conditions }
    },
    async [Symbol.asyncDispose]() {
      await cluster[Symbol.asyncDispose]()
      await server[Symbol.asyncDispose]()
    },
  }
}

describeTools('permissions of a store on NATS', ['nats-server'], () => {
  it('in docs/operate/nats.md are sufficient, and a write that they forbid is rejected', async () => {
    const page = blocksOf('docs/operate/nats.md').findLast(({ text }) => text.startsWith('authorization:'))
    await using nodes = await scene(page?.text ?? '')
    const writer = await nodes.store('writer')
    // More than the server sends without a reply from the client.
    const keys = Array.from({ length: 40 }, (_, i) => `k${i}`)
    await Promise.all(keys.map((key) => writer.store.put(key, 'x'.repeat(100_000), wait)))
    const reader = await nodes.store('reader')
    expect([...reader.store.keys()].sort()).toEqual([...keys].sort())

    const refused = { code: 'ERR_STORE_REFUSED', message: expect.stringContaining('the NATS server denied permission') }
    await expect(reader.store.put('k0', 1, wait)).rejects.toMatchObject(refused)
    expect(reader.conditions.has('failing-writes')).toBe(true)
    await expect(reader.store.delete('k0', wait)).rejects.toMatchObject(refused)
    await expect(reader.store.get('new', () => 1, wait)).rejects.toMatchObject(refused)

    await writer.store.delete('k0', wait)
    expect(await writer.store.get('new', () => 2, wait)).toBe(2)
    await writer.store.update('new', (value) => (value as number) + 1, wait)
    await expect.poll(() => [reader.store.peek('k0'), reader.store.peek('new')]).toEqual([undefined, 3])
    expect([...writer.failed, ...reader.failed]).toEqual([])
  })

  it('are sufficient with flow control instead of pull requests', async () => {
    await using nodes = await scene(`authorization: { users: [{ user: app, password: change-me, permissions: {
      publish: { allow: ["$KV.>", "$JS.API.>", "$JS.FC.>"], deny: "$JS.API.CONSUMER.MSG.NEXT.>" }, subscribe: "_INBOX.>" } }] }`)
    const { store } = await nodes.store('app', 'a')
    await Promise.all(Array.from({ length: 40 }, (_, i) => store.put(`k${i}`, 'x'.repeat(100_000), wait)))
    expect([...(await nodes.store('app', 'b')).store.keys()]).toHaveLength(40)
  })
})

describeTools('the limits of a NATS server', ['nats-server'], () => {
  it('let a node load large values that follow many small ones', { tags: ['long'], timeout: 180_000 }, async () => {
    await using nodes = await scene('max_pending: 40MB')
    const { store } = await nodes.store('writer')
    await store.putMany(
      Array.from({ length: 520 }, (_, i) => [`small${i}`, i] as const),
      wait,
    )
    for (let i = 0; i < 120; i++) await store.put(`large${i}`, Buffer.alloc(900_000), wait)
    expect([...(await nodes.store('reader')).store.keys()]).toHaveLength(640)
  })
})
