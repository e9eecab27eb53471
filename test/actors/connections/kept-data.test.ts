import { describe, expect, it, vi } from 'vitest'
import type { HostedConnection } from '../../../src/actors/connections/hosted-connection.ts'
import { KeptData } from '../../../src/actors/connections/kept-data.ts'
import type { Turn } from '../../../src/actors/runtime/turn.ts'
import type { EncodedTerm } from '../../../src/erlang/term/encoder.ts'

/** A connection whose data is a string, which is also its stored form. */
class Connection {
  data = 'stored'
  snapshot = 'stored'
  isRemoved = false

  rollBack(data: string): void {
    this.data = data
  }

  findLostWrite(): undefined {}
}

const SAMPLED = { name: 'send', isSampled: true } as Turn
const UNSAMPLED = { name: 'send', isSampled: false } as Turn

function room(size: number) {
  const encode = (connection: HostedConnection): EncodedTerm => {
    const { data } = connection as unknown as Connection
    if (data === 'invalid') throw new Error('cannot be encoded')
    return data as unknown as EncodedTerm
  }
  const store = (connection: HostedConnection): boolean => {
    const { snapshot } = connection
    Object.assign(connection, { snapshot: encode(connection) })
    return snapshot !== connection.snapshot
  }
  const warnOnce = vi.fn()
  const kept = new KeptData({ encode, store, warnOnce })
  const connections = Array.from({ length: size }, () => new Connection())
  for (const connection of connections) kept.add(connection as unknown as HostedConnection)

  const change = (data: string): void => {
    for (const connection of connections) connection.data = data
  }
  return {
    kept,
    change,
    first: connections[0] as Connection,
    hosted: connections[0] as unknown as HostedConnection,
    unstored: () => connections.filter(({ data, snapshot }) => data !== snapshot).length,
    warnings: () => [...new Set(warnOnce.mock.calls.map(([kind]) => kind))],
  }
}

describe('a change through a kept reference', () => {
  it('is found by sampled turns, which compare 32 connections each, in rotation', () => {
    const { change, kept, unstored, warnings } = room(70)
    change('changed')
    const counts = [UNSAMPLED, SAMPLED, SAMPLED, SAMPLED].map((turn) => {
      kept.check(turn, new Set())
      return unstored()
    })
    expect([counts, warnings()]).toEqual([[70, 38, 6, 0], ['kept data']])
  })

  it('is found in every remaining connection when the actor stops', () => {
    const { change, first, hosted, kept, unstored } = room(70)
    change('changed')
    kept.delete(hosted)
    first.isRemoved = true
    kept.add(hosted)
    kept.check({ name: 'onStop', isSampled: true } as Turn, new Set())
    expect([unstored(), first.snapshot]).toEqual([1, 'stored'])
  })

  it("is found in a hook's own connection, but only for that turn", () => {
    const { change, first, hosted, kept } = room(1)
    kept.subject = hosted
    for (const data of ['in the hook', 'later']) {
      change(data)
      kept.check(UNSAMPLED, new Set())
      kept.turnEnded()
    }
    expect(first.snapshot).toBe('in the hook')
  })

  it('does not fail the turn that finds it, if it cannot be stored', () => {
    const { change, kept, warnings } = room(1)
    change('invalid')
    kept.check(SAMPLED, new Set())
    expect(warnings()).toEqual(['invalid data'])
  })
})

describe('a failed turn', () => {
  it.for([
    ['stored', 'stored', 0],
    ['not found yet', 'not found yet', 1],
    ['invalid', 'stored', 0],
  ] as const)('that started with data that is %s returns to "%s"', ([before, after, stillTouched]) => {
    const { change, first, hosted, kept } = room(1)
    const touched = new Set([hosted])
    change(before)
    kept.checkpoint(hosted)
    change('failed')
    kept.checkpoint(hosted)
    kept.rollBack(touched)
    expect([first.data, touched.size]).toEqual([after, stillTouched])
  })

  it('does not undo an earlier turn', () => {
    const { change, first, hosted, kept } = room(1)
    kept.checkpoint(hosted)
    change('committed')
    kept.turnEnded()
    kept.rollBack(new Set())
    expect(first.data).toBe('committed')
  })
})

it('a failed turn undoes an invalid change from between turns, which would otherwise fail every turn', () => {
  const { first, kept } = room(1)
  first.data = 'invalid'
  kept.rollBack(new Set([first as unknown as HostedConnection]))
  expect(first.data).toBe('stored')
})

it('keeps sampling a connection after its first comparison', () => {
  const { change, first, kept } = room(1)
  for (const data of ['first', 'second']) {
    change(data)
    kept.check(SAMPLED, new Set())
    expect(first.snapshot).toBe(data)
  }
})

it("does not store a hook's connection after it has been deleted", () => {
  const { change, first, kept } = room(1)
  kept.subject = first as unknown as HostedConnection
  kept.delete(kept.subject)
  change('late')
  kept.check(UNSAMPLED, new Set())
  expect(first.snapshot).toBe('stored')
})
