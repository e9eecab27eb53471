import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { loadConfig } from '../../src/config/index.ts'
import { Folder } from './folder.ts'

async function load(text: string | Uint8Array, more: Readonly<Record<string, string>> = {}) {
  using folder = new Folder({ 'sys.config': text, ...more })
  return await loadConfig({ cwd: folder.path, file: 'sys.config', env: {} })
}

const kernel = async (parameters: string) => await load(`[{kernel, [${parameters}]}].`)
const libcluster = async (topology: string) => await load(`[{libcluster, [{topologies, [{app, [${topology}]}]}]}].`)

describe('a sys.config', () => {
  it('results in a visible node that waits for other nodes as in OTP', async () => {
    const { options, ignored } = await load(`
      %% The file of a tutorial.
      [{kernel,
        [{sync_nodes_mandatory, ['a@127.0.0.1']},
         {sync_nodes_optional, ['b@127.0.0.1', 'c@127.0.0.1']},
         {sync_nodes_timeout, 5000}
      ]}].
    `)
    expect(options).toEqual({
      visible: true,
      syncNodes: { mandatory: ['a@127.0.0.1'], optional: ['b@127.0.0.1', 'c@127.0.0.1'], timeout: 5000 },
    })
    expect(ignored).toEqual([])
  })

  it('waits indefinitely for infinity, and not at all without a timeout', async () => {
    const infinite = await kernel(`{sync_nodes_mandatory, ['a@h']}, {sync_nodes_timeout, infinity}`)
    expect(infinite.options.syncNodes).toEqual({ mandatory: ['a@h'], timeout: Number.POSITIVE_INFINITY })
    expect((await kernel(`{sync_nodes_mandatory, ['a@h']}`)).options).toEqual({ visible: true })
  })

  it.each([
    ['{net_ticktime, 15}', { netTickTime: 15_000 }],
    ['{net_setuptime, 5}', { setupTimeout: 5_000 }],
    ['{dist_auto_connect, never}', { distAutoConnect: 'never' }],
    ['{dist_auto_connect, once}', { distAutoConnect: 'once' }],
    ['{connect_all, false}', { connectAll: false }],
    ['{dist_listen, false}', { listen: false }],
    ['{inet_dist_listen_min, 9100}, {inet_dist_listen_max, 9105}', { listen: { port: [9100, 9105] } }],
    ['{inet_dist_listen_min, 9100}', { listen: { port: [9100, 9100] } }],
    ['{inet_dist_listen_max, 9105}', {}],
    ['{inet_dist_use_interface, {127,0,0,1}}', { listen: { host: '127.0.0.1' } }],
    ['{inet_dist_use_interface, {0,0,0,0,0,0,0,1}}', { listen: { host: '0:0:0:0:0:0:0:1' } }],
    ['{inet_dist_use_interface, loopback}', { listen: { host: '127.0.0.1' } }],
    ['{inet_dist_use_interface, any}, {inet_dist_listen_min, 0}', { listen: {} }],
    ['{net_setuptime, 7.5}', { setupTimeout: 7_500 }],
    ['{net_setuptime, 2.0}', { setupTimeout: 2_000 }],
    ['{net_setuptime, 200}', { setupTimeout: 120_000 }],
    ['{net_tickintensity, 4}, {prevent_overlapping_partitions, true}', {}],
  ])('supports %s', async (parameters, options) => {
    expect((await kernel(parameters)).options).toEqual({ visible: true, ...options })
  })

  it('lists the unsupported parameters, except for logging and other applications', async () => {
    const text = `[{kernel, [{logger_level, info}, {prevent_overlapping_partitions, false}]}, {my_app, [x]}].`
    expect(await load(text)).toMatchObject({ ignored: ['kernel.prevent_overlapping_partitions'], options: {} })
  })

  it.each(['{net_setuptime, 0}', '{net_tickintensity, 10}', '{start_distribution, false}'])(
    'names %s, which it does not follow',
    async (parameter) => {
      const { options, ignored } = await kernel(parameter)
      expect(options).toEqual({ visible: true })
      expect(ignored).toEqual([`kernel.${parameter.slice(1, parameter.indexOf(','))}`])
    },
  )

  it('includes other files, and later values replace earlier ones', async () => {
    const { options } = await load('[{kernel, [{net_ticktime, 15}, {net_setuptime, 3}]}, "more/other"].', {
      'more/other.config': '[{kernel, [{net_ticktime, 20}]}].',
    })
    expect(options).toEqual({ visible: true, netTickTime: 20_000, setupTimeout: 3_000 })
    using cwd = new Folder({ 'beside.config': '[{kernel, [{net_ticktime, 30}]}].' })
    using elsewhere = new Folder({ 'sys.config': '["beside.config"].' })
    const found = await loadConfig({ cwd: cwd.path, file: `${elsewhere.path}/sys.config`, env: {} })
    expect(found.options).toEqual({ visible: true, netTickTime: 30_000 })
    await expect(load('["sys.config"].')).rejects.toMatchObject({ code: 'ERR_CONFIG' })
  })

  it.each([
    ['[{kernel, [{net_ticktime, soon}]}].', 'kernel.net_ticktime', 'got soon'],
    ['[{kernel, [{sync_nodes_timeout, 0}]}].', 'kernel.sync_nodes_timeout', 'milliseconds, or infinity, got 0'],
    [
      `[{kernel, [{sync_nodes_timeout, 1}, {sync_nodes_optional, 'a@h'}]}].`,
      'kernel.sync_nodes_optional',
      'a list of nodes',
    ],
    [
      '[{kernel, [{inet_dist_listen_min, 5}, {inet_dist_listen_max, 4}]}].',
      'kernel.inet_dist_listen_max',
      '65535, got 4',
    ],
    ['[{kernel, [{connect_all, perhaps}]}].', 'kernel.connect_all', 'true or false, got perhaps'],
    ['[{kernel, [{net_ticktime, 1}, {net_ticktime, 2}]}].', 'kernel.net_ticktime', 'twice'],
    ['[{kernel, []}, {my_app, []}, {kernel, []}].', 'kernel', 'twice'],
    ['[{kernel, [{inet_dist_use_interface, eth0}]}].', 'kernel.inet_dist_use_interface', 'loopback or any'],
    ['[{kernel, net_ticktime}].', 'kernel', 'a list of {Key, Value}'],
    ['[kernel].', 'an entry', '{Application, Parameters}'],
  ])('rejects %s and names the parameter', async (text, option, says) => {
    await expect(load(text)).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      option,
      source: expect.stringMatching(/sys\.config$/),
      message: expect.stringContaining(says),
    })
  })

  it('can declare its encoding', async () => {
    const strategy = "{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}"
    const text = `%% coding: latin-1\n[{libcluster, [{topologies, [{'büro', [${strategy}]}]}]}].`
    const { options } = await load(Buffer.from(text, 'latin1'))
    expect(Object.keys(options.topologies ?? {})).toEqual(['büro'])
  })

  it('reports the position of a syntax error, such as a missing bracket', async () => {
    const text = "[{kernel,\n    {sync_nodes_optional, ['a@127.0.0.1']},\n    {sync_nodes_timeout, 5000}\n  ]}\n].\n"
    await expect(load(text)).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringMatching(/sys\.config: .*\(line 4, column 3\)/),
    })
    await expect(load('{kernel, []}.')).rejects.toMatchObject({
      message: expect.stringContaining('sys.config: expected a list, [{Application, Parameters}]., got {kernel,[]}'),
    })
    await expect(load('[{kernel, [{net_ticktime, "60"}]}].')).rejects.toMatchObject({
      message: expect.stringContaining('kernel.net_ticktime: expected seconds, got "60"'),
    })
    await expect(load('')).rejects.toMatchObject({ message: expect.stringContaining('got 0 terms') })
  })
})

describe('libcluster topologies in a sys.config', () => {
  it.each([
    ["{strategy, 'Elixir.Cluster.Strategy.Epmd'}, {config, [{hosts, ['a@h']}, {timeout, 7000}]}", 'staticNodes', 7000],
    [
      "{strategy, 'Elixir.Cluster.Strategy.Epmd'}, {config, [{hosts, ['a@h']}, {timeout, infinity}]}",
      'staticNodes',
      undefined,
    ],
    ["{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}", 'localEpmd', undefined],
    ["{strategy, 'Elixir.Cluster.Strategy.ErlangHosts'}, {config, [{timeout, 100}]}", 'erlangHosts', 100],
    [
      `{strategy, 'Elixir.Cluster.Strategy.Gossip'}, {config, [{port, 45000}, {if_addr, "0.0.0.0"},
        {multicast_if, nil}, {multicast_addr, {233,252,1,32}}, {broadcast_only, false}, {secret, <<"s">>}]}`,
      'gossip',
      undefined,
    ],
    [
      '{strategy, \'Elixir.Cluster.Strategy.DNSPoll\'}, {config, [{query, "app.internal"}, {node_basename, <<"app">>}, {polling_interval, 7000}]}',
      'dns',
      7000,
    ],
    [
      `{strategy, 'Elixir.Cluster.Strategy.Kubernetes'}, {config, [{mode, hostname}, {kubernetes_node_basename, "app"},
        {kubernetes_selector, "app=app"}, {kubernetes_namespace, "default"}, {kubernetes_service_name, "app"},
        {kubernetes_ip_lookup_mode, pods}, {kubernetes_cluster_name, "cluster"}, {polling_interval, 10000}]}`,
      'kubernetes',
      10_000,
    ],
    [
      '{strategy, \'Elixir.Cluster.Strategy.Kubernetes.DNS\'}, {config, [{service, "app"}, {application_name, "app"}]}',
      'dns',
      undefined,
    ],
    [
      `{strategy, 'Elixir.Cluster.Strategy.Kubernetes.DNSSRV'}, {config, [{service, "app"}, {namespace, "default"},
        {application_name, "app"}]}`,
      'dnsSrv',
      undefined,
    ],
    [
      `{strategy, 'Elixir.LibclusterPostgres.Strategy'}, {config, [{hostname, "localhost"}, {port, 5432}, {username, "u"},
        {password, "p"}, {database, "d"}, {channel_name, "c"}, {heartbeat_interval, 5000}]}`,
      'postgres',
      undefined,
    ],
  ])('become strategies: %s', async (topology, name, interval) => {
    const { options } = await libcluster(topology)
    expect(options.topologies).toEqual({
      app: { strategy: expect.objectContaining({ name }), ...(interval === undefined ? {} : { interval }) },
    })
  })

  it.each([
    ["{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}, {config, [{hosts, ['a@h']}]}", 'localEpmd'],
    ["{strategy, 'Elixir.Cluster.Strategy.Epmd'}, {config, [{polling_interval, 1}, {resolver, x}]}", 'staticNodes'],
    ["{strategy, 'Elixir.Cluster.Strategy.Gossip'}, {child_spec, [{restart, transient}]}", 'gossip'],
    [
      `{strategy, 'Elixir.LibclusterPostgres.Strategy'},
        {config, [{channel_name, "c"}, {pool_size, 10}, {ssl, false}, {parameters, []}, {socket_options, []}]}`,
      'postgres',
    ],
  ])('may have options that have no effect in libcluster: %s', async (topology, name) => {
    const { options } = await libcluster(topology)
    expect(options.topologies).toEqual({ app: { strategy: expect.objectContaining({ name }) } })
  })

  it.each([
    [
      "{strategy, 'Elixir.Cluster.Strategy.Rancher'}",
      'libcluster.topologies.app.strategy',
      'Cluster.Strategy.Kubernetes',
    ],
    ["{strategy, 'Elixir.My.Strategy'}", 'libcluster.topologies.app.strategy', 'Cluster.Strategy.LocalEpmd'],
    [
      `{strategy, 'Elixir.Cluster.Strategy.DNSPoll'}, {config, [{query, "app"}, {resolver, {m, f}}]}`,
      'libcluster.topologies.app.config.resolver',
      'not supported',
    ],
    [
      '{strategy, \'Elixir.LibclusterPostgres.Strategy\'}, {config, [{channel_name, <<"c">>}, {ssl, true}]}',
      'libcluster.topologies.app.config.ssl',
      'not supported',
    ],
    [
      "{strategy, 'Elixir.Cluster.Strategy.LocalEpmd'}, {connect, {m, f, []}}",
      'libcluster.topologies.app.connect',
      'only',
    ],
    ['{config, []}', 'libcluster.topologies.app', 'strategy'],
    [
      "{strategy, 'Elixir.Cluster.Strategy.DNSPoll'}",
      'libcluster.topologies.app.config',
      'config: query: expected a non-empty string',
    ],
    [
      '{strategy, \'Elixir.Cluster.Strategy.Epmd\'}, {config, [{hosts, ["a"]}]}',
      'libcluster.topologies.app.config.hosts[0]',
      "an atom with a node's name such as 'a@host', got \"a\"",
    ],
    [
      "{strategy, 'Elixir.Cluster.Strategy.Epmd'}, {connect, {my_connect, connect, []}}",
      'libcluster.topologies.app.connect',
      "only libcluster's default is supported",
    ],
  ])('are rejected with the name of the setting: %s', async (topology, option, says) => {
    await expect(libcluster(topology)).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      option,
      message: expect.stringContaining(says),
    })
  })
})

it("accepts libcluster's defaults when spelled out, and an empty host list", async () => {
  const epmd = "{strategy, 'Elixir.Cluster.Strategy.Epmd'}"
  const defaults = `{connect, {net_kernel, connect_node, []}}, {disconnect, {erlang, disconnect_node, []}},
    {list_nodes, {erlang, nodes, [connected]}}`
  expect(await libcluster(`${epmd}, {config, [{hosts, ['b@127.0.0.1']}]}, ${defaults}`)).toBeDefined()
  expect(await libcluster(`${epmd}, {config, [{hosts, []}]}`)).toBeDefined()
})

describe('a secret in a sys.config', () => {
  it('is never shown', async () => {
    const topology = "{strategy, 'Elixir.Cluster.Strategy.Gossip'}, {config, [{secret, {hush}}]}"
    const error = await libcluster(topology).catch((thrown: unknown) => thrown)
    expect(error).toMatchObject({ option: 'libcluster.topologies.app.config.secret', value: undefined })
    expect(String(error)).not.toContain('hush')
  })

  it.each([
    ['a key is missing', "[{strategy, 'Elixir.Cluster.Strategy.Gossip'}, {config, {secret, hush}}]"],
    ['a bracket is missing', '[{strategy, \'Elixir.Cluster.Strategy.Gossip\'}, {config, [{secret, "hush"}}]'],
    ['a comma is missing', '[{strategy, s}, {config, [{password,\n   hush hush}]}]'],
    ['a list is too short', '[{config, [{cookie, hush} | hush]}]'],
  ])('is not shown if %s', async (_, topology) => {
    const error = await load(`[{libcluster, [{topologies, [{app, ${topology}}]}]}].`).catch((thrown: unknown) => thrown)
    expect(error).toMatchObject({ code: 'ERR_CONFIG', value: undefined })
    expect(inspect(error, { depth: 10 })).not.toContain('hush')
  })
})
