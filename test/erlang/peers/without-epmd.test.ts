import { expect, it } from 'vitest'
import { assumedPort, mayHaveCommonPort } from '../../../src/erlang/peers/dial.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { Cluster } from '../../support/cluster.ts'
import { freePort } from '../../support/otp.ts'
import { describeWithSecondLoopback } from '../../support/system.ts'

it.each<[NodeOptions, string, number | undefined]>([
  [{ listen: { port: 9100 } }, 'c@h3', 9100],
  [{ listen: { port: 9200 }, connectTo: 'b@h2:9100' }, 'c@h3', 9100],
  [{ listen: false, connectTo: 'b@h2:9100' }, 'c@h3', 9100],
  [{ listen: { port: 9200 }, connectTo: ['b@h2:9100', 'd@h4:9101'] }, 'c@h3', 9200],
  [{ listen: { port: 9100 } }, 'c@h1', undefined],
  [{ connectTo: 'b@h2:9100' }, 'c@h2', undefined],
  [{}, 'c@h3', undefined],
  [{ epmd: {}, listen: { port: 9100 } }, 'c@h3', undefined],
])('with %j, the assumed port of %s is %s', (options, peer, port) => {
  expect(assumedPort(resolveNodeOptions({ sname: 'a@h1', epmd: false, ...options }), peer)).toBe(port)
})

describeWithSecondLoopback(() => {
  it('a node without EPMD reaches learned peers on the common port, and warns about the others', async () => {
    await using cluster = await Cluster.create()
    const port = await freePort()
    const seed = await cluster.start('seed', { listen: { port } })
    const same = await cluster.start('same', { name: 'same@127.0.0.2', listen: { port } })
    const other = await cluster.start('other')
    for (const peer of [same, other]) await peer.connect(seed.name)

    const node = await cluster.start('node', { epmd: false, listen: false, connectTo: `${seed.name}:${port}` })
    await expect.poll(() => node.nodes(), { timeout: 10_000 }).toContain(same.name)
    await expect.poll(() => cluster.lines('warn', `${other.name}:PORT`), { timeout: 10_000 }).toHaveLength(1)
  })
})

it('a hidden node that a BEAM peer lists is dialed only if it is alone on its host', () => {
  const options = resolveNodeOptions({ sname: 'a@h1', epmd: false, connectTo: 'app@h2:9100' })
  const hidden = ['shop@h4', 'rem-1@h2', 'rem-2@h3', 'tsunagi-0123456789ab@h5']
  expect(hidden.filter((name) => mayHaveCommonPort(options, name, ['app@h2', 'app@h3']))).toEqual(['shop@h4'])
})

it('nodes without EPMD can have a cluster name', async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a', { cluster: 'shop', epmd: false })
  const b = await cluster.start('b', { cluster: 'shop', epmd: false, connectTo: `${a.name}:${a.listening?.port}` })
  await b.ready({ nodes: 1 })
  expect(cluster.lines('warn', '')).toEqual([])
})
