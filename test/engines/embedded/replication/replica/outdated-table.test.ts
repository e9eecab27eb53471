import { expect, it, vi } from 'vitest'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OutdatedTable } from '../../../../../src/engines/embedded/replication/replica/outdated-table.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { OPTIONS } from '../driver.ts'
import { at } from '../peer-messages.ts'

function setUp(keys: number, valueBytes: number) {
  const entry = (key: string) => new StoredEntry(OPTIONS.reader, key, at('1b:1'), valueBytes, undefined, undefined)
  const entries = new Map(Array.from({ length: keys }, (_, i) => [`${i}`, entry(`${i}`)]))
  const state = { lastIncluded: at('1b:1'), entries, vector: [at('1b:1')], sessions: [] }
  const table = Table.detached(OPTIONS.reader, state)
  const outdated = new OutdatedTable(table)
  const reload = vi.fn()
  outdated.reload = reload
  return { state, table, outdated, reload }
}

const setUpLarge = () => setUp(1, 8 * 2 ** 20 - 1)

it.each([
  ['many keys', 25_000, 1, true],
  ['large values', 1, 8 * 2 ** 20 - 1, true],
  ['neither', 100, 1000, false],
])('only a large table is released, and it keeps its position: %s', (_name, keys, valueBytes, isReleased) => {
  const { table, outdated } = setUp(keys, valueBytes)
  outdated.copyStarted()
  expect([outdated.isReleased, table.size, table.lastApplied]).toEqual([isReleased, isReleased ? 0 : keys, at('1b:1')])
})

it('a table that cannot be reloaded is not released', () => {
  const { outdated } = setUpLarge()
  outdated.reload = undefined
  outdated.copyStarted()
  expect(outdated.isReleased).toBe(false)
})

it('an aborted copy reloads the table once, and it is not released again', () => {
  const { state, table, outdated, reload } = setUpLarge()
  outdated.copyStarted()
  for (let i = 0; i < 2; i++) outdated.copyAborted()
  expect([reload.mock.calls.length, outdated.isReleased]).toEqual([1, true])

  expect(() => outdated.restore({ ...state, lastIncluded: at('1b:2') }, 'a')).toThrow('its contents have changed')
  outdated.restore(state, 'a')
  outdated.copyStarted()
  expect([outdated.isReleased, table.size, table.source]).toEqual([false, 1, 'a'])
})

it('an installed copy is never replaced by the directory', () => {
  const { outdated, reload } = setUpLarge()
  outdated.copyStarted()
  outdated.copyInstalled()
  outdated.copyAborted()
  expect([outdated.isReleased, reload.mock.calls]).toEqual([false, []])
})
