/** @module-tag long */
import { describe, expect, it, vi } from 'vitest'
import { ActorRecord } from '../../src/actors/records/record.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, type StartOptions } from '../../src/index.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { hostRooms, type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeReleased } from './build.ts'

/** Calls an actor on the `first` build from the `second`, which takes the actor over halfway through. */
async function expectHandover([first, second]: readonly [Libraries, Libraries], options: StartOptions): Promise<void> {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a', options, first.startNode)
  const roomOnA = await hostRooms(a, first)
  await roomOnA('lobby').join('ada')

  const b = await cluster.start('b', { ...options, connectTo: a.name }, second.startNode)
  await b.ready({ nodes: 1, ...WAIT })
  const lobby = (await hostRooms(b, second))('lobby')
  await expect(lobby.join('')).rejects.toThrow(RangeError)
  const players: string[] = []
  for await (const name of lobby.players()) players.push(name)
  expect(players).toEqual(['ada'])
  const before = await lobby.read()
  expect(before.host).toBe(a.name)

  let leaving: Promise<unknown> | undefined
  for (let visits = 2; visits <= 40; visits++) {
    if (visits === 20) leaving = a.leave()
    if (visits === 40) await leaving
    expect(await lobby.join('grace')).toBe(visits)
  }

  const after = await lobby.read()
  expect(after).toMatchObject({ host: b.name, players: new Set(['ada', 'grace']) })
  expect(after.fence).toBeGreaterThan(before.fence)
}

describeReleased('actors on released and current hosts', () => {
  describe.each([
    { title: 'an upgrade', builds: () => [loadReleased(), today] as const },
    { title: 'a rollback', builds: () => [today, loadReleased()] as const },
  ])('during $title', ({ builds }) => {
    const title = 'apply each call once while they move to the other build'
    it(title, () => expectHandover(builds(), {}))

    for (const kind of [POSTGRES, REDIS]) {
      describeServer(kind, 'with their state on the server', (server) => {
        it(title, () => expectHandover(builds(), { stores: server().url }))
      })
    }
  })
})

describeReleased('an actor whose leaving host could not confirm a commit', (released) => {
  it('moves to a released host before its own has left', async () => {
    const [entered, proceed, left] = [deferred(), deferred(), deferred()]
    const defineCounter = (Base: typeof Actor) =>
      class extends Base {
        override state = { count: 0 }
        add() {
          return { count: ++this.state.count, host: this.node.name }
        }
        block() {
          entered.resolve()
          return proceed.promise
        }
      }
    const Counter = defineCounter(Actor)

    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const host = await cluster.start('host', { connectTo: old.name })
    await host.ready({ nodes: 1, ...WAIT })
    await host.hostActors({ Counter }, { rebalance: false })
    const counter = (id: string) => old.actor<InstanceType<typeof Counter>>('Counter', id, WAIT)
    await counter('aborted').add()
    const blocked = counter('slow').block()
    await entered.promise
    await old.hostActors({ Counter: defineCounter(released.Actor) }, { rebalance: false })

    using _ = vi.spyOn(ActorRecord.prototype, 'written').mockImplementationOnce(function (this: ActorRecord) {
      left.resolve(host.leave({ deadline: 600_000 }))
      this.failed(new Error('no reply from the store'))
    })
    try {
      expect(await counter('aborted').add()).toMatchObject({ count: 2 })
      expect(await counter('aborted').add()).toEqual({ count: 3, host: old.name })
    } finally {
      proceed.resolve()
    }
    await Promise.all([blocked, left.promise])
  })
})
