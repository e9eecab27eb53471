/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { defineTask, StorageActor } from '../../../src/index.ts'
import { startHosts } from '../hosts.ts'

const LOST = { code: 'ERR_ACTOR_STATE' }

class Money {
  constructor(cents) {
    this.cents = cents
  }
}
const types = { Money: { is: (it) => it instanceof Money, encode: (it) => it.cents, decode: (it) => new Money(it) } }

/** Hosts a class whose methods run whatever the test passes to `run` or `read`. */
async function startScripted(initial, options = {}) {
  let script: (actor) => unknown
  class Scripted extends StorageActor {
    static readOnly = ['read']
    state = initial()
    initial = this.state
    task = defineTask(this, 'task', (_data) => {})
    onAlarm() {}
    run() {
      return script(this)
    }
    read() {
      return script(this)
    }
  }
  const { host } = await startHosts({ Scripted }, { ...options, node: { types } })
  const call =
    (method) =>
    (work, id = 'a') => {
      script = work
      return host.actor('Scripted', id)[method]()
    }
  return { run: call('run'), read: call('read'), restart: () => host.stopActor('Scripted', 'a') }
}

const failing = (work) => (actor) => {
  work(actor)
  throw new Error('failed')
}

describe('a shared constant', () => {
  const defaults = () => ({ items: [], seen: new Map([['a', new Set()]]), at: new Date(0), paid: new Money(0) })
  const shop = ({ state }) => [
    state.items.push('tea'),
    state.seen.get('a').add(Math.random()).size,
    state.at.setTime(state.at.getTime() + 1),
    ++state.paid.cents,
  ]

  it.for([
    ['a spread', (it) => ({ ...it })],
    ['the constant itself', (it) => it],
    ['a frozen constant', Object.freeze],
  ])('is copied if the initial state, or a reset, is %s', async ([, use]) => {
    const constant = defaults()
    const { run } = await startScripted(() => use(constant))
    const resetAndShop = (actor) => {
      actor.state = use(constant)
      return shop(actor)
    }
    for (const work of [shop, resetAndShop]) for (const id of 'ab') expect(await run(work, id)).toEqual([1, 1, 1, 1])
    expect(constant).toEqual(defaults())
  })

  it.for(['default', 'migration', 'migration in place'])(
    'is copied if a new %s adds it to a stored state',
    async (way) => {
      const [constant, added] = [defaults(), {}]
      const inPlace = (state) => Object.assign(state, constant)
      const copying = (state) => ({ ...(way === 'migration' && constant), ...state })
      const migrate = { Scripted: way === 'migration in place' ? inPlace : copying }
      const { restart, run } = await startScripted(() => ({ ...added }), { migrate })
      await run(({ state }) => Object.assign(state, { stored: true }))
      await restart()
      if (way === 'default') Object.assign(added, constant)

      expect(await run(shop)).toEqual([1, 1, 1, 1])
      expect(constant).toEqual(defaults())
    },
  )
})

describe('a write through a kept reference', () => {
  it.for([
    ['the initial value', (actor) => actor.initial.items.push('lost')],
    ['an instance in the initial value', (actor) => actor.initial.paid.cents++],
    [
      'an assigned object',
      (actor) => {
        const next = { items: [] }
        actor.state = next
        next.items.push('lost')
      },
    ],
  ])('fails if it goes to %s', async ([, write]) => {
    const { run } = await startScripted(() => ({ items: [], paid: new Money(0) }))
    await expect(run(write)).rejects.toMatchObject(LOST)
    expect(await run(({ state }) => state)).toEqual({ items: [], paid: new Money(0) })
  })

  it('fails in a later turn if it goes to an assigned object, unless that is assigned again', async () => {
    const { run } = await startScripted(() => ({}))
    const kept = { count: 0 }
    const countAndAssign = (actor) => {
      kept.count++
      actor.state = { kept }
    }
    await run(countAndAssign)
    await run(countAndAssign)
    await expect(run(() => kept.count++)).rejects.toThrow('this.state.kept')
  })

  it('is committed after the state was spread into a new object', async () => {
    const { restart, run } = await startScripted(() => ({ items: [] }))
    await run((actor) => {
      const { items } = actor.state
      actor.state = { ...actor.state, isOpen: true }
      items.push('tea')
    })
    await restart()
    expect(await run(({ state }) => state)).toEqual({ items: ['tea'], isOpen: true })
  })

  it('is committed after a rollback, even if it repeats the write that was undone', async () => {
    const { restart, run } = await startScripted(() => ({ orders: [{ id: 1 }, { id: 2 }] }))
    let second: { isPaid: boolean }
    await run(({ state }) => (second = state.orders[1]))
    const pay = ({ state }) => {
      state.orders.shift()
      second.isPaid = true
    }
    await expect(run(failing(pay))).rejects.toThrow('failed')
    await run(pay)
    await restart()
    expect(await run(({ state }) => state.orders)).toEqual([{ id: 2, isPaid: true }])
  })
})

describe('a rollback restores', () => {
  const initial = () => ({
    first: 1,
    list: [1, { a: 1 }],
    map: new Map([['a', [1]]]),
    set: new Set([1]),
    at: new Date(0),
    bytes: Buffer.from('ab'),
    paid: new Money(1),
  })

  it.for(
    Object.entries({
      'every kind of object': ({ state }) => {
        delete state.first
        state.added = () => {}
        state.list.pop().a++
        state.map.get('a').push(2)
        state.map.clear()
        state.set.add(2)
        state.at.setTime(1)
        state.bytes.fill(0)
        state.paid.cents++
      },
      'a replaced state': (actor) => (actor.state = null),
      'an object that the turn has frozen': ({ state }) => Object.freeze(Object.assign(state, { first: 2 })),
      'a list that has become sparse': ({ state }) => (state.list[4e9] = 1),
      'a property that has become a getter': ({ state }) => Object.defineProperty(state, 'first', { get: () => 2 }),
      'a cycle': ({ state }) => state.list.push(state),
    }),
  )('%s', async ([, change]) => {
    const { run } = await startScripted(initial)
    await expect(run(failing(change))).rejects.toThrow('failed')
    const state = await run((actor) => actor.state)
    expect(Object.entries(state)).toEqual(Object.entries(initial()))
  })
})

describe('an object in several places of the state', () => {
  it('is still one object after a restart, and after a rollback', async () => {
    const { restart, run } = await startScripted(() => ({}))
    await run(({ state }) => {
      const [player, paid] = [{ cards: [] }, new Money(1)]
      Object.assign(state, { seats: new Map([[player, player]]), ready: new Set([1, player]), list: [player, paid] })
      Object.assign(state, { player, cards: player.cards, paid })
    })
    const areLinked = ({ state: { seats, ready, list, player, cards, paid } }) =>
      seats.get(player) === player &&
      ready.has(player) &&
      list[0] === player &&
      player.cards === cards &&
      list[1] === paid

    for (let i = 0; i < 2; i++) {
      await restart()
      expect(await run(areLinked)).toBe(true)
    }
    await expect(run(failing(({ state }) => state.paid.cents++))).rejects.toThrow('failed')
    expect(await run(areLinked)).toBe(true)
  })

  it('is tracked even if a change does not alter the encoded state', async () => {
    const { restart, run } = await startScripted(() => ({ players: [{ score: 0 }, { score: 0 }] }))
    for (const index of [0, 1, -1]) {
      await run(({ state }) => (state.current = state.players[index] ?? { score: 0 }))
      await restart()
      expect(await run(({ state }) => state.players.indexOf(state.current))).toBe(index)
    }
  })

  it('becomes separate objects if it is a frozen constant', async () => {
    const none = Object.freeze([])
    const { restart, run } = await startScripted(() => ({}))
    await run(({ state }) => Object.assign(state, { read: none, unread: none }))
    await restart()
    expect(await run(({ state }) => state.read === state.unread)).toBe(false)
  })
})

describe('a getter in the state', () => {
  const withGetter = () => ({
    get total() {
      return 1
    },
  })

  it('fails the method that adds it', async () => {
    const { run } = await startScripted(() => ({}))
    await expect(run(({ state }) => (state.cart = withGetter()))).rejects.toThrow('this.state.cart.total is a getter')
    await expect(run((actor) => (actor.state = withGetter()))).rejects.toThrow('this.state.total is a getter')
    expect(await run(({ state }) => state)).toEqual({})
  })

  it('is refused in the initial state, even if a state is stored', async () => {
    let initial = () => ({})
    const { restart, run } = await startScripted(() => initial())
    await run(({ state }) => (state.total = 5))
    await restart()
    initial = withGetter
    for (const id of 'ab') await expect(run(() => {}, id)).rejects.toThrow('this.state.total is a getter')
  })
})

it('a task is refused if its time is undefined, unless it has the other kind of time', async () => {
  const { run } = await startScripted(() => ({}))
  for (const options of [{ at: undefined }, { delay: undefined, key: 'k' }]) {
    await expect(run(({ task }) => task.schedule(1, options))).rejects.toThrow('undefined would run the task')
  }
  expect(await run(({ task }) => task.schedule(1, { at: undefined, delay: 60_000, key: 'k' }))).toBe('k')
})

describe('a readOnly method', () => {
  it.for(
    Object.entries({
      'storage.put': (actor) => actor.storage.put('k', 2),
      'storage.delete': (actor) => actor.storage.delete('k'),
      setAlarm: (actor) => actor.setAlarm(Date.now() + 60_000),
      deleteSelf: (actor) => actor.deleteSelf(),
      schedule: (actor) => actor.task.schedule(1),
      cancel: (actor) => actor.task.cancel('k'),
    }),
  )('fails if it calls %s', async ([, change]) => {
    const { read, run } = await startScripted(() => ({}))
    await run((actor) => actor.storage.put('k', 1))
    await expect(read(change)).rejects.toThrow('Remove the method from readOnly')
    expect(await read(async (actor) => [await actor.storage.get('k'), actor.alarm])).toEqual([1, null])
  })

  it('fails if it changes the state, which is rolled back', async () => {
    const { read } = await startScripted(() => ({ items: ['b', 'a'] }))
    await expect(read(({ state }) => state.items.sort())).rejects.toThrow('remove the method from readOnly')
    await expect(read(failing(({ state }) => state.items.pop()))).rejects.toThrow('failed')
    expect(await read(({ state }) => state.items)).toEqual(['b', 'a'])
  })

  it('is not blamed for a change that a timer has made', async () => {
    const { read, restart } = await startScripted(() => ({ ticks: 0 }))
    let kept: { ticks: number }
    await read(({ state }) => (kept = state))
    kept.ticks++
    expect(await read(({ state }) => state.ticks)).toBe(1)
    await restart()
    expect(await read(({ state }) => state.ticks)).toBe(1)
  })
})
