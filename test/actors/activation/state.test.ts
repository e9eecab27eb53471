import { describe, expect, it, vi } from 'vitest'
import { ActorState } from '../../../src/actors/activation/state.ts'
import { snapshotState } from '../../../src/actors/records/snapshot.ts'
import type { HostedActor, HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import type { ReportingHost } from '../../../src/actors/runtime/problems.ts'

interface State {
  text: string
  items: string[]
}

function actorState(stored?: Partial<State>, migrate?: (state: State) => unknown) {
  const problems = { failed: vi.fn(), warnOnce: vi.fn() }
  const host = { environment: { limits: { actorStateBytes: 200 } }, problems } as unknown as ReportingHost
  const type = {
    name: 'Room',
    Class: class {},
    migrate,
    takeSample: (now: number) => now > 0,
  } as unknown as HostedClass
  const actor: { state: State } = { state: { text: '', items: [] } }
  const owner = { address: 'Room:a', id: 'a', type, stop: () => {} }
  const state = new ActorState(host, owner, actor as unknown as HostedActor, stored && snapshotState(stored))

  /** Ends a successful turn, and returns whether it has to be committed. */
  const endTurn = (): boolean => {
    const snapshot = state.encode('send', false)
    state.keep()
    return snapshot !== undefined
  }
  return { actor, endTurn, problems, state }
}

describe('a loaded state', () => {
  it('gains the new defaults, without a commit', () => {
    const { actor, endTurn } = actorState({ text: 'stored' })
    expect([actor.state, endTurn()]).toEqual([{ text: 'stored', items: [] }, false])
  })

  it.for([
    ['commits a change', 'migrated', true],
    ['commits no unchanged state', 'stored', false],
  ] as const)('is migrated, after which the first turn %s', ([, text, isCommitted]) => {
    const { endTurn } = actorState({ text: 'stored' }, (state) => ({ ...state, text }))
    expect([endTurn(), endTurn()]).toEqual([isCommitted, false])
  })

  it('may shrink, but not grow, while it is over a lowered limit', () => {
    const { actor, endTurn, problems } = actorState({ text: 'x'.repeat(500) })
    actor.state.text = 'x'.repeat(400)
    expect(endTurn()).toBe(true)
    actor.state.text = 'x'.repeat(401)
    expect(endTurn).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
    expect(problems.failed).toHaveBeenCalledOnce()
  })
})

describe('a rollback', () => {
  it('returns to the last successful turn each time, even from a state that cannot be stored', () => {
    const { actor, endTurn, state } = actorState()
    for (const text of ['first', 'second']) {
      actor.state.text = text
      endTurn()
      Object.assign(actor.state, { text: () => {} })
      state.rollBack()
      expect([actor.state.text, endTurn()]).toEqual([text, false])
    }
  })

  it('fails a later turn that writes to an object that it has removed, but only that turn', () => {
    const { actor, endTurn, state } = actorState()
    const items = ['failed']
    actor.state.items = items
    state.rollBack()
    items.push('lost')
    expect(endTurn).toThrow(expect.objectContaining({ code: 'ERR_ACTOR_STATE' }))

    state.rollBack()
    actor.state.items.push('kept')
    expect([endTurn(), actor.state.items]).toEqual([true, ['kept']])
  })
})

it('rejects a migration that returns a promise', () => {
  expect(() => actorState({ text: 'stored' }, async (state) => state)).toThrow(/migrate\.Room/)
})

it('looks for a change outside a turn only in sampled checks, and in the last one', () => {
  const { actor, problems, state } = actorState()
  state.checkBetweenTurns(1, false)
  actor.state.text = 'changed'
  state.checkBetweenTurns(0, false)
  expect(problems.warnOnce.mock.calls).toEqual([])

  state.checkBetweenTurns(1, false)
  state.checkBetweenTurns(0, true)
  expect(problems.warnOnce.mock.calls.map(([, kind]) => kind)).toEqual(['outside', 'outside'])
})

it.for([
  ['is reported between turns', false, true],
  ['is harmless in a turn that fails', true, false],
] as const)('a write to an object that a rollback has removed %s', ([, fails, isReported]) => {
  const { actor, problems, state } = actorState()
  const items = ['rolled back']
  actor.state.items = items
  state.rollBack()
  items.push('lost')
  if (fails) state.rollBack()
  state.checkBetweenTurns(0, false)
  expect(problems.warnOnce.mock.calls.map(([, kind]) => kind)).toEqual(isReported ? ['replaced'] : [])
})
