/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { type StartOptions, StorageActor } from '../../src/index.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { hostRooms, type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeRelease, describeReleased } from './build.ts'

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

describeRelease('0.4.0', 'actors with storage', () => {
  it('keep their storage through a released host, which refuses to run them', async () => {
    class Room extends StorageActor {
      async add(name: string) {
        this.storage.put(name, true)
        return [...(await this.storage.list()).keys()]
      }
    }
    await using cluster = await Cluster.create()
    const released = loadReleased('0.4.0')
    const old = await cluster.start('old', {}, released.startNode)
    const roomOnOld = await hostRooms(old, released)

    for (const names of [['ada'], ['ada', 'bob']]) {
      const name = names.at(-1) as string
      const node = await cluster.start(name, { connectTo: old.name })
      await node.ready({ nodes: 1, ...WAIT })
      await node.hostActors({ Room })
      expect(await node.actor<Room>('Room', 'lobby').add(name)).toEqual(names)
      await node.leave()
      await expect(roomOnOld('lobby').join('eve')).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    }
  })
})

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
