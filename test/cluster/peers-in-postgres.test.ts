/** @module-tag long */
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { startNode } from '../../src/index.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { freePort } from '../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { describeSkipped } from '../support/tools.ts'

const TITLE = 'a cluster whose TSUNAGI_PEERS is a PostgreSQL URL'

if (missingForPostgres.length > 0) describeSkipped(TITLE, missingForPostgres, tests)
else describe(TITLE, tests)

function tests(): void {
  const nodes: TsunagiNode[] = []
  let server: PostgresServer
  let port: number

  beforeAll(async () => {
    server = await PostgresServer.start()
    port = await freePort()
  }, 120_000)
  afterAll(() => server[Symbol.asyncDispose]())
  afterEach(async () => {
    await Promise.all(nodes.splice(0).map((node) => node.close()))
    vi.unstubAllEnvs()
  })

  async function start(options: StartOptions): Promise<TsunagiNode> {
    vi.stubEnv('TSUNAGI_PEERS', `"${server.url.replace('@', ':a,b@')}"`)
    const node = await startNode({ cookie: 'a-long-random-secret', logger: silentLogger, epmd: { port }, ...options })
    nodes.push(node)
    return node
  }

  it('a new node finds the running nodes of its own cluster without waiting for their next heartbeat', async () => {
    const first = await start({ cluster: 'shop' })
    const bank = await start({ cluster: 'bank' })
    const second = await start({ cluster: 'shop' })

    expect(second.name).toMatch(/@127\.0\.0\.1$/)
    expect(second.topologies()[0]?.nodes()).toEqual([first.name])
    expect([second.nodes(), bank.nodes()]).toEqual([[first.name], []])
  })

  it('a node that restarts under the same name finds the running nodes just as quickly', async () => {
    const first = await start({ cluster: 'shop' })
    await (await start({ cluster: 'shop', name: 'api' })).close()

    const restarted = await start({ cluster: 'shop', name: 'api' })
    expect(restarted.topologies()[0]?.nodes()).toEqual([first.name])
  })
}
