/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { type TsunagiNode, tuple } from '../../../src/index.ts'
import { SimulatedClient } from '../../engines/embedded/simulation/simulated-client.ts'
import { type StoreNode, StoreNodes, type StoreScene } from '../../fault/store-nodes.ts'
import { Cluster } from '../../support/cluster.ts'
import { openStores } from '../stores.ts'

const POLL = { timeout: 30_000, interval: 10 }
const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']

describe('a service', { timeout: 120_000 }, () => {
  it('is found by all callers after the node that ran it was briefly disconnected', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b', 'c'], { members: names, lease: 2000 })
    const services = stores.map((store, i) => store.service('who', () => ({ handleCall: () => names[i] })))
    const callAll = (callers: TsunagiNode[]) =>
      Promise.all(callers.map((node) => node.service('who').call('', { timeout: POLL.timeout })))
    await callAll(nodes)
    const first = nodes[services.findIndex(({ isRunning }) => isRunning)] as TsunagiNode
    const others = nodes.filter((node) => node !== first)

    await Promise.all(others.flatMap((other) => [first.disconnect(other.name), other.disconnect(first.name)]))
    expect(await callAll(others)).not.toContain(first.name)
    await first.connect(others.map(({ name }) => name))

    await expect.poll(async () => new Set(await callAll(nodes)).size, POLL).toBe(1)
  })

  it('routes calls to the current instance again after a stale instance has joined and left', async () => {
    const receivers: number[] = []
    const client = new SimulatedClient('a', 'x', (instance) => receivers.push(instance))
    for (const members of [[1], [1, 2], [1]]) client.setMembers(members)

    const reply = client.service.call('', { timeout: Number.POSITIVE_INFINITY })
    await expect.poll(() => receivers).toEqual([1])
    client.receive([tuple(1, false, 'reply')])
    expect(await reply).toBe('reply')
  })

  it('restarts at the request of its instance, after the failing call has received its error', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    let starts = 0
    node.store().service('x', (_state, { restart }) => {
      const number = ++starts
      return {
        handleCall(request) {
          if (request === 'ask') return number
          restart(new Error('out of sync'))
          throw new Error('too large')
        },
      }
    })

    const calls = ['break', 'ask'].map((request) => node.service('x').call(request))
    await expect(calls[0]).rejects.toThrow('too large')
    expect(await calls[1]).toBe(2)
    expect(cluster.lines('warn', 'out of sync')).toHaveLength(1)
  })

  /** Offers a service whose start blocks the event loop for longer than any timeout of the store. */
  function offerSlowService({ kept, store }: StoreScene): void {
    kept.starts = 0
    store.service('slow', () => {
      kept.starts++
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000)
      return { handleCall: () => 'started' }
    })
  }

  it.each([
    { title: 'on a single node', count: 1, members: undefined },
    { title: 'with automatic voters', count: 3, members: undefined },
    { title: 'with members', count: 3, members: names },
  ])('keeps its role while a slow start blocks the event loop $title', async ({ count, members }) => {
    const places = names.slice(0, count).map((name) => ({ name }))
    await using nodes = await StoreNodes.start(places, { heartbeat: 300, lease: 2000, ...(members && { members }) })
    const loader = await nodes.all[0]?.run(({ store }) => store.status.loader)
    const first = nodes.all.find(({ name }) => name === loader) as StoreNode
    await first.run(offerSlowService)
    for (const node of nodes.all) if (node !== first) await node.run(offerSlowService)

    expect(await first.run(({ node }) => node.service('slow').call('', { timeout: 50_000 }))).toBe('started')
    const starts = await Promise.all(nodes.all.map((node) => node.run(({ kept }) => kept.starts as number)))
    expect(starts.reduce((sum, each) => sum + each)).toBe(1)
  })
})
