// A small application that runs on any build since 0.4.0. `record.ts` saves the data that it writes as fixtures.
import * as bullmq from 'bullmq'
import * as backend from '../../src/adapters/bullmq/index.ts'
import * as sessions from '../../src/adapters/express-session.ts'
import * as tsunagi from '../../src/index.ts'

const { Actor, StorageActor, startNode } = tsunagi
export const today = { ...bullmq, ...backend, ...sessions, Actor, StorageActor, startNode }
export type Libraries = typeof today

export function loadLibraries(require: (id: string) => unknown): Libraries {
  const ids = ['bullmq', 'tsunagi/bullmq', 'tsunagi/express-session', 'tsunagi']
  return Object.assign({}, ...ids.map((id) => require(id)))
}

export const WAIT = { timeout: 30_000 }
const THIRTY_YEARS_MS = 946_080_000_000
export const STORES = ['shop', 'sessions', 'bullmq', 'tsunagi_actor_store']

/** The fixtures contain these values, so do not change them. */
export const VALUES = {
  text: 'grüße 繋ぎ',
  big: 2n ** 70n,
  bytes: Uint8Array.of(0, 255, 1),
  nested: { list: [1, 1.5, null, true] },
  date: new Date('2026-01-02T03:04:05.678Z'),
  set: new Set(['tea', 7]),
  map: new Map([['k', 1]]),
  error: new TypeError('no price'),
  numbers: [Number.NaN, Number.POSITIVE_INFINITY],
  floats: Float32Array.of(1.5, -2),
  url: new URL('https://example.com/a?b=1'),
  'ключ/繋ぎ': /^t+$/giu,
}

/** Hosts the `Room` actor on a node, and returns a function that gives the proxy for an id. */
export async function hostRooms(node: tsunagi.TsunagiNode, { Actor }: Libraries) {
  class Room extends Actor {
    override state = { players: new Set<string>(), visits: 0, fence: 0 }
    #wakesAfterStop = false

    join(name: string) {
      this.state.players.add(name)
      if (name === '') throw new RangeError('a player needs a name')
      this.state.fence = this.fence
      return ++this.state.visits
    }

    read() {
      return { ...this.state, host: node.name }
    }

    async *players() {
      yield* this.state.players
    }

    remove() {
      this.deleteSelf()
    }

    /** Leaves an overdue alarm for the next host, whenever that host starts. */
    wakeAfterStop() {
      this.#wakesAfterStop = true
    }

    protected override onStop() {
      if (this.#wakesAfterStop) this.setAlarm(1)
    }

    protected override async onAlarm() {
      await node.store({ name: 'shop' }).put(`alarm:${this.id}`, node.name)
    }
  }

  await node.hostActors({ Room })
  return (id: string) => node.actor<Room>('Room', id, WAIT)
}

/** Opens the application's stores on a node. Disposing of the result shuts the node down gracefully. */
export async function openApplication(node: tsunagi.TsunagiNode, build: Libraries) {
  const store = node.store({ name: 'shop' })
  await store.ready(WAIT)
  store.service('stock', (state) => ({
    handleCall(count: number) {
      const left = (state.get<number>('tea') ?? 100) - count
      state.set('tea', left)
      return left
    },
  }))
  const room = await hostRooms(node, build)
  const queue = new build.Queue('mails', { connection: { node } }, build.createTsunagiBackend)
  const worker = new build.Worker('mails', null, { connection: { node } }, build.createTsunagiBackend)

  return {
    store,
    room,
    queue,
    sessions: new build.TsunagiSessionStore(node, { name: 'sessions' }),
    takeTea: (count: number) => node.service('stock').call(count, WAIT),
    nextFence: () => store.lock('invoices', ({ fence }) => fence, WAIT),
    async processJob() {
      const job = await worker.getNextJob('token')
      await job?.moveToCompleted('sent', 'token', false)
      return job?.data
    },
    async [Symbol.asyncDispose]() {
      await Promise.all([worker.close(), queue.close()])
      await node.leave()
    },
  }
}

/** Writes the data that the fixtures contain, and shuts the node down. */
export async function writeData(node: tsunagi.TsunagiNode, build: Libraries): Promise<void> {
  await using app = await openApplication(node, build)
  const { store, room, queue } = app

  await store.namespace('values').putMany(Object.entries({ ...VALUES, deleted: 1 }) as [string, tsunagi.Term][])
  await store.namespace('values').delete('deleted')
  await store.put('later', 'lives long', { ttl: THIRTY_YEARS_MS })
  await store.increment('visits', 7)
  await store.put('fence', await app.nextFence())
  await app.takeTea(3)

  const session = { cookie: { originalMaxAge: THIRTY_YEARS_MS }, user: 'ada' }
  await app.sessions.set('abc', session)

  await queue.addBulk([0, 1, 2].map((to) => ({ name: 'welcome', data: { to } })))
  await queue.add('later', {}, { delay: THIRTY_YEARS_MS })
  await app.processJob()

  for (const id of ['lobby', 'removed']) for (const name of ['ada', 'grace']) await room(id).join(name)
  await room('removed').remove()
  await room('sleeper').wakeAfterStop()
}
