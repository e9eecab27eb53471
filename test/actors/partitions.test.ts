/** @module-tag long */
import { describe, expect, it } from 'vitest'
import {
  ConnectedActor,
  type Connection,
  type ConnectionMessage,
  defineTask,
  StorageActor,
  type TsunagiNode,
} from '../../src/index.ts'
import { TestSocket } from '../../src/testing/index.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from './hosts.ts'

const store = { heartbeat: 200, lease: 1500 }
const PATIENT = { timeout: 50_000 }
const BRIEF = { timeout: 3000 }

// The first host leads the store.
describe.for([0, 2])('while host %i of three is cut off,', (index) => {
  async function start(classes: Parameters<typeof startHosts>[0]) {
    const { cluster, hosts } = await startHosts(classes, { hosts: 3, store, rebalance: false })
    const [cutOff, other] = [hosts[index], hosts[1]] as [TsunagiNode, TsunagiNode]
    return { cluster, hosts, cutOff, other }
  }

  it('it acknowledges no change, and the others continue from every acknowledged one', async () => {
    const { cluster, hosts, cutOff, other } = await start({ Log })
    const ids = range(9).map(String)
    const log = (on: TsunagiNode, id: string, options = PATIENT) => on.actor<Log>('Log', id, options)
    await Promise.all(ids.map((id) => log(cutOff, id).add('before')))
    expect(await Promise.all(ids.map((id) => log(other, id).where()))).toContain(cutOff.name)

    cluster.partition([cutOff])
    const refused = Promise.allSettled(ids.map((id) => log(cutOff, id, BRIEF).add('minority')))
    await Promise.all(ids.map((id) => log(other, id).add('majority')))
    expect((await refused).filter(({ status }) => status === 'fulfilled')).toEqual([])
    await cluster.heal()

    for (const id of ids) {
      await log(cutOff, id).add('after')
      for (const host of hosts) expect(await log(host, id).items()).toEqual(['before', 'majority', 'after'])
    }
    await expect.poll(() => liveActors(...hosts), EVENTUALLY).toBe(ids.length)
  })

  it('its calls wait, and then change the state, the storage and the tasks once', async () => {
    const shipped: string[] = []
    class Order extends StorageActor {
      override state = { items: [] as string[] }
      readonly #ship = defineTask(this, 'ship', (item: string) => {
        this.storage.put(`shipped ${item}`, true)
        shipped.push(`${this.id} ${item}`)
      })

      place(item: string): void {
        this.state.items.push(item)
        this.#ship.schedule(item)
      }

      async read(): Promise<string[]> {
        return [...this.state.items, ...(await this.storage.list()).keys()]
      }
    }
    const { cluster, cutOff, other } = await start({ Order })
    const ids = range(9).map(String)
    const order = (on: TsunagiNode, id: string) => on.actor<Order>('Order', id, PATIENT)
    await Promise.all(ids.map((id) => order(other, id).read()))

    cluster.partition([cutOff])
    const waiting = Promise.all(ids.map((id) => order(cutOff, id).place('b')))
    await Promise.all(ids.map((id) => order(other, id).place('a')))
    await expect.poll(() => shipped.toSorted(), EVENTUALLY).toEqual(ids.map((id) => `${id} a`))
    await cluster.heal()
    await waiting

    for (const id of ids) {
      await expect.poll(() => order(other, id).read(), EVENTUALLY).toEqual(['a', 'b', 'shipped a', 'shipped b'])
    }
    expect(shipped).toHaveLength(2 * ids.length)
  })

  it("its sockets' messages wait, and none that was answered is lost", async () => {
    class Echo extends ConnectedActor<number> {
      override state = { seen: [[], []] as string[][] }

      read(): string[][] {
        return this.state.seen
      }

      protected override onMessage(connection: Connection<number>, message: ConnectionMessage): void {
        this.state.seen[connection.data]?.push(`${message}`)
        connection.send(message)
      }
    }
    const { cluster, cutOff, other } = await start({ Echo })
    const [near, far] = [new TestSocket(), new TestSocket()]
    other.connectActor('Echo', 'a', near, 0)
    cutOff.connectActor('Echo', 'a', far, 1)
    for (const socket of [near, far]) socket.say('1')
    await Promise.all([near.next(), far.next()])

    cluster.partition([cutOff])
    for (const socket of [near, far]) socket.say('2')
    await expect.poll(() => near.received, EVENTUALLY).toContain('2')
    expect(far.received).not.toContain('2')
    await cluster.heal()

    // The actor may have given the socket up in the meantime.
    await expect.poll(() => far.received.includes('2') || far.closeCode === 1012, EVENTUALLY).toBe(true)
    const seen = await other.actor<Echo>('Echo', 'a', PATIENT).read()
    expect(seen).toEqual([['1', '2'], far.received.includes('2') ? ['1', '2'] : ['1']])
  })
})

it('neither of two hosts acknowledges a change until they are connected again', async () => {
  const { cluster, hosts } = await startHosts({ Log }, { hosts: 2, store })
  const logs = (options: object) => hosts.map((host) => host.actor<Log>('Log', 'a', options))
  await logs(PATIENT)[0]?.add('before')

  cluster.partition(hosts.slice(1))
  const waiting = Promise.all(logs(PATIENT).map((log, side) => log.add(side)))
  const others = await Promise.allSettled(hosts.map((host) => host.actor<Log>('Log', 'b', BRIEF).add('refused')))
  expect(others.map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  await cluster.heal()

  expect((await waiting).toSorted()).toEqual([2, 3])
  for (const log of logs(PATIENT)) expect((await log.items()).toSorted()).toEqual([0, 1, 'before'])
})
