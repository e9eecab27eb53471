import { describe, expect, it } from 'vitest'
import { WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { recordWrite } from '../../../src/actors/records/record-format.ts'
import { currentTurn } from '../../../src/actors/runtime/turn.ts'
import { ADDRESS, type Body, EPOCH_MS, fail, type Setup, startLoneHost } from '../lone-host.ts'
import { ModelStore } from '../simulation/model-store.ts'

const CRASHES = [1, 0] as const

/** A stopped actor whose due alarm has failed twice, and has crashed a host. */
function troubledAlarm(setup: Setup = {}) {
  const store = new ModelStore(() => {})
  const history = { alarm: EPOCH_MS, alarmFailures: 2, alarmCrashes: CRASHES }
  const fields = { owner: null, state: undefined, storageId: undefined, ...history }
  store.apply([recordWrite(ADDRESS, fields, [])])
  const host = startLoneHost({ store, ...setup })
  const fire = (): Promise<void> => {
    host.deliver(WAKE_METHOD)
    return host.settle()
  }
  return { ...host, fire }
}

it.for<[string, Body, number]>([
  ['does nothing', () => {}, 0],
  ['writes to the storage', ({ storage }) => storage.put('key', 1), 1],
  ['starts background work', (self) => void self.runInBackground(() => {}), 0],
])('the commits for a turn that leaves the state alone, and %s', async ([, body, commits]) => {
  const { call, countCommits } = startLoneHost()
  await call()
  expect(await countCommits(() => call(body))).toBe(commits)
})

describe("an alarm's history", () => {
  it.for<[string, Body, object]>([
    ['changes only the state', ({ state }) => state.items.push('a'), { alarmFailures: 2, alarmCrashes: CRASHES }],
    ['moves the alarm', (self) => self.setAlarm(EPOCH_MS + 1), { alarmFailures: 0, alarmCrashes: CRASHES }],
    ['cancels the alarm', (self) => self.setAlarm(null), { alarm: null, alarmFailures: 0, alarmCrashes: undefined }],
  ])('after a turn that %s', async ([, body, history]) => {
    const { call, record } = troubledAlarm()
    await call(body)
    expect(record()).toMatchObject(history)
  })

  it('ends when the alarm fires, even if it is set for the same time again', async () => {
    const { fire, record } = troubledAlarm({ onAlarm: (self) => self.setAlarm(EPOCH_MS) })
    await fire()
    expect(record()).toMatchObject({ alarm: EPOCH_MS, alarmFailures: 0, alarmCrashes: undefined })
  })

  it('gains a failure, and loses its crashes, when the alarm throws', async () => {
    const { fire, record } = troubledAlarm({ onAlarm: fail })
    await fire()
    expect(record()).toMatchObject({ alarm: EPOCH_MS, alarmFailures: 3, alarmCrashes: undefined })
  })
})

it('a deletion clears the alarm, and `onStop` then stores nothing', async () => {
  const { call, record } = troubledAlarm({ onStop: (self) => self.setAlarm(EPOCH_MS + 1) })
  await call(({ state }) => state.items.push('a'))
  await call((self) => self.deleteSelf())
  expect(record()).toMatchObject({ owner: null, alarm: null, state: undefined })
})

it("a state that cannot be encoded fails the turn, and discards the turn's writes", async () => {
  const { call } = startLoneHost()
  const answer = await call(({ state, storage }) => {
    storage.put('key', 1)
    Object.assign(state, { text: () => {} })
  })
  expect([answer, await call(({ storage }) => storage.get('key'))]).toEqual(['ERR_ENCODE', undefined])
})

it('a failed turn undoes its changes to the alarm, the state and the storage, without a commit', async () => {
  const { call, countCommits } = troubledAlarm()
  await call()
  const change: Body = (self) => {
    self.setAlarm(EPOCH_MS + 1)
    self.state.text = 'changed'
    self.storage.put('key', 1)
    fail()
  }
  expect(await countCommits(() => call(change))).toBe(0)

  const seen = await call(async ({ alarm, state, storage }) => [alarm, state.text, await storage.get('key')])
  expect(seen).toEqual([EPOCH_MS, '', undefined])
})

it("a failed turn's effects are undone in reverse order", async () => {
  const undone: number[] = []
  await startLoneHost().call(() => {
    for (const effect of [1, 2]) currentTurn()?.addEffect({ rollBack: () => undone.push(effect) })
    fail()
  })
  expect(undone).toEqual([2, 1])
})
