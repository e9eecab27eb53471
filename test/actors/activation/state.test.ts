import { randomUUID } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { STOP_METHOD } from '../../../src/actors/protocol/wire.ts'
import { parseRecord, recordWrite } from '../../../src/actors/records/record-format.ts'
import { snapshotState } from '../../../src/actors/records/snapshot.ts'
import { RECORD_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import { ADDRESS, type Body, fail, type Self, type Setup, startLoneHost } from '../lone-host.ts'

type State = Self['state']

/** Starts a host whose actor has been stored by a class with only the `text` field. */
function withStoredText(text: string, setup: Setup = {}) {
  const { store } = startLoneHost()
  const fields = { owner: null, alarm: null, alarmFailures: 0, storageId: undefined }
  store.apply([recordWrite(ADDRESS, { ...fields, state: snapshotState({ text }) }, [])])
  return startLoneHost({ store, ...setup })
}

const setText =
  (text: unknown): Body =>
  ({ state }) =>
    void Object.assign(state, { text })

/** Returns a list that a failed turn has put into the state. */
async function rolledBackList(call: (body: Body) => Promise<unknown>): Promise<string[]> {
  const items = ['rolled back']
  await call(({ state }) => {
    state.items = items
    fail()
  })
  return items
}

describe('an initial state that no method has changed', () => {
  const read: Body = ({ state }) => state

  /** Returns what an actor's state is before and after a restart. */
  async function restart({ call, deliver, settle }: ReturnType<typeof startLoneHost>, address = ADDRESS) {
    const before = await call(read, { address })
    deliver(STOP_METHOD, [], { address })
    await settle()
    return [before, await call(read, { address })]
  }

  it.for([
    ['a new actor', startLoneHost],
    ['a field that is added to a stored actor', (setup: Setup) => withStoredText('stored', setup)],
  ] as const)('keeps its random values in %s', async ([, start]) => {
    const host = start({ initialState: () => ({ text: '', token: randomUUID() }) })
    for (const address of [ADDRESS, 'Room:b']) {
      const [before, after] = await restart(host, address)
      expect(after).toEqual(before)
      expect(after).toHaveProperty('token')
      await host.pass(2000)
    }
  })

  it('keeps a timestamp that another actor has too', async () => {
    const host = startLoneHost({ initialState: () => ({ seconds: 1 + Math.floor(host.time.now() / 1000) }) })
    await host.call(read, { address: 'Room:b' })
    const before = await host.call(read)
    host.deliver(STOP_METHOD)
    await host.pass(2000)
    expect(await host.call(read)).toEqual(before)
  })

  it('is not stored if it is blank, or has proved to be constant', async () => {
    const blank = startLoneHost({ initialState: (id) => ({ id, count: 0, seen: new Set(), cart: { items: [] } }) })
    await blank.call()
    expect(blank.record().state).toBeUndefined()

    const { call, pass, store } = startLoneHost({ initialState: (id) => ({ id, status: 'open' }) })
    await call()
    await pass(1000)
    expect(await call(read, { address: 'Room:b' })).toEqual({ id: 'b', status: 'open' })
    expect(parseRecord('Room:b', store.read(`${RECORD_PREFIX}Room:b`, false)).state).toBeUndefined()
  })
})

describe('a loaded state', () => {
  it('gains the new defaults, without a commit after the claim', async () => {
    const { call, traffic } = withStoredText('stored')
    expect([await call(({ state }) => state), traffic.commits]).toEqual([{ text: 'stored', items: [] }, 1])
  })

  it.for([
    ['commits a change once', 'migrated', 2],
    ['commits no unchanged state', 'stored', 1],
  ] as const)('is migrated, and the actor then %s', async ([, text, commits]) => {
    const { call, traffic } = withStoredText('stored', { migrate: (state: State) => ({ ...state, text }) })
    await call()
    await call()
    expect(traffic.commits).toBe(commits)
  })

  it('fails the start if its migration returns a promise', async () => {
    const { call, logged } = withStoredText('stored', { migrate: async (state: State) => state })
    expect(await call()).not.toBe('ran')
    expect(logged).toEqual([expect.stringContaining('migrate.Room')])
  })

  it('may shrink, but not grow, while it is over a lowered limit', async () => {
    const { call, logged } = withStoredText('x'.repeat(500), { limits: { actorStateBytes: 200 } })
    expect(await call(setText('x'.repeat(400)))).toBeUndefined()
    expect(await call(setText('x'.repeat(401)))).toBe('ERR_LIMIT')
    expect(logged).toEqual([expect.stringContaining('limits.actorStateBytes')])
  })
})

it('a rollback returns to the last successful turn each time, even from a state that cannot be stored', async () => {
  const { call } = startLoneHost()
  for (const text of ['first', 'second']) {
    await call(setText(text))
    await call(setText(() => {}))
    expect(await call(({ state }) => state.text)).toBe(text)
  }
})

describe('a write to an object that a rollback has removed', () => {
  it('fails its turn, but no later one', async () => {
    const { call } = startLoneHost()
    const items = await rolledBackList(call)
    expect(await call(() => items.push('lost'))).toBe('ERR_ACTOR_STATE')
    expect(await call(({ state }) => state.items.push('kept'))).toBe(1)
  })

  it('is reported between turns', async () => {
    const { call, logged } = startLoneHost()
    const items = await rolledBackList(call)
    items.push('lost')
    expect([await call(), logged]).toEqual(['ran', [expect.stringContaining('an old copy of this.state.items')]])
  })

  it('is harmless in a turn that fails', async () => {
    const { call, logged } = startLoneHost()
    const items = await rolledBackList(call)
    await call(() => items.push('lost') && fail())
    expect([await call(), logged]).toEqual(['ran', []])
  })
})

it.for(['a sampled turn', 'the stop'])('a change outside a turn is found only by %s', async (finder) => {
  let state: State | undefined
  const { call, deliver, logged, pass, send } = startLoneHost({ onStart: (self) => (state = self.state) })
  // A class checks its first hundred turns, and then one each second.
  for (let i = 0; i < 110; i++) send()
  await call()
  state?.items.push('unnoticed')
  await call()
  expect(logged).toEqual([])

  state?.items.push('noticed')
  if (finder === 'the stop') deliver(STOP_METHOD)
  else await pass(2000).then(() => call())
  expect(logged).toEqual([expect.stringContaining('its state changed outside a turn')])
})

it('a constant that a reset has put into the state cannot be edited, so it reaches no other actor', async () => {
  const EMPTY = { text: '', items: [] }
  const { call, logged } = startLoneHost({ initialState: () => EMPTY })
  const add: Body = ({ state }) => state.items.push('tea')
  await call(({ state }) => void Object.assign(state, EMPTY))

  expect(await call(add)).toBe('ERR_ACTOR_STATE')
  expect(logged).toEqual([expect.stringContaining('assign it as a whole')])
  expect(await call(({ state }) => state.items, { address: 'Room:b' })).toEqual([])
  expect(await call(add)).toBe(1)
})
