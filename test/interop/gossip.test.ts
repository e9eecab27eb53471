/** @module-tag long */

import { expect, it, vi } from 'vitest'
import { type GossipOptions, gossip } from '../../src/cluster/index.ts'
import { event } from '../support/cluster.ts'
import { freePort, type OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'
import { loadLibrary } from './support/phoenix.ts'

/** Starts libcluster's own `Gossip`. It sends a heartbeat immediately, and then at least every 5 s. */
async function startLibcluster(
  elixir: OtpNode,
  options: GossipOptions,
  { connects }: { connects: boolean },
): Promise<void> {
  const { port, address, secret, broadcastOnly } = options
  const config = [
    `port: ${port}, multicast_addr: "${address}"`,
    broadcastOnly === true ? 'broadcast_only: true' : 'multicast_if: "127.0.0.1"',
    ...(secret === undefined ? [] : [`secret: "${secret}"`]),
  ]
  // Only return true, as if the node were connected.
  const connect = connects ? '' : 'connect: {:erlang, :is_atom, []},'
  await loadLibrary(elixir, 'libcluster')
  await elixir.eval(`
    topologies = [test: [strategy: Cluster.Strategy.Gossip, ${connect} config: [${config.join(', ')}]]]
    {:ok, supervisor} = Cluster.Supervisor.start_link([topologies, [name: Test.Cluster]])
    Process.unlink(supervisor)`)
}

async function place(options: GossipOptions): Promise<GossipOptions> {
  const part = (): number => Math.floor(Math.random() * 254) + 1
  const address = `239.${part()}.${part()}.${part()}`
  const where = options.broadcastOnly === true ? { address: '127.255.255.255' } : { address, interface: '127.0.0.1' }
  return { port: await freePort(), interval: 200, ...where, ...options }
}

const WAYS: [string, GossipOptions][] = [
  ['plain, by multicast', {}],
  ['plain, by broadcast', { broadcastOnly: true }],
  ['encrypted', { secret: 'some password' }],
]

describeOtp(
  'gossip with libcluster',
  (release) => {
    it.each(WAYS)('%s: it is found and connected', async (_, way) => {
      await using scene = await Scene.open(release)
      const options = await place(way)
      const [elixir, ts] = await Promise.all([scene.elixir(), scene.node()])
      const up = event(ts, 'nodeup', elixir.name)
      const topology = ts.topology('gossip', { strategy: gossip(options) })
      await startLibcluster(elixir, options, { connects: false })
      await up
      expect(topology.nodes()).toEqual([elixir.name])
      await sees(elixir, 'Node.list(:hidden)', `[:"${ts.name}"]`)
    })

    it.each(WAYS)('%s: it receives our heartbeat and connects', async (_, way) => {
      await using scene = await Scene.open(release)
      const options = await place(way)
      const [elixir, ts] = await Promise.all([scene.elixir(), scene.node()])
      const up = event(ts, 'nodeup', elixir.name)
      await startLibcluster(elixir, options, { connects: true })
      const topology = ts.topology('gossip', { strategy: gossip(options), filter: () => false })
      await up
      expect(topology.nodes()).toEqual([])
    })

    it('loses a node that was killed, and finds it again', async () => {
      await using scene = await Scene.open(release)
      // Longer than libcluster's maximum heartbeat interval.
      const options = await place({ interval: 1000, silentIntervals: 6 })
      const name = scene.name('ex')
      const ts = await scene.node()
      const topology = ts.topology('gossip', { strategy: gossip(options) })
      const first = await scene.elixir({ name })
      const up = event(ts, 'nodeup', name)
      await startLibcluster(first, options, { connects: false })
      await up
      const down = event(ts, 'nodedown', name)
      first.kill()
      await down
      await vi.waitFor(() => expect(topology.nodes()).toEqual([]), { timeout: 25_000 })
      const again = event(ts, 'nodeup', name)
      const second = await scene.elixir({ name })
      await startLibcluster(second, options, { connects: false })
      await again
      await sees(second, 'Node.list(:hidden)', `[:"${ts.name}"]`)
    })

    it('ignores a node with a different secret', async () => {
      await using scene = await Scene.open(release)
      // KantanCluster's secret.
      const options = await place({ secret: 'kantan_cluster_secret' })
      const [stranger, friend, ts] = await Promise.all([scene.elixir(), scene.elixir(), scene.node()])
      await startLibcluster(stranger, { ...options, secret: 'theirs' }, { connects: true })
      const topology = ts.topology('gossip', { strategy: gossip(options) })
      const up = event(ts, 'nodeup', friend.name)
      await startLibcluster(friend, options, { connects: false })
      await up
      expect(topology.nodes()).toEqual([friend.name])
      await sees(friend, 'Node.list(:hidden)', `[:"${ts.name}"]`)
      expect(await stranger.eval('Node.list(:connected)')).toBe('[]')
    })
  },
  { library: 'libcluster' },
)
