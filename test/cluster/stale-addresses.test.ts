/** @module-tag slow */
import { once } from 'node:events'
import { describe, expect, it } from 'vitest'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { Cluster } from '../support/cluster.ts'
import { freePort } from '../support/otp.ts'

const peer = 'b@127.0.0.1'

/** Starts a node that discovers `b`. `warningsAfter` lets time pass, dials `b`, and returns all warnings about it. */
async function startDiscovery(cluster: Cluster, { hasJoined = true, interval = 3_600_000 } = {}) {
  const clock = new FakeClock()
  const node = await cluster.start('a', { clock, netTickTime: 3_600_000 })
  if (hasJoined) await node.connect((await cluster.start('member', { netTickTime: 3_600_000 })).name)
  let names = [peer]
  const topology = node.topology('app', { strategy: { name: 'dns', discover: async () => names }, interval })
  await topology.refresh()

  return {
    node,
    async warningsAfter(ms: number) {
      // Without a dial in progress, which would time out.
      names = []
      await topology.refresh()
      clock.advance(ms)
      names = [peer]
      expect((await topology.refresh()).failed).toMatchObject([{ node: peer }])
      return cluster.lines('warn', peer)
    },
  }
}

describe('a discovered node that does not answer', () => {
  it.each([
    { hasJoined: true, graceMs: 60_000 },
    { hasJoined: false, graceMs: 10_000 },
  ])('causes one warning after $graceMs ms (joined: $hasJoined)', async ({ hasJoined, graceMs }) => {
    await using cluster = await Cluster.create()
    const { warningsAfter } = await startDiscovery(cluster, { hasJoined })

    expect(await warningsAfter(graceMs - 1)).toEqual([])
    expect(await warningsAfter(1)).toEqual([expect.stringContaining('no node named "b"')])
    expect(await warningsAfter(graceMs)).toHaveLength(1)
  })

  it('causes a warning at once if the topology will not dial it again', async () => {
    await using cluster = await Cluster.create()
    await startDiscovery(cluster, { interval: Number.POSITIVE_INFINITY })

    expect(cluster.lines('warn', peer)).toHaveLength(1)
  })

  it('causes a warning at once if the application asked for it', async () => {
    await using cluster = await Cluster.create()
    const { node } = await startDiscovery(cluster)

    await expect(node.connect(peer)).rejects.toThrow('no node named "b"')
    expect(cluster.lines('warn', peer)).toHaveLength(1)
  })

  it('causes a warning at once if a message is lost', async () => {
    await using cluster = await Cluster.create()
    const { node } = await startDiscovery(cluster)

    const failed = once(node, 'send-failed')
    node.send({ name: 'inbox', node: peer }, 1)
    await failed
    expect(cluster.lines('warn', peer)).toEqual([expect.stringContaining('no node named'), `lost a message to ${peer}`])
  })
})

it('a node that only a peer can reach causes a warning after 60 s', async () => {
  await using cluster = await Cluster.create()
  const clock = new FakeClock()
  const options = { netTickTime: 3_600_000, setupTimeout: 120_000 }
  const member = await cluster.start('member', options)
  // Like a node whose new address is not in this node's DNS cache yet.
  const port = await freePort()
  await cluster.start('b', { ...options, epmd: { port: await freePort() }, listen: { port } })
  await member.connect(`${peer}:${port}`)

  const node = await cluster.start('a', { ...options, clock })
  const nextFailure = () => once(node, 'connect-failed')
  await Promise.all([nextFailure(), node.connect(member.name)])
  for (let elapsed = 0; elapsed < 60_000; elapsed += 10_000) {
    expect(cluster.lines('warn', peer)).toEqual([])
    const failed = nextFailure()
    clock.advance(10_000)
    await failed
  }
  expect(cluster.lines('warn', peer)).toEqual([expect.stringContaining('no node named "b"')])
})

it('a discovered node with another cookie causes a warning at once', async () => {
  await using cluster = await Cluster.create()
  await cluster.start('b', { cookie: 'other' })
  await startDiscovery(cluster)

  expect(cluster.lines('warn', peer)).toEqual([expect.stringContaining('cookie')])
})
