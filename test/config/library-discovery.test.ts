/**
 * @module-tag isolated
 * @module-tag slow
 */
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { dns, dnsSrv } from '../../src/cluster/strategies/dns.ts'
import { loadConfig } from '../../src/config/index.ts'
import { Cluster } from '../support/cluster.ts'
import { Folder } from './folder.ts'

vi.mock(import('../../src/cluster/strategies/dns.ts'), { spy: true })
beforeEach(() => void vi.clearAllMocks())

async function load(sections: string, env: Record<string, string> = {}) {
  using folder = new Folder({ 'sys.config': `[${sections}].` })
  return await loadConfig({ cwd: folder.path, file: 'sys.config', env })
}

const genCluster = (parameters: string) => load(`{gen_cluster, [${parameters}]}`)
const STATIC = "{discovery, {static, ['a@127.0.0.1']}}"

describe("gen_cluster's section of a sys.config", () => {
  it.each([
    ["{static, ['a@127.0.0.1']}", 'staticNodes'],
    ["{gc_discover_static, ['a@127.0.0.1']}", 'staticNodes'],
    ['{epmd_all, #{}}', 'localEpmd'],
    ['{epmd_all, #{hosts => [localhost, "127.0.0.2", {127,0,0,3}]}}', 'epmd'],
    ['{dns, #{domain => "app.test", ipv6 => true, host_type => hostname}}', 'dns'],
    ['{ip, #{domain => "app.test"}}', 'dns'],
    ['{dns, #{domain => "_dist._tcp.app.test", record_type => srv}}', 'dnsSrv'],
    ['{gc_discover_dns_srv, #{domain => "_dist._tcp.app.test", lookup_timeout => infinity}}', 'dnsSrv'],
  ])('turns %s into %s', async (discovery, name) => {
    const { options, ignored } = await genCluster(`{discovery, ${discovery}}`)
    expect(options.topologies).toEqual({ 'sys.config': { strategy: expect.objectContaining({ name }) } })
    expect(ignored).toEqual([])
  })

  it('passes the address type and the kind of host name to the strategy', async () => {
    await genCluster('{discovery, {dns, #{domain => "app.test", ipv6 => true, host_type => hostname}}}')
    expect(dns).toHaveBeenCalledWith({ query: 'app.test', types: ['AAAA'], names: 'hostname' })
    await genCluster('{discovery, {dns, #{domain => "app.test", record_type => srv}}}')
    expect(dnsSrv).toHaveBeenCalledWith({ query: 'app.test', types: ['A'] })
  })

  it('lists the settings that it does not know, at any depth', async () => {
    const { options, ignored } = await genCluster(
      '{discovery, {dns, #{domain => "a.test", lookup_opts => []}}}, {x, 1}',
    )
    expect(options.topologies).toHaveProperty(['sys.config'])
    expect(ignored).toEqual(['gen_cluster.discovery.lookup_opts', 'gen_cluster.x'])
  })

  it.each([
    '{discovery, {my_discovery, []}}',
    '{discovery, {dns, #{}}}',
    '{discovery, {dns, [{domain, "app.test"}]}}',
    '{discovery, static}',
    `${STATIC}, {dist, {my_partisan, []}}`,
    `${STATIC}, {refresh_interval_ms, 0}`,
    `${STATIC}, ${STATIC}`,
    'not_a_parameter',
  ])('is rejected if it is %s', async (parameters) => {
    await expect(genCluster(parameters)).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringContaining('gen_cluster'),
    })
  })

  it('connects the node', async () => {
    await using cluster = await Cluster.create()
    const orders = await cluster.start('orders')
    const { options } = await genCluster(`{discovery, {static, ['${orders.name}']}}`)
    const node = await cluster.start('app', options)
    await node.ready({ nodes: 1 })
    expect(node.nodes()).toEqual([orders.name])
  })
})

describe("KantanCluster's section of a sys.config", () => {
  it.each(["'b@127.0.0.1'", "['b@127.0.0.1']"])('gives connect_to %s, but not the name or cookie', async (peers) => {
    const config = await load(`{kantan_cluster, [{name, 'a@127.0.0.1'}, {cookie, hello}, {connect_to, ${peers}}]}`)
    expect(config.options).toEqual({ visible: true, connectTo: ['b@127.0.0.1'] })
    expect(config.ignored).toEqual(['kantan_cluster.name', 'kantan_cluster.cookie'])
  })

  it("adds its topologies to gen_cluster's", async () => {
    const topologies = "{topologies, [{local, [{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}]}]}"
    const { options } = await load(`{gen_cluster, [${STATIC}]}, {kantan_cluster, [${topologies}]}`)
    expect(Object.keys(options.topologies ?? {})).toEqual(['sys.config', 'local'])
  })
})

it.each([
  ['libcluster', ", {libcluster, [{topologies, [{app, [{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}]}]}]}", {}],
  ['TSUNAGI_CLUSTER', '', { TSUNAGI_CLUSTER: 'shop' }],
  ['TSUNAGI_CONNECT_TO', '', { TSUNAGI_CONNECT_TO: 'c@127.0.0.1' }],
])('both sections are left out and listed if %s configures discovery', async (_title, more, env) => {
  const sections = `{gen_cluster, [${STATIC}]}, {kantan_cluster, [{connect_to, 'b@127.0.0.1'}]}${more}`
  const { options, ignored } = await load(sections, env)
  expect(options.topologies ?? {}).not.toHaveProperty(['sys.config'])
  expect(options.connectTo ?? []).not.toContain('b@127.0.0.1')
  expect(ignored).toEqual(['gen_cluster.discovery', 'kantan_cluster.connect_to'])
})
