/** @module-tag slow */
import { EventEmitter, on } from 'node:events'
import { describe, expect, it } from 'vitest'
import { HOSTS_SCOPE } from '../../src/actors/protocol/wire.ts'
import { Actor } from '../../src/index.ts'
import { EVENTUALLY, Log, range } from './hosts.ts'
import { startObservedHost } from './observed-host.ts'

describe('a host', () => {
  class Careless extends Log {
    changeLater(): void {
      queueMicrotask(() => this.add(1))
    }
    overflow(): void {
      this.add('x'.repeat(2000))
    }
  }

  it.for([
    ['changeLater', 'changed outside a turn'],
    ['overflow', 'limits.actorStateBytes'],
  ] as const)('reports the mistake in %s() once, even after many correct turns', async ([method, message]) => {
    const { node, logged } = await startObservedHost({ Careless }, {}, { limits: { actorStateBytes: 1000 } })
    await Promise.all(range(150).map((item) => node.actor<Log>('Careless', 'correct').add(item)))

    for (const id of ['a', 'b']) {
      await node
        .actor<Careless>('Careless', id)
        [method]()
        .catch(() => {})
      await node.stopActor('Careless', id)
    }

    expect(logged).toEqual([expect.stringContaining(message)])
  })

  it('reports stored actors whose class no node hosts', async () => {
    const { node, logged, pass } = await startObservedHost({ Log })
    await node.actor<Log>('Log', 'a').add(1)
    for (const id of ['a', 'b']) await node.stores()[0]?.put(`actor:Renamed:${id}`, [1, null, null, [1], []])

    await pass(35_000)

    expect(logged).toEqual([expect.stringContaining('class Renamed has stored actors')])
  })

  it('does not mistake a lost quorum for a renamed class, and checks again afterward', async () => {
    const options = { store: { heartbeat: 200, lease: 1500 } }
    const { cluster, node, logged, pass, passUntil } = await startObservedHost({ Log }, options)
    const other = await passUntil(cluster.add())
    await passUntil(other.hostActors({ Log }, options))
    const [store] = node.stores()
    const countHosts = () => node.pg(HOSTS_SCOPE).members('Log').length
    await expect.poll(() => store?.status.voters?.length, EVENTUALLY).toBe(2)
    for (const name of ['Log', 'Renamed']) await store?.put(`actor:${name}:a`, [1, null, null, [1], []])

    cluster.partition([node])
    await expect.poll(countHosts, EVENTUALLY).toBe(0)
    await pass(35_000)
    expect(logged).toEqual([])

    await passUntil(cluster.heal())
    await expect.poll(countHosts, EVENTUALLY).toBe(2)
    await pass(35_000)
    expect(logged).toEqual(range(2).map(() => expect.stringContaining('class Renamed has stored actors')))
  })

  it('lets a stream keep up with an actor that always has a commit pending', async () => {
    class Ticker extends Actor {
      override state = 0
      readonly #events = new EventEmitter()
      listen(): AsyncIterable<unknown> {
        return on(this.#events, 'tick')
      }
      run(): void {
        const tick = (): void => {
          for (const _ of range(10)) this.#events.emit('tick', ++this.state)
          setImmediate(() => this.signal.aborted || this.runExclusive(tick))
        }
        tick()
      }
      count(): number {
        return this.state
      }
    }
    const ticker = (await startObservedHost({ Ticker })).node.actor<Ticker>('Ticker', 'a')
    const stream = await ticker.listen()
    await ticker.run()

    for (const i of range(1000)) expect((await stream.next()).value).toEqual([i + 1])
    expect(await ticker.count()).toBeLessThan(2000)
  })
})
