import { expect, it, vi } from 'vitest'
import { keepChanges, rollBack } from '../../../src/actors/activation/turn-changes.ts'
import { EXCLUSIVE, LocalTurn } from '../../../src/actors/runtime/turn.ts'

/** An actor whose alarm has both failed and crashed a host, and a turn that is about to end. */
function setUp(turnFields: Partial<LocalTurn> = {}) {
  const writes = { save: vi.fn(), clear: vi.fn() }
  const record = { ...writes, alarm: 100, alarmFailures: 2, alarmCrashes: 'crashed', state: 'old' }
  const state = { encode: vi.fn(), keep: vi.fn(), rollBack: vi.fn() }
  const problems = { alarmRecovered: vi.fn(), alarmFailed: vi.fn(), failed: vi.fn() }
  const actor = { type: {}, host: { problems }, record, state, alarm: 100 as number | null, isDeleted: false }
  const turn = Object.assign(new LocalTurn(EXCLUSIVE, 'Cart:1', () => {}), turnFields)
  const [keep, undo] = [(): boolean => keepChanges(actor as never, turn), (): void => rollBack(actor as never, turn)]
  return { actor, keep, problems, record, state, turn, undo }
}

it.for([
  ['nothing', {}, 0],
  ['a fired alarm', { firesAlarm: true }, 1],
  ['a write to storage', { effects: [{ keep: (): boolean => true }] }, 1],
  ['an effect without writes', { effects: [{ keep: (): boolean => false }] }, 0],
] as const)('a turn that leaves the state alone commits only for a reason: %s', ([, fields, saves]) => {
  const { keep, record } = setUp(fields as never)
  expect([keep(), record.save.mock.calls.length]).toEqual([saves === 1, saves])
})

it.for([
  ['changes only the state', false, 100, 2, 'crashed'],
  ['moves the alarm', false, 200, 0, 'crashed'],
  ['deletes the alarm', false, null, 0, undefined],
  ['fires the alarm', true, 100, 0, undefined],
] as const)("an alarm's history after a turn that %s", ([, firesAlarm, alarm, alarmFailures, alarmCrashes]) => {
  const { actor, keep, record, state } = setUp({ firesAlarm })
  state.encode.mockReturnValue('new')
  actor.alarm = alarm
  keep()
  expect(record).toMatchObject({ state: 'new', alarm, alarmFailures, alarmCrashes })
})

it('a deletion clears the alarm, and later turns store nothing', () => {
  const { actor, keep, record, state } = setUp({ deletesActor: true })
  expect([keep(), keep(), record.clear.mock.calls.length, state.encode.mock.calls]).toEqual([true, false, 1, []])
  expect([record.alarm, actor.state]).toEqual([null, undefined])
})

it('a state that cannot be encoded fails the turn before any effect is kept', () => {
  const effect = { keep: vi.fn() }
  const { keep, state, turn } = setUp({ effects: [effect] })
  state.encode.mockImplementation(() => {
    throw new Error('cannot be encoded')
  })
  expect([keep(), turn.isError, effect.keep.mock.calls]).toEqual([false, true, []])
})

it('a rollback undoes the effects in reverse order, the alarm and the state', () => {
  const undone: number[] = []
  const { actor, record, state, undo } = setUp({ effects: [1, 2].map((i) => ({ rollBack: () => undone.push(i) })) })
  actor.alarm = 200
  undo()
  expect([undone, actor.alarm, state.rollBack.mock.calls.length, record.save.mock.calls]).toEqual([[2, 1], 100, 1, []])
})

it('an alarm that throws is stored as a failure, and no longer as a crash', () => {
  const { record, undo } = setUp({ firesAlarm: true })
  undo()
  expect([record.alarmFailures, record.alarmCrashes, record.save.mock.calls.length]).toEqual([3, undefined, 1])
})
