/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { Kvm } from '@nats-io/kv'
import { connect } from '@nats-io/transport-node'
import { expect, it, vi } from 'vitest'
import { nats } from '../../src/engines/nats/store/index.ts'
import type { Store } from '../../src/store/index.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { freePort } from '../support/otp.ts'
import { describeTools, hasTool } from '../support/tools.ts'

const wait = { timeout: 90_000 }

const version = hasTool('nats-server') ? execFileSync('nats-server', ['-v'], { encoding: 'utf8' }) : ''
/** Debian 12 ships 2.9.10. */
const losesWrites = /v2\.9\.(1?\d|20)\b/.test(version)

/** Each test needs a different version of the server, so one of them is always left out. */
const titleFor = (title: string, applies: boolean, needs: string): string =>
  applies ? title : `${title} (left out, needs nats-server ${needs})`

async function startServers(settings = ''): Promise<NatsServer[]> {
  const ports = await Promise.all([freePort(), freePort(), freePort()])
  const routes = ports.map((port) => `nats://127.0.0.1:${port}`).join(', ')
  const launch = (port: number): Promise<NatsServer> =>
    NatsServer.start(`
      server_name: "server${port}"
      ${settings}
      jetstream: { store_dir: "js" }
      cluster: { name: "tests", listen: "127.0.0.1:${port}", routes: [${routes}] }`)
  return await Promise.all(ports.map(launch))
}

describeTools('a store on a cluster of three NATS servers', ['nats-server'], () => {
  it.runIf(losesWrites)(
    titleFor('rejects an existing replicated bucket', losesWrites, 'before 2.9.21'),
    { timeout: 240_000 },
    async () => {
      const servers = await startServers()
      await using cluster = await Cluster.create()
      const connection = await connect({ servers: servers.map(({ address }) => address) })
      try {
        // The request fails until JetStream has elected a leader.
        await vi.waitFor(() => new Kvm(connection).create('tsunagi_store', { history: 1, replicas: 3 }), wait)
        const store = (await cluster.start('a')).store({ engine: nats({ servers: connection.getServer() }) })
        await expect(store.ready(wait)).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
      } finally {
        await connection.close()
        await Promise.all(servers.map((server) => server[Symbol.asyncDispose]()))
      }
    },
  )

  it.skipIf(losesWrites)(
    titleFor('loses no acknowledged write when its server is killed', !losesWrites, '2.9.21'),
    { timeout: 240_000 },
    async () => {
      const servers = await startServers()
      const cluster = await Cluster.create()
      try {
        const engine = nats({ servers: servers.map(({ address }) => address), noRandomize: true, replicas: 3 })
        const store = (await cluster.start('a')).store({ engine })
        await store.ready(wait)
        const acknowledged: string[] = []
        let enough = Number.POSITIVE_INFINITY
        let reached = (): void => {}
        const write = async (writer: number): Promise<void> => {
          for (let i = 0; acknowledged.length < enough; i++) {
            await store.put(`${writer} ${i}`, i, wait).then(
              () => acknowledged.push(`${writer} ${i}`),
              // The outcome of this write is unknown.
              (error) => expect(error.code).toBe('ERR_TIMEOUT'),
            )
            if (acknowledged.length >= 50) reached()
          }
        }
        const begun = new Promise<void>((resolve) => {
          reached = resolve
        })
        const writers = Promise.all([0, 1, 2, 3].map(write))
        await begun
        await servers[0]?.stop()
        enough = acknowledged.length + 100
        await writers
        const late = (await cluster.start('b')).store({ engine })
        await late.ready(wait)
        expect(acknowledged.filter((key) => !late.has(key))).toEqual([])
      } finally {
        await cluster[Symbol.asyncDispose]()
        await Promise.all(servers.map((server) => server[Symbol.asyncDispose]()))
      }
    },
  )

  it.skipIf(losesWrites)(
    titleFor('counts each increment once while every server freezes in turn', !losesWrites, '2.9.21'),
    { timeout: 400_000 },
    async () => {
      const servers = await startServers()
      const cluster = await Cluster.create()
      try {
        const engine = nats({ servers: servers.map(({ address }) => address), replicas: 3 })
        const nodes = [await cluster.start('a'), await cluster.start('b')]
        const stores = nodes.map((node) => node.store({ engine }))
        await Promise.all(stores.map((store) => store.ready(wait)))

        const sums: number[] = []
        let unknown = 0
        const count = async (store: Store): Promise<void> => {
          for (let i = 0; i < 30; i++) {
            try {
              sums.push(await store.increment('n', 1, wait))
            } catch (error) {
              expect(error).toMatchObject({ code: 'ERR_TIMEOUT' })
              unknown++
            }
            const highest = Math.max(...sums)
            expect(await store.get('n', { consistent: 'strict', ...wait })).toBeGreaterThanOrEqual(highest)
          }
        }
        for (const server of servers) {
          const freeze = stores[0]?.put('turn', server.port, wait).then(() => server.freeze())
          await Promise.all([freeze, ...stores.map(count)])
          await server.resume()
        }

        expect(new Set(sums).size).toBe(sums.length)
        expect(Math.max(...sums)).toBeLessThanOrEqual(sums.length + unknown)
        expect(nodes.some((node) => node.conditions.has('store-rewound'))).toBe(false)
      } finally {
        await cluster[Symbol.asyncDispose]()
        await Promise.all(servers.map((server) => server[Symbol.asyncDispose]()))
      }
    },
  )

  it.skipIf(losesWrites)(
    titleFor('needs a majority to conclude that a key is missing', !losesWrites, '2.9.21'),
    { timeout: 240_000 },
    async () => {
      const servers = await startServers(`authorization: { users: [
        { user: writer, password: p }, { user: reader, password: p, permissions: { publish: "$JS.API.>" } }] }`)
      const cluster = await Cluster.create()
      const open = async (user: string, { address, port }: NatsServer): Promise<Store> => {
        const engine = nats({ servers: address, replicas: 3, user, pass: 'p' })
        const store = (await cluster.start(user + port)).store({ engine })
        await store.ready(wait)
        return store
      }
      try {
        await open('writer', servers[0] as NatsServer)
        const reader = await open('reader', servers[0] as NatsServer)
        const refused = { code: 'ERR_STORE_REFUSED' }
        await expect.soft(reader.get('k', { consistent: 'strict' })).rejects.toMatchObject(refused)

        // Only a write proves that the server has a majority, and this user may not write.
        await expect.soft(reader.delete('k')).rejects.toMatchObject(refused)
        await expect.soft(reader.take('k')).rejects.toMatchObject(refused)
      } finally {
        await cluster[Symbol.asyncDispose]()
        await Promise.all(servers.map((server) => server[Symbol.asyncDispose]()))
      }
    },
  )
})
