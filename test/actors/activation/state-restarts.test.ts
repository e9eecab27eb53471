/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Actor } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

/** Hosts an actor whose `run` executes any function in a turn. `restart` can change its initial state, as a deploy does. */
async function host(first, options = {}) {
  const cluster = await startCluster(1)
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
