import { describe, expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { decode, encode } from '../../../../../src/erlang/term/index.ts'
import { Branches, INCOMPLETE_HEAD, isIncomplete } from '../../../../../src/store/engine/service-history.ts'
import {
  BRANCHES,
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
  ['leads', 1, false],
  ['leads', 100, true],
  ['joins', 1, true],
  ['joins', 100, false],
])('the winner of a service %s the merge, with %i keys per turn (compared: %s)', (role, keysPerTurn, compares) => {
  function split(shared = SHARED) {
    const [winner, loser] = [new Side('a', 2, shared), new Side('b', 2, shared)]
    const [own, theirs] = role === 'leads' ? [winner, loser] : [loser, winner]
    const heal = (afterOperation = () => {}) => own.merge(theirs, { keysPerTurn, afterOperation, compares })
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

  it('the larger side wins between unrelated states, even if its state is the newer one', () => {
    const { winner, loser, own, heal } = split([])
    winner.apply(change('first', 1, { x: 1, [CREATED]: 200 }))
    winner.grow()
    loser.apply(change('second', 1, { y: 2, [CREATED]: 100 }))
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ x: 1 }, ['y=2']])
  })

  it('neither a value that only the winner has changed nor an internal key is set aside', () => {
    const { winner, loser, own, heal } = split()
    winner.apply(change('second', 1, { kept: 1, removed: undefined }))
    winner.grow()
    loser.apply(change('third', 1, { y: 2, [CREATED]: undefined }))
    heal()
    expect([stateOf(own), setAside(own)]).toEqual([{ kept: 1 }, ['y=2']])
  })

  it('nothing is set aside if both sides end with the same resent write', () => {
    const { winner, loser, own, heal } = split()
    for (const side of [winner, loser]) side.apply(change('first', 2, { x: 1 }))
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

it('a write that an earlier merge has set aside does not count as deleted in the next one, but a real deletion does', () => {
  const [a, b, c] = [new Side('a', 2, SHARED), new Side('b', 2, SHARED), new Side('a', 2, SHARED)]
  // c splits off from a after this write.
  for (const side of [a, c]) side.apply(change('second', 1, { order: 1 }))
  b.apply(change('third', 1, { y: 2 }))
  b.merge(a)
  expect(setAside(b)).toEqual(['order=1'])

  b.apply(change('third', 2, { removed: undefined }))
  c.apply(change('second', 2, { z: 3 }))
  c.merge(b)
  expect(stateOf(c)).toEqual({ kept: 0, removed: 0, order: 1, z: 3 })
  expect(setAside(c)).toEqual(['delete removed', 'order=1', 'y=2'])
})

it('a side that is not trusted with a service cannot replace its state', () => {
  const [own, theirs] = [new Side('a', 2, SHARED), new Side('b', 2, SHARED)]
  theirs.apply(change('second', 1, { x: 1 }))
  own.merge(theirs, { trusts: () => false })
  expect(stateOf(own)).toEqual({ kept: 0, removed: 0 })
})

describe("a joining node's state that replaces the leader's", () => {
  function split(values: Record<string, unknown>) {
    const [own, theirs] = [new Side('a', 2, SHARED), new Side('b', 2, SHARED)]
    theirs.apply(change('second', 1, values))
    return { own, theirs }
  }

  /** The keys of each operation that writes any. */
  function written(values: Record<string, unknown>, keysPerTurn: number): string[][] {
    const { own, theirs } = split(values)
    const operations: Operation[] = []
    own.merge(theirs, { keysPerTurn, afterOperation: (operation) => operations.push(operation) })
    const keys = operations.map((it) => ('writes' in it ? it.writes.map(({ key }) => key.slice(PREFIX.length)) : []))
    return keys.map((names) => names.filter((name) => name !== BRANCHES)).filter(({ length }) => length > 0)
  }

  it('is written atomically if it is small, without the keys that are equal', () => {
    expect(written({ x: 1, removed: undefined }, 100)).toEqual([['x', 'removed', HEAD]])
  })

  it('is written in operations with a limited number of keys, between two heads', () => {
    expect(written({ v: 1, w: 1, x: 1, y: 1, z: 1 }, 2)).toEqual([[HEAD], ['v', 'w'], ['x', 'y'], ['z'], [HEAD]])
  })

  it('is written in operations of about 4 MiB', () => {
    const large = new Uint8Array(2 << 20)
    expect(written({ w: large, x: large, y: 1, z: 1 }, 100)).toEqual([[HEAD], ['w', 'x'], ['y', 'z'], [HEAD]])
  })

  it('wins although the upload of a 0.7.0 node lacks a stored reply that has expired here', () => {
    const shared = [...SHARED, put(`${PREFIX}reply`, { ttl: 1000 })]
    const [own, theirs] = [new Side('a', 2, shared), new Side('b', 2, shared)]
    own.apply({ kind: 'expire', expired: [{ key: `${PREFIX}reply`, version: own.table.lastApplied }] })
    theirs.apply(change('second', 1, { x: 1 }))
    own.merge(theirs, { omitsSeenValues: true })
    expect(stateOf(own)).toEqual({ kept: 0, removed: 0, x: 1 })
  })

  it('is completed by the next merge, wherever the first one was interrupted', () => {
    for (let step = 1, isInterrupted = true; isInterrupted; step++) {
      const { own, theirs } = split({ x: 1, y: 2, removed: undefined })
      let left = step
      const afterOperation = () => {
        if (--left === 0) throw new Error('the leader has failed')
      }
      try {
        own.merge(theirs, { afterOperation })
        isInterrupted = false
      } catch {
        own.merge(theirs)
      }
      expect([stateOf(own), setAside(own)], `step ${step}`).toEqual([{ kept: 0, x: 1, y: 2 }, []])
      expect(own.read(PREFIX + HEAD)).toEqual(theirs.read(PREFIX + HEAD))
    }
  })

  it.each([
    ['has every value that differs', { y: 2 }, { kept: 0, removed: 0, x: 1 }, ['y=2']],
    ['lacks a value that the leader has replaced', { kept: 2 }, { kept: 2, removed: 0 }, ['x=1']],
  ])('wins only if it is complete, when the upload of a 0.7.0 node %s', (_name, values, state, aside) => {
    const { own, theirs } = split({ x: 1 })
    theirs.grow()
    own.apply(change('third', 1, values))
    own.merge(theirs, { omitsSeenValues: true })
    expect([stateOf(own), setAside(own)]).toEqual([state, aside])
  })
})

it.each(['ahead', 'behind'])(
  'a leader whose state is %s learns which writes the joining node has set aside',
  (state) => {
    const [a, c] = [new Side('a', 2, SHARED), new Side('a', 2, SHARED)]
    const [b, d] = [new Side('b', 2, SHARED), new Side('b', 2, SHARED)]
    // c splits off from a after this write, and d from b.
    for (const side of [a, c]) side.apply(change('second', 1, { order: 1 }))
    for (const side of [b, d]) side.apply(change('third', 1, { y: 2 }))
    b.merge(a)
    const writer = state === 'ahead' ? d : b
    writer.apply(change('third', 2, { y: 3 }))
    d.merge(b)

    c.apply(change('second', 2, { z: 3 }))
    c.merge(d)
    expect(setAside(c)).toEqual(['order=1', 'y=3'])
  },
)

it.each(['own', 'theirs'] as const)(
  "a replacement in several operations records the losers' writes as branches (%s has merged before)",
  (merged) => {
    const sides = { own: new Side('a', 2, SHARED), theirs: new Side('b', 2, SHARED), third: new Side('c', 2, SHARED) }
    const writes = Object.entries(sides).map(([name, side]) => side.apply(change(name, 1, { [name]: 1 })))
    sides[merged].merge(sides.third)
    sides.theirs.grow()
    sides.own.merge(sides.theirs)

    const branches = Branches.read(sides.own.table.read(PREFIX + BRANCHES)?.bytes)
    expect(writes.map((version) => branches.has(version))).toEqual([true, false, true])
  },
)
