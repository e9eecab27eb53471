/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { dns, dnsSrv } from '../../../src/cluster/strategies/dns.ts'
import { kubernetes } from '../../../src/cluster/strategies/kubernetes.ts'
import type { FoundNode, PartialAnswer } from '../../../src/cluster/strategy.ts'
import type { StrategyUnderTest } from '../../../src/testing/strategy-checks.ts'
import { strategyContext } from '../../../src/testing/strategy-context.ts'
import { describeTools } from '../../support/tools.ts'
import { conform } from './conform.ts'
import { NameServer } from './dns/name-server.ts'
import { EpmdWorld } from './epmd-world.ts'
import { Follower } from './follower.ts'
import { KubeApi, pod } from './kube-api.ts'

const REGISTERED = { 'my-app-1': {}, 'rem-7-my-app-1': {}, other: {} }

const namesIn = ({ nodes }: PartialAnswer): string[] => [...(nodes as FoundNode[])].map(({ name }) => name).sort()

describe('dns with a basename pattern', () => {
  conform(async (): Promise<StrategyUnderTest> => {
    const server = await NameServer.open({ 'A app.test': ['127.0.0.1'] })
    const epmd = await EpmdWorld.open(REGISTERED)
    return {
      strategy: dns({ query: 'app.test.', basename: 'my-app-*', servers: [server.address] }),
      context: { epmd: { port: epmd.port } },
      nodes: ['my-app-1@127.0.0.1'],
      async change() {
        await epmd.remove('my-app-1')
        await epmd.add('my-app-2')
        return ['my-app-2@127.0.0.1']
      },
      fail: () => epmd.fail(),
      recover: () => epmd.serve(),
      hang: () => epmd.hang(),
      async close() {
        await epmd.close()
        await server[Symbol.asyncDispose]()
      },
    }
  }, ['change', 'fail', 'recover', 'hang'])

  it('applies each pattern to its own query, and keeps known nodes while their EPMD is down', async () => {
    await using server = await NameServer.open({ 'A app.test': ['127.0.0.1'], 'A jobs.test': ['127.0.0.2'] })
    await using epmd = await EpmdWorld.open(REGISTERED)
    const query = [
      { query: 'app.test.', basename: 'my-app-*' },
      { query: 'jobs.test.', basename: 'jobs' },
    ]
    const strategy = dns({ query, servers: [server.address] })
    const discover = async () => (await strategy.discover(strategyContext({ epmd }))) as PartialAnswer
    const expected = ['jobs@127.0.0.2', 'my-app-1@127.0.0.1']
    expect(namesIn(await discover())).toEqual(expected)

    await epmd.fail()
    const answer = await discover()
    expect([namesIn(answer), answer.errors.length]).toEqual([expected, 1])
  })

  it('fails with the reason on a node that uses no EPMD', async () => {
    await using server = await NameServer.open({ 'A app.test': ['127.0.0.1'] })
    const strategy = dns({ query: 'app.test.', basename: 'my-app-*', servers: [server.address] })
    await expect(strategy.discover(strategyContext())).rejects.toThrow('epmd: false')
  })
})

it('rejects a basename pattern together with a fixed port, which bypasses EPMD', () => {
  expect(() => dnsSrv({ query: 'app.test', basename: 'app-*', ports: true })).toThrow(/basename.*bypasses EPMD/)
  expect(() => kubernetes({ service: 'app', basename: 'app-*', port: 9100 })).toThrow(/basename.*bypasses EPMD/)
})

describeTools('kubernetes with a basename pattern', ['openssl'], () => {
  it('follows the pods, and the nodes that start in a pod later', async () => {
    await using api = await KubeApi.open([])
    await using epmd = await EpmdWorld.open(REGISTERED)
    const access = { server: api.url, serviceAccountPath: api.directory }
    const strategy = kubernetes({ selector: 'app=nodes', ipLookupMode: 'pods', basename: 'my-app-*', ...access })
    await using follower = new Follower(strategy, { epmd })
    await follower.sees()
    await vi.waitFor(() => expect(api.watches).toBe(1), { timeout: 20_000 })

    api.put(pod('a', '127.0.0.1'))
    await follower.sees('my-app-1@127.0.0.1')

    await epmd.add('my-app-2')
    await follower.clock.advance(5000)
    await follower.sees('my-app-1@127.0.0.1', 'my-app-2@127.0.0.1')

    api.delete('a')
    await follower.sees()
  })
})
