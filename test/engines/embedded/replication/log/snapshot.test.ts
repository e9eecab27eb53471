import fc from 'fast-check'
import { expect, it } from 'vitest'
import { ChangeQueue } from '../../../../../src/engines/embedded/change-queue.ts'
import { IncomingSnapshot, type TableState } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { Table, type TableChange, type TableEvent } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { put, snapshot } from '../peer-messages.ts'
import '../../../../support/seed.ts'

const reader = { read: (bytes: Uint8Array) => Buffer.from(bytes).toString() }

class Subject {
  readonly told: TableChange[] = []
  readonly queue = new ChangeQueue((change) => this.told.push(change))
  readonly table = new Table(reader, {
    change: (change) => this.queue.add({ kind: 'change', change }),
    replaced: (changes) => this.queue.add({ kind: 'replaced', changes } satisfies TableEvent),
  })
  #sequence = 0

  write(key: string, text: string | undefined): void {
    const bytes = text === undefined ? undefined : Buffer.from(text)
    const write = { key, bytes, ttl: undefined, stale: 0, expected: undefined }
    const version = new Version(1, 'a', ++this.#sequence)
    const operation = { kind: 'write', writes: [write] } as const
    this.table.apply({ version, at: 0, client: '', request: 0, floor: 0, operation })
  }

  get contents(): Record<string, unknown> {
    return Object.fromEntries(Array.from(this.table.entries(), ([key, { value }]) => [key, value]))
  }
}

function state(contents: Record<string, string>): TableState {
  const lastIncluded = new Version(2, 'b', 1000)
  const entry = ([key, text]: [string, string]): [string, StoredEntry] => [
    key,
    new StoredEntry(reader, key, lastIncluded, Buffer.from(text), undefined, undefined),
  ]
  return { lastIncluded, entries: new Map(Object.entries(contents).map(entry)), vector: [], sessions: [] }
}

const key = fc.constantFrom('a', 'b', 'c', 'd', 'e', 'f')
const step = fc.oneof(
  fc.record({ key, text: fc.option(fc.constantFrom('1', '2', '3'), { nil: undefined }) }),
  fc.constant('read' as const),
)

it('a snapshot is unaffected by writes made while it is read', () => {
  fc.assert(
    fc.property(fc.array(step), fc.array(step), (before, after) => {
      const subject = new Subject()
      for (const each of before) if (each !== 'read') subject.write(each.key, each.text)
      const expected = subject.contents
      const snapshot = subject.table.snapshot()
      const read: Record<string, unknown> = {}
      const readOn = (): void => {
        for (const entry of snapshot.next(1, 100)) read[entry.key] = entry.value
      }
      for (const each of after) {
        if (each === 'read') readOn()
        else subject.write(each.key, each.text)
        for (const name of 'abcdef') expect(snapshot.has(name)).toBe(name in expected)
      }
      while (!snapshot.done) readOn()
      snapshot.close()
      expect(read).toEqual(expected)
    }),
  )
})

it('the changes of an installed snapshot are delivered step by step, and before all later changes', () => {
  const contents = fc.dictionary(key, fc.constantFrom('1', '2'), { noNullPrototype: true })
  fc.assert(
    fc.property(contents, contents, fc.array(step), (before, replacement, after) => {
      const subject = new Subject()
      for (const [name, text] of Object.entries(before)) subject.write(name, text)
      const shown: Record<string, unknown> = subject.contents
      subject.told.length = 0
      subject.table.install(state(replacement))
      expect(subject.contents).toEqual(replacement)
      for (const each of after) {
        if (each === 'read') subject.queue.deliver(1)
        else subject.write(each.key, each.text)
      }
      while (!subject.queue.isEmpty) subject.queue.deliver(1)
      const later = subject.told.findIndex(({ cause }) => cause !== 'resync')
      if (later >= 0) expect(subject.told.slice(later).every(({ cause }) => cause !== 'resync')).toBe(true)
      for (const change of subject.told) {
        if (change.entry === undefined) delete shown[change.key]
        else shown[change.key] = change.entry.value
      }
      expect(shown).toEqual(subject.contents)
    }),
  )
})

it('an incoming snapshot accepts only the next part of the same transfer', () => {
  const incoming = new IncomingSnapshot('a', 1, () => undefined)
  const part = (id: number, index: number) => snapshot('1a', '1a:5', { id, index, last: undefined })
  expect(incoming.add(part(1, 0))).toBeUndefined()
  expect(incoming.isNext('a', part(1, 1))).toBe(true)
  expect([
    incoming.isNext('b', part(1, 1)),
    incoming.isNext('a', part(2, 1)),
    incoming.isNext('a', part(1, 2)),
  ]).not.toContain(true)
})

it('a snapshot is read in bounded parts, and has each value once, as it was when the snapshot was taken', () => {
  const table = Table.detached(reader, undefined)
  const write = (key: string, text?: string) => {
    const version = new Version(1, 'a', table.lastApplied.sequence + 1)
    const operation = put(key, { bytes: text === undefined ? undefined : Buffer.from(text) })
    table.apply({ version, at: 0, client: '', request: 0, floor: 0, operation })
  }
  for (const key of ['a', 'b', 'c', 'd', 'e']) write(key, 'old')
  const taken = table.snapshot()
  const read = (limit: number, bytes: number) =>
    taken.next(limit, bytes).map((it) => `${it.key}=${Buffer.from(it.bytes)}`)

  expect([read(1, 1000), read(9, 1)]).toEqual([['a=old'], ['b=old']])
  for (const key of ['a', 'c', 'd', 'added']) write(key, 'new')
  expect(read(1, 1000)).toEqual(['c=old'])
  for (const key of ['c', 'e']) write(key)
  write('c', 'again')
  expect(read(9, 1000)).toEqual(['d=old', 'e=old'])
})

it('a closed snapshot is done, and its table stops preserving values for it', () => {
  const subject = new Subject()
  const [closed, narrowed] = [subject.table.snapshot(), subject.table.snapshot()]
  closed.close()
  narrowed.narrow(new Map())
  subject.write('a', '1')
  // An open snapshot would have preserved the key's absence.
  for (const taken of [closed, narrowed]) expect([taken.done, taken.has('a')]).toEqual([true, true])
})

it('a snapshot repeats no key that is overwritten, and ends at no key that was added and deleted', () => {
  const subject = new Subject()
  for (const key of ['a', 'b']) subject.write(key, 'old')
  const taken = subject.table.snapshot()
  taken.next(1, 100)
  for (const text of ['1', '2']) subject.write('a', text)
  for (const text of ['1', undefined]) subject.write('added', text)
  subject.write('b', undefined)
  expect(taken.next(9, 100).map(({ key }) => key)).toEqual(['b'])
})

it.each(['install', 'patch'] as const)('a snapshot that is open during %s keeps its values', (method) => {
  const subject = new Subject()
  for (const key of ['a', 'b']) subject.write(key, 'old')
  const taken = subject.table.snapshot()
  if (method === 'install') subject.table.install(state({ a: 'new', c: 'new' }))
  else subject.table.patch(state({ a: 'new', c: 'new' }), new Map(subject.table.entries()))
  subject.write('c', 'newer')
  subject.write('c', undefined)
  subject.write('a', undefined)
  expect(
    taken
      .next(9, 100)
      .map(({ key, value }) => `${key}=${value}`)
      .sort(),
  ).toEqual(['a=old', 'b=old'])
})
