/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ConnectedActor } from '../../../src/index.ts'
import { EVENTUALLY, startHosts } from '../hosts.ts'
import { FakeSocket } from './fake-socket.ts'

/** Hosts a game with two players. `run` and `read` call a function with the actor and their connections. */
async function startGame(options = {}) {
  let script: (actor, ada, bob) => unknown
  class Game extends ConnectedActor {
    static readOnly = ['read']
    state = { players: [] }
    run() {
      return script(this, ...this.connections.toSorted((a, b) => a.data.name.localeCompare(b.data.name)))
    }
    read() {
      return this.run()
    }
    async onStart() {}
  }
  const { host } = await startHosts({ Game }, options)
  const call = (method) => (work) => {
    script = work
    return host.actor('Game', 'a')[method]()
  }
  const sockets = [new FakeSocket(), new FakeSocket()]
  for (const [i, name] of ['ada', 'bob'].entries()) host.connectActor('Game', 'a', sockets[i], { name, score: 0 })
  await expect.poll(() => call('run')((actor) => actor.connections.length), EVENTUALLY).toBe(2)
  return { sockets, run: call('run'), read: call('read'), restart: () => host.stopActor('Game', 'a') }
}

it.for(
  Object.entries({
    'put into the state': ({ state }, ada) => state.players.push(ada.data),
    'assigned with a new state': (actor, ada) => (actor.state = { players: [ada.data] }),
    'assigned from the state': ({ state }, ada) => (ada.data = state.players[state.players.push({ ...ada.data }) - 1]),
  }),
)("a connection's data that was %s is still one object after a restart", async ([, share]) => {
  const { restart, run } = await startGame()
  await run(share)
  await restart()
  await run(({ state }) => state.players.unshift({ score: state.players[0].score++ }))
  await restart()
  expect(await run(({ state }, ada) => [++ada.data.score, state.players.map(({ score }) => score)])).toEqual([
    2,
    [0, 2],
  ])
})

it("an object without a prototype in a connection's data has none after a restart", async () => {
  const { restart, run } = await startGame()
  await run((_, ada) => (ada.data.seen = Object.create(null)))
  await restart()
  expect(await run((_, ada) => 'constructor' in ada.data.seen)).toBe(false)
})

it('two connections share an object across a restart, until a turn has separated them', async () => {
  const { restart, run } = await startGame()
  const isShared = (_, ada, bob) => ada.data.match === bob.data.match
  await run((_, ada, bob) => (ada.data.match = bob.data.match = { moves: [] }))
  await restart()
  expect(await run(isShared)).toBe(true)

  await run((_, ada) => (ada.data.match = { moves: [] }))
  await restart()
  expect(await run(isShared)).toBe(false)
})

it('links survive a migration, a failed turn and the end of another connection', async () => {
  const migrate = { Game: ({ players }) => ({ players: players.toReversed() }) }
  const { restart, run, sockets } = await startGame({ migrate })
  await run(({ state }, ada, bob) => state.players.push(ada.data, bob.data))
  await expect(run(({ state }) => expect.unreachable(String(state.players.shift())))).rejects.toThrow()
  sockets[1].hangUp()
  await expect.poll(() => run((actor) => actor.connections.length), EVENTUALLY).toBe(1)
  await restart()
  expect(await run(({ state }, ada) => [ada.data.name, state.players.indexOf(ada.data)])).toEqual(['ada', 1])
})

it("a connection's data can still be edited after a failed turn has put it into the state", async () => {
  const { run } = await startGame()
  await expect(run(({ state }, ada) => expect.unreachable(String(state.players.push(ada.data))))).rejects.toThrow()
  expect(await run((_, ada) => ++ada.data.score)).toBe(1)
})

it("a getter in a connection's data is refused", async () => {
  const { run } = await startGame()
  const define = (_, ada) =>
    void Object.defineProperty(ada.data, 'rank', { get: () => 1, enumerable: true, configurable: true })
  await expect(run(define)).rejects.toThrow('connection.data.rank is a getter')
})

it('a readOnly method cannot change or close a connection, but is not blamed for a timer', async () => {
  const { read } = await startGame()
  await expect(read((_, ada) => ada.data.score++)).rejects.toThrow('Remove the method from readOnly')
  await expect(read((_, ada) => ada.close())).rejects.toThrow('Remove the method from readOnly')

  let kept: { score: number }
  await read((_, ada) => (kept = ada.data))
  kept.score += 5
  expect(await read((_, ada) => ada.data.score)).toBe(5)
})

describe("a branch that outlives its failed method, and edits a connection's data", () => {
  async function failWith(branch) {
    const game = await startGame()
    const gate = deferred()
    let late: Promise<unknown>
    const fail = (_, ada) => {
      late = branch(ada, gate.promise)
      return Promise.all([late, Promise.reject(new Error('declined'))])
    }
    await expect(game.run(fail)).rejects.toThrow('declined')
    const resume = () => {
      gate.resolve(5)
      return late
    }
    return { ...game, resume }
  }
  const edit = (ada, gate) => gate.then((score) => (ada.data.score = score))

  it.for([
    ['through the connection', edit],
    ['through an earlier reference', async (ada, gate) => (ada.data.score = await gate)],
  ])('%s, is not committed with the next method', async ([, branch]) => {
    const { restart, resume, run } = await failWith(branch)
    await resume()
    await run((_, ada) => (ada.data.name = 'Ada'))
    await restart()
    expect(await run((_, ada) => ada.data)).toEqual({ name: 'Ada', score: 0 })
  })

  it("does not undo a timer's edit through the connection", async () => {
    const { run } = await failWith((_, gate) => gate)
    let connection: { data: { score: number } }
    await run((_, ada) => {
      connection = ada
    })
    connection.data.score = 7
    expect(await run((_, ada) => ada.data.score)).toBe(7)
  })

  it('fails the async method that is running, which a read does not', async () => {
    const editor = await failWith(edit)
    await expect(editor.run(editor.resume)).rejects.toMatchObject({ code: 'ERR_ACTOR_STATE' })
    expect(await editor.run((_, ada) => ada.data.score)).toBe(0)

    const reader = await failWith((ada, gate) => gate.then(() => ada.data.score))
    expect(await reader.run((_, ada) => reader.resume().then(() => ++ada.data.score))).toBe(1)
  })
})
