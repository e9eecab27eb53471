/** @module-tag long */
import { describe, expect, it, vi } from 'vitest'
import { ActorRecord } from '../../src/actors/records/record.ts'
import { createLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, defineTask, type StartOptions, StorageActor } from '../../src/index.ts'
import { storeInternals } from '../../src/store/store.ts'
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

describeRelease('0.5.0', 'actors with tasks', (released) => {
  const POLL = { timeout: 30_000 }

  /** The old host runs the class as it was before it had tasks. */
  async function expectTasksKept(options: StartOptions): Promise<void> {
    const events: string[] = []
    const logged: string[] = []
    const logger = createLogger((level, data, message) => level !== 'debug' && 'actor' in data && logged.push(message))

    class OldTrial extends released.Actor {
      ring(at: number): number | null {
        const previous = this.alarm
        this.setAlarm(at)
        return previous
      }
      protected override onAlarm(): void {
        events.push(`old alarm ${this.id}`)
      }
    }
    class Trial extends Actor {
      #remind = defineTask(this, 'remind', (text: string) => events.push(`${text} ${this.id}`))
      begin(at: number): void {
        this.#remind.schedule('task', { at })
      }
      protected override onStart(): void {
        events.push(`start ${this.id}`)
      }
    }

    await using cluster = await Cluster.create()
    const old = await cluster.start('old', { ...options, logger }, released.startNode)
    const startNew = async (name: string) => {
      const node = await cluster.start(name, { ...options, logger, connectTo: old.name })
      await node.ready({ nodes: 1, ...WAIT })
      await node.hostActors({ Trial })
      return node
    }

    const first = await startNew('first')
    const dueAt = Date.now() + 5000
    for (const id of ['kept', 'deleted']) await first.actor<Trial>('Trial', id).begin(dueAt)
    await old.hostActors({ Trial: OldTrial }, { rebalance: false })
    await first.leave()
    await old.deleteActor('Trial', 'deleted')

    // The old host sets and fires the alarm, and then stops an actor that seems to have no data.
    const trial = old.actor<OldTrial>('Trial', 'kept')
    expect(await trial.ring(dueAt)).toBeNull()
    await expect.poll(() => events, POLL).toContain('old alarm kept')
    await old.stopActor('Trial', 'kept')
    const later = Date.now() + 3_600_000
    expect(await trial.ring(later)).toBeNull()

    // The task waits while the old host has the actor. The deleted actor's wake shows that the new host has looked.
    const second = await startNew('second')
    const { core } = storeInternals(second.stores()[0] as ReturnType<typeof second.store>)
    await expect.poll(() => core.read('tasks:Trial:deleted'), POLL).toBeUndefined()
    await expect.poll(() => logged, POLL).toEqual([expect.stringMatching(/Trial:kept: its tasks are due, .* on old/)])
    expect(await trial.ring(later)).toBe(later)
    expect(events).toEqual(['start kept', 'start deleted', 'old alarm kept'])

    await old.stopActor('Trial', 'kept')
    await expect.poll(() => events.slice(3), POLL).toEqual(['start kept', 'task kept'])
    expect((await core.read('alarm:Trial:kept'))?.value).toBe(later)
    expect([logged.slice(1), old.conditions.list(), second.conditions.list()]).toEqual([[], [], []])
  }

  const title = 'keep them through a released host, which sees only the alarm'
  it(title, () => expectTasksKept({}))
  describeServer(POSTGRES, 'with their state on the server', (server) => {
    it(title, () => expectTasksKept({ stores: server().url }))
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

describeRelease('0.6.0', 'an actor whose leaving host could not confirm a commit', (released) => {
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
