import { describe, expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { decode, encode } from '../../../../../src/erlang/term/index.ts'
import { INCOMPLETE_HEAD, isIncomplete } from '../../../../../src/store/engine/service-history.ts'
import {
  CREATED,
  HEAD,
  isInternal,
  SET_ASIDE_PREFIX,
  statePrefix,
} from '../../../../../src/store/engine/service-keys.ts'
import { decodeChange } from '../../../../../src/store/engine/set-aside.ts'
import { put } from '../peer-messages.ts'
import { Side } from './side.ts'

const PREFIX = statePrefix('orders')

/** An instance's nth write to the service's state, which also updates the head. `undefined` deletes a key. */
function change(instance: string, writes: number, values: Record<string, unknown>): Operation {
  const all = Object.entries({ ...values, [HEAD]: [1, writes, Number.parseInt(instance, 36)] })
  const lifetime = { ttl: undefined, stale: 0, expected: undefined }
  return {
    kind: 'write',
    writes: all.map(([key, value]) => ({
      key: PREFIX + key,
      bytes: value === undefined ? undefined : encode(value),
      ...lifetime,
    })),
  }
}

function stateOf(side: Side): Record<string, unknown> {
  const keys = Array.from(side.table.entries(), ([key]) => key).filter((key) => key.startsWith(PREFIX))
  const names = keys.map((key) => key.slice(PREFIX.length)).filter((name) => !isInternal(name))
  return Object.fromEntries(names.map((name) => [name, side.read(PREFIX + name)]))
}

/** The changes that wait for the service's `merge` method. */
function setAside(side: Side): string[] {
  const entries = [...side.table.entries()].filter(([key]) => key.startsWith(SET_ASIDE_PREFIX))
  const changes = entries.map(([, { bytes }]) => decodeChange(bytes)).filter(({ key }) => key !== '')
  return changes.map(({ bytes, key }) => (bytes === undefined ? `delete ${key}` : `${key}=${decode(bytes)}`)).sort()
}

const SHARED = [change('first', 1, { kept: 0, removed: 0, [CREATED]: 100 })]

describe.each([
  ['leads', 1],
  ['leads', 100],
  ['joins', 1],
  ['joins', 100],
])('the winner of a service %s the merge, with %i keys per turn', (role, keysPerTurn) => {
  function split(shared = SHARED) {
    const [winner, loser] = [new Side('a', 2, shared), new Side('b', 2, shared)]
    const [own, theirs] = role === 'leads' ? [winner, loser] : [loser, winner]
    const heal = (afterOperation = () => {}) => own.merge(theirs, { keysPerTurn, afterOperation })
    return { winner, loser, own, heal }
  }

  it("the larger side's state wins as a whole, and the other side's writes and deletions are set aside", () => {
    const { winner, loser, own, heal } = split()
    winner.apply(change('second', 1, { x: 1 }))
    winner.grow()
    loser.apply(change('third', 1, { y: 2, removed: undefined }))

    // No instance may start on a mixture of the two states.
    const states = [stateOf(winner), stateOf(loser)]
    heal(() => {
      if (!isIncomplete(own.table.read(PREFIX + HEAD)?.bytes)) expect(states).toContainEqual(stateOf(own))
    })
    expect([stateOf(own), setAside(own)]).toEqual([{ kept: 0, removed: 0, x: 1 }, ['delete removed', 'y=2']])
    expect(own.read(PREFIX + HEAD)).toEqual(winner.read(PREFIX + HEAD))
  })

  it('a state that only one side has changed wins even against a larger side, and nothing is set aside', () => {
    const { winner, loser, own, heal } = split()
    winner.apply(change('second', 1, { x: 1, removed: undefined }))
    loser.apply(put('other'))
    loser.grow()
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ kept: 0, x: 1 }, []])
  })

  it('if one instance wrote on both sides, its later state wins, and the resent write is not set aside', () => {
    const { winner, loser, own, heal } = split()
    for (const side of [winner, loser]) side.apply(change('first', 2, { x: 1 }))
    winner.apply(change('first', 3, { x: 2 }))
    loser.grow()
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ kept: 0, removed: 0, x: 2 }, []])
  })

  it('between equal sides, the older of two unrelated states wins', () => {
    const { winner, loser, own, heal } = split([])
    winner.apply(change('first', 1, { x: 1, [CREATED]: 100 }))
    loser.apply(change('second', 1, { y: 2, [CREATED]: 200 }))
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ x: 1 }, ['y=2']])
  })

  it('a complete state wins over one that an interrupted merge has left, whose missing keys are not deletions', () => {
    const { winner, loser, own, heal } = split()
    winner.apply(change('second', 1, { x: 1 }))
    loser.apply(put(`${PREFIX}removed`, { bytes: undefined }))
    loser.apply(put(PREFIX + HEAD, { bytes: INCOMPLETE_HEAD }))
    loser.grow()
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ kept: 0, removed: 0, x: 1 }, []])
  })

  it('a service that only one side has survives', () => {
    const { winner, own, heal } = split([])
    winner.apply(change('first', 1, { x: 1 }))
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ x: 1 }, []])
  })
})

it('a write that an earlier merge has set aside does not count as deleted in the next one', () => {
  const [a, b, c] = [new Side('a', 2, SHARED), new Side('b', 2, SHARED), new Side('a', 2, SHARED)]
  // c splits off from a after this write.
  for (const side of [a, c]) side.apply(change('second', 1, { order: 1 }))
  b.apply(change('third', 1, { y: 2 }))
  b.merge(a)
  expect(setAside(b)).toEqual(['order=1'])

  c.apply(change('second', 2, { z: 3 }))
  c.merge(b)
  expect(stateOf(c)).toEqual({ kept: 0, removed: 0, order: 1, z: 3 })
  expect(setAside(c)).toEqual(['order=1', 'y=2'])
})

it('a side that is not trusted with a service cannot replace its state', () => {
  const [own, theirs] = [new Side('a', 2, SHARED), new Side('b', 2, SHARED)]
  theirs.apply(change('second', 1, { x: 1 }))
  own.merge(theirs, { trusts: () => false })
  expect(stateOf(own)).toEqual({ kept: 0, removed: 0 })
})
