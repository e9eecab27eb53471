/**
 * Nodes that share a server but are not connected, as identical containers are without `TSUNAGI_PEERS`.
 *
 * @module-tag long
 */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue } from 'bullmq'
import { expect, test, vi } from 'vitest'
import { ActorRouter } from '../../../src/actors/caller/router.ts'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { Actor, defineTask } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeServer, POSTGRES, REDIS } from './servers.ts'

const POLL = { timeout: 60_000 }
const NAMESAKE = 'another process that is also named app@127.0.0.1, which is unreachable'
const HOLDERS = [
  ['app', NAMESAKE],
  ['other', 'is on app@127.0.0.1, which is unreachable'],
]

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'two unconnected nodes', (server) => {
    async function start(secondName = 'app') {
      const cluster = await Cluster.create()
      const options = { stores: server().url, epmd: false, listen: false } as const
      const nodes = [await cluster.start('app', options), await cluster.start(secondName, options)] as const
      return Object.assign(cluster, { nodes, store: { name: randomUUID() } })
    }

    test('with one name have one leader', async () => {
      await using cluster = await start()
      const first = cluster.nodes[0].store(cluster.store).leader('billing')
      await expect.poll(() => first.isSelf, POLL).toBe(true)
      const second = cluster.nodes[1].store(cluster.store).leader('billing')
      await expect.poll(() => second.node, POLL).toBe(first.node)
      expect([first.isSelf, second.isSelf, second.fence]).toEqual([true, false, undefined])

      await first.close()
      await expect.poll(() => [first.isSelf, second.isSelf], POLL).toEqual([false, true])
    })

    test.each(HOLDERS)('run an actor once, and %s says where it is', async (name, holder) => {
      class Counter extends Actor {
        override state = { count: 0 }
        add() {
          return ++this.state.count
        }
      }
      await using cluster = await start(name)
      const [first, second] = cluster.nodes
      for (const node of cluster.nodes) await node.hostActors({ Counter }, { store: cluster.store })

      expect(await first.actor<Counter>('Counter', 'a').add()).toBe(1)
      await expect(second.actor<Counter>('Counter', 'a', { timeout: 1500 }).add()).rejects.toThrow(holder)

      const waiting = second.actor<Counter>('Counter', 'a').add()
      await first.leave()
      expect(await waiting).toBe(2)
    })

    test('with one name run an alarm and a task once', async () => {
      const runs: string[] = []
      class Order extends Actor {
        override state = { finished: 0 }
        readonly #charge = defineTask(this, 'charge', () => this.#run('task'))
        async #run(what: string) {
          runs.push(what)
          // The other node has this long to take the actor.
          await sleep(1000)
          this.state.finished++
        }
        place() {
          this.setAlarm(Date.now() + 300)
          this.#charge.schedule(undefined, { delay: 300 })
        }
        override onAlarm() {
          return this.#run('alarm')
        }
        finished() {
          return this.state.finished
        }
      }
      await using cluster = await start()
      for (const node of cluster.nodes) await node.hostActors({ Order }, { store: cluster.store })

      const order = cluster.nodes[0].actor<Order>('Order', 'a')
      await order.place()
      await expect.poll(() => order.finished(), POLL).toBe(2)
      expect(runs.sort()).toEqual(['alarm', 'task'])
    })

    test("with one name make no call for each other's alarms, which would delay leave()", async () => {
      const hosts: unknown[] = []
      class Ticker extends Actor {
        arm() {
          this.setAlarm(Date.now() + 100)
        }
        override async onAlarm() {
          await sleep(200)
          hosts.push(this.node)
          this.arm()
        }
      }
      await using cluster = await start()
      const [first, second] = cluster.nodes
      for (const node of cluster.nodes) await node.hostActors({ Ticker }, { store: cluster.store })
      await first.actor<Ticker>('Ticker', 'a').arm()

      using dispatch = vi.spyOn(ActorRouter.prototype, 'dispatch')
      await expect.poll(() => hosts.length, POLL).toBeGreaterThan(3)
      expect(dispatch.mock.calls.length).toBe(0)

      await first.close()
      await expect.poll(() => hosts.includes(second), POLL).toBe(true)
    })

    test.each(HOLDERS)('run a service once, and %s says where it is', async (name, holder) => {
      await using cluster = await start(name)
      const [first, second] = cluster.nodes
      first.store(cluster.store).service('echo', () => ({ handleCall: () => 'first' }))
      expect(await first.service('echo').call(1)).toBe('first')

      second.store(cluster.store).service('echo', () => ({ handleCall: () => 'second' }))
      await second.store(cluster.store).ready()
      await expect(second.service('echo').call(1, { timeout: 100 })).rejects.toThrow(holder)
    })

    test('with one name name that cause in a warning, and when a queue times out', async () => {
      await using cluster = await start()
      const open = (i: 0 | 1) => new Queue('mail', { connection: cluster.nodes[i] }, createTsunagiBackend)
      await open(0).add('first', {})

      await expect(
        open(1)
          .on('error', () => {})
          .add('second', {}),
      ).rejects.toThrow(NAMESAKE)
      await expect.poll(() => cluster.lines('warn', 'another process with the same name'), POLL).toHaveLength(2)
      expect(cluster.lines('warn', 'set listen.host to 0.0.0.0')).toHaveLength(2)
      expect(cluster.nodes[0].conditions.list().map(({ kind }) => kind)).toContain('separate-clusters')
    })
  })
}
