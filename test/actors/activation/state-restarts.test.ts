/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { applyLinks } from '../../../src/actors/records/object-graph.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, silentLogger } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

/** Hosts an actor whose `run` executes any function in a turn. `restart` can change its initial state, as a deploy does. */
async function host(first, options = {}, types = {}) {
  const cluster = await startCluster(1, { logger: silentLogger, types })
  const [node] = cluster.nodes
  const turns: ((actor) => unknown)[] = []
  let initial = first
  class Subject extends Actor {
    override state = structuredClone(initial)
    run(index) {
      return turns[index](this)
    }
  }
  await node.hostActors({ Subject }, options)
  const run = (turn) => node.actor<Subject>('Subject', 'a').run(turns.push(turn) - 1)
  return {
    run,
    restart: async (next = initial) => {
      await node.stopActor('Subject', 'a')
      initial = next
      return run(({ state }) => state)
    },
    [Symbol.asyncDispose]: () => cluster.close(),
  }
}

describe('a field that an actor has removed', () => {
  const remove = ({ state }) => delete state.bonus

  it.each([
    ['delete', remove, { total: 0 }],
    ['an assignment', (actor) => (actor.state = { status: 'locked' }), { status: 'locked' }],
    ['undefined', ({ state }) => (state.bonus = undefined), { total: 0, bonus: undefined }],
  ])('stays removed after %s, while new fields are added', async (_, change, expected) => {
    await using actor = await host({ total: 0, bonus: 10 }, { migrate: { Subject: (state) => state } })
    await actor.run(change)
    expect(await actor.restart()).toEqual(expected)
    expect(await actor.restart({ total: 0, bonus: 10, level: 1 })).toEqual({ ...expected, level: 1 })
  })

  it('stays removed if a newer class had added it, and an older class has run since', async () => {
    await using actor = await host({ total: 0 })
    await actor.run(({ state }) => state.total++)
    await actor.restart({ total: 0, bonus: 10 })
    await actor.run(remove)
    await actor.restart({ total: 0 })
    await actor.run(({ state }) => state.total++)
    expect(await actor.restart({ total: 0, bonus: 10 })).toEqual({ total: 2 })
  })

  it('can be set again, beside an object that is in two places', async () => {
    await using actor = await host({ a: [], bonus: 10 })
    await actor.run(({ state }) => Object.assign(state, { b: state.a }) && delete state.bonus)
    expect(await actor.restart()).toEqual({ a: [], b: [] })
    await actor.run(({ state }) => (state.bonus = state.a.push(1)))
    expect(await actor.restart()).toEqual({ a: [1], b: [1], bonus: 1 })
  })
})

describe.each([
  ['an array', () => [1]],
  ['a Map', () => new Map()],
  ['a Set', () => new Set()],
  ['a Date', () => new Date(0)],
  ['a typed array', () => new Uint8Array(2)],
])('a named property of %s', (_, create) => {
  it.each([
    ['is added in place', ({ state }) => (state.players.ada = 7)],
    ['is in an assigned state', (actor) => (actor.state = { players: Object.assign(create(), { ada: 7 }) })],
  ])('fails its turn, and is undone, if it %s', async (_, change) => {
    await using actor = await host({ players: create() })
    await expect(actor.run((it) => void change(it))).rejects.toThrow('this.state.players.ada')
    expect(await actor.run(({ state }) => 'ada' in state.players)).toBe(false)
  })
})

describe('an object without a prototype', () => {
  it.each([
    ['a field', ({ state }) => (state.counts = Object.create(null)), (state) => state.counts],
    ['a value of a Map', ({ state }) => (state.map = new Map([[1, Object.create(null)]])), (state) => state.map.get(1)],
    ['in two places', ({ state }) => (state.list = new Array(2).fill(Object.create(null))), (state) => state.list[1]],
    ['the state itself', (actor) => (actor.state = Object.create(null)), (state) => state],
  ])('inherits no keys after a restart, if it is %s', async (_, create, find) => {
    await using actor = await host({})
    const count = (word) => actor.run(({ state }) => (find(state)[word] = (find(state)[word] ?? 0) + 1))
    await actor.run(create)
    await count('tea')
    await actor.restart()
    expect([await count('constructor'), await count('__proto__')]).toEqual([1, 1])
    await actor.restart()
    expect([await count('tea'), await count('__proto__'), await count('toString')]).toEqual([2, 2, 1])
  })
})

describe('a subclass of Set or Map', () => {
  class Names extends Set {}

  it.each([
    ['is put into the state', ({ state }) => (state.names = new Names())],
    ['is assigned with the state', (actor) => (actor.state = { names: new Names() })],
    ['is a Map', ({ state }) => (state.names = new (class extends Map {})())],
  ])('is refused if it %s', async (_, change) => {
    await using actor = await host({ names: null })
    await expect(actor.run((it) => void change(it))).rejects.toThrow('this.state.names is a subclass of Map or Set')
    expect(await actor.restart()).toEqual({ names: null })
  })

  it('keeps its class if that is registered', async () => {
    const codec = { is: (it) => it instanceof Names, encode: (it) => [...it], decode: (list) => new Names(list) }
    await using actor = await host({ names: null }, {}, { Names: codec })
    await actor.run((it) => (it.state = { names: new Names(['ada']) }))
    expect((await actor.restart()).names).toStrictEqual(new Names(['ada']))
  })
})

describe('an object that is both inside and outside an instance of a registered class', () => {
  class Team {
    constructor(players) {
      this.players = players
    }
  }
  const types = { Team: { is: (it) => it instanceof Team, encode: (it) => it.players, decode: (it) => new Team(it) } }
  const start = () => host({ team: null, current: { score: 0 } }, {}, types)

  it.each([
    ['is edited in', ({ state }) => (state.team = new Team([state.current]))],
    ['is assigned', (actor) => (actor.state = { ...actor.state, team: new Team([actor.state.current]) })],
    ['is in a nested instance', ({ state }) => (state.team = new Team([new Team([state.current])]))],
  ])('is refused if it %s', async (_, change) => {
    await using actor = await start()
    await expect(actor.run((it) => void change(it))).rejects.toThrow(
      '.team has an object that is also outside that instance',
    )
    expect(await actor.restart()).toEqual({ team: null, current: { score: 0 } })
  })

  it.each([new Date(0), new Team([]), Object.freeze({ code: 'EUR' })])('can be a constant, such as %o', async (it) => {
    await using actor = await start()
    await actor.run(({ state }) => void Object.assign(state, { current: it, team: new Team([it]) }))
    expect(await actor.restart()).toEqual({ current: it, team: new Team([it]) })
  })
})

it('background work cannot lose a write to what its method has assigned, even after other assignments', async () => {
  await using actor = await host({ files: [] })
  const add = (it, file) => (it.state = { files: [...it.state.files, file] })
  const [scanned, outcome] = [deferred(), deferred()]
  await actor.run((it) => {
    const file = { status: 'scanning' }
    add(it, file)
    const markAsClean = () => it.runExclusive(() => (file.status = 'clean'))
    it.runInBackground(() => scanned.promise.then(markAsClean).then(outcome.resolve, outcome.resolve))
  })
  await actor.run((it) => add(it, { status: 'new' }))

  scanned.resolve()

  expect(await outcome.promise).toMatchObject({ code: 'ERR_ACTOR_STATE' })
})

it('reads the stored form of a link, and of an object without a prototype', () => {
  const state = { a: {}, b: [{}] }
  applyLinks(state, [[['a']], [['a'], ['b', 0]]])
  expect([state.b[0] === state.a, Object.getPrototypeOf(state.a)]).toEqual([true, null])
})
