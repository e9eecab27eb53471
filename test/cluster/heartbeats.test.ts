import { describe, expect, it, vi } from 'vitest'
import { LiveNames } from '../../src/cluster/strategies/live-names.ts'
import type { StrategyContext } from '../../src/cluster/strategy.ts'
import type { TopologyOptions } from '../../src/cluster/topology-options.ts'
import { Stage, settle } from './stage.ts'

const PEER = 'b@127.0.0.1'

/** A topology that has heard one heartbeat, and is dialing its sender. */
async function listen(options: Partial<TopologyOptions> = {}) {
  let names: LiveNames
  const watch = (context: StrategyContext) => {
    names = new LiveNames(context, { interval: 5000, silence: 30_000, maxNames: 10 })
    names.heartbeat(PEER)
    return names.answers()
  }
  const stage = new Stage({ strategy: { name: 'heartbeats', watch }, ...options })
  stage.host.easy = false
  await settle()
  stage.host.clock.advance(1000)
  const reply = vi.fn()
  return { host: stage.host, topology: stage.topology, reply, heartbeat: () => names.heartbeat(PEER, reply) }
}

describe('a heartbeat from a disconnected node', () => {
  it('is answered with at most one dial per second', async () => {
    const { host, heartbeat, reply } = await listen()
    for (let i = 0; i < 20; i++) {
      host.fail(PEER)
      heartbeat()
      host.clock.advance(100)
    }
    expect(host.dialsOf(PEER)).toBe(1 + 2)
    expect(reply).not.toHaveBeenCalled()
  })

  it('is answered after each restart, under the mapped name', async () => {
    const mapped = 'mapped@127.0.0.1'
    const { host, heartbeat } = await listen({ mapName: () => mapped })
    for (let i = 0; i < 3; i++) {
      host.fail(mapped)
      heartbeat()
      host.up(mapped)
    }
    expect([host.dialsOf(mapped), host.dialsOf(PEER)]).toEqual([1 + 3, 0])
  })

  it('gets a heartbeat in reply if it is repeated, even while a dead link is up', async () => {
    const { heartbeat, host, reply } = await listen()
    host.up(PEER)
    heartbeat()
    expect(reply).not.toHaveBeenCalled()
    heartbeat()
    heartbeat()
    expect(reply).toHaveBeenCalledOnce()
  })

  it.each<[string, Partial<TopologyOptions>]>([
    ['a filter rejects the node', { filter: () => false }],
    ['hooks make the connections', { list: () => [], connect: () => false }],
  ])('is not answered if %s', async (_, options) => {
    const { host, heartbeat } = await listen(options)
    host.fail(PEER)
    heartbeat()
    expect(host.dialsOf(PEER)).toBe(0)
  })

  it.each(['pause()', 'disconnect()'])('is not answered after %s', async (call) => {
    const { host, heartbeat, reply, topology } = await listen()
    host.fail(PEER)
    if (call === 'pause()') topology.pause()
    else Object.assign(host.peers.get(PEER) as object, { state: 'barred' })
    heartbeat()
    expect([host.dialsOf(PEER), reply.mock.calls.length]).toEqual([1, 0])
  })
})
