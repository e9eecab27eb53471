import { expect, it } from 'vitest'
import type { LogEntry } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { CompareStep } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { SnapshotReceiver } from '../../../../../src/engines/embedded/replication/replica/snapshot-receiver.ts'
import { isReceiving, OPTIONS } from '../driver.ts'
import { entries, put, snapshot, term } from '../peer-messages.ts'

const FIRST_PART = snapshot('1b', '1b:9', { last: undefined })

function setUp() {
  const table = Table.detached(OPTIONS.reader, undefined)
  const write = () =>
    table.apply({ ...(entries(`1b:${table.size + 1}`)[0] as LogEntry), operation: put(`k${table.size}`) })
  write()
  const replies: string[] = []
  const receiver = new SnapshotReceiver({
    ...{ options: OPTIONS, table, now: 0, leaderTerm: term('1b'), emit() {} },
    send: (_to, message) => void ('step' in message && replies.push(`${message.id} ${message.step.kind}`)),
  })
  const compare = (step: CompareStep, id = 1) => {
    receiver.compareReceived('b', { kind: 'compare', term: term('1b'), id, step }, false)
    receiver.advance()
    return replies.splice(0)
  }
  const start = () => compare({ kind: 'start', vector: [], seed: 0 })
  const complete = () => {
    start()
    compare({ kind: 'sketch-request', capacity: 16 })
    compare({ kind: 'select', prefixes: new Int32Array() })
  }
  return { receiver, write, compare, start, complete }
}

it('a transfer lasts from the first part to the last, or until it is dropped', () => {
  const { receiver } = setUp()
  receiver.partReceived('b', FIRST_PART)
  expect(isReceiving(receiver)).toBe(true)
  expect(receiver.partReceived('b', snapshot('1b', '1b:9', { index: 1 }))).toBeDefined()
  expect(isReceiving(receiver)).toBe(false)

  receiver.partReceived('b', FIRST_PART)
  receiver.drop()
  expect(receiver.partReceived('b', snapshot('1b', '1b:9', { index: 1 }))).toBeUndefined()
})

it('a comparison replaces a snapshot, and is a transfer too', () => {
  const { receiver, start } = setUp()
  receiver.partReceived('b', FIRST_PART)
  expect(start()).toEqual(['1 accept', '1 counted'])
  expect([receiver.incoming, isReceiving(receiver)]).toEqual([undefined, true])
  receiver.drop()
  expect(receiver.comparison).toBeUndefined()
})

it('a step of an unknown comparison is answered with its end, unless it is the end itself', () => {
  const { receiver, compare, start } = setUp()
  start()
  expect(compare({ kind: 'alive' }, 2)).toEqual(['2 abandon'])
  expect(compare({ kind: 'abandon', reason: 'interrupted' }, 2)).toEqual([])
  expect(isReceiving(receiver)).toBe(true)
})

it('a comparison ends when the table changes', () => {
  const { receiver, write, start } = setUp()
  start()
  write()
  receiver.advance()
  expect(isReceiving(receiver)).toBe(false)
})

it.each([
  ['differences', 1, true],
  ['differences', 2, false],
  ['snapshot', 1, false],
] as const)("a comparison's result is used once, and only for its own differences: %s %i", (kind, id, isUsed) => {
  const { receiver, complete } = setUp()
  complete()
  receiver.partReceived('b', { ...FIRST_PART, kind, id })
  expect([receiver.takeDifferences()?.size, receiver.takeDifferences()]).toEqual([isUsed ? 1 : undefined, undefined])
})
