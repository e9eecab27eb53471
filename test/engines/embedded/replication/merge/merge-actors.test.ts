import { describe, expect, it } from 'vitest'
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { mergeSaved } from '../../../../../src/engines/embedded/replication/merge/merge-saved.ts'
import { runToEnd } from '../../../../../src/engines/embedded/sliced-task.ts'
import { decode, encode, type Term } from '../../../../../src/erlang/term/index.ts'
import { type ChangeWeight, withoutLastChanges } from '../../../../../src/store/engine/actor-keys.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { OPTIONS } from '../driver.ts'
import {
  ALARM,
  type Commit,
  keyIn,
  RECORD,
  record,
  SHARED_VERSION,
  saved,
  sideWith,
  toOperation,
  touched,
  valuesOf,
} from './commits.ts'

const { reader } = OPTIONS

describe.each(['left', 'right'])("a merge of an actor's records that the %s side leads", (leader) => {
  function merge(shared: readonly Commit[], left: readonly Commit[], right: readonly Commit[]): Commit {
    const result = mergeSides(saved(shared, left, 'left'), saved(shared, right, 'right'))

    // Neither the size of a turn nor a comparison may change the result, even if the leader writes during the comparison.
    const [commits, others] = leader === 'left' ? [left, right] : [right, left]
    for (const way of ['in full', 'compared', 'compared while writing']) {
      const late = way === 'compared while writing' ? commits : []
      const own = sideWith(leader, shared, late === commits ? [] : commits)
      const meanwhile = () => {
        for (const commit of late) own.apply(toOperation(commit))
      }
      own.merge(sideWith(leader === 'left' ? 'right' : 'left', shared, others), {
        compares: way !== 'in full',
        meanwhile,
      })
      expect(valuesOf(own), way).toEqual(result)
    }
    return result
  }

  function mergeSides(...sides: Saved[]): Commit {
    const [first, second] = (leader === 'left' ? sides : sides.reverse()) as [Saved, Saved]
    const { state } = runToEnd(mergeSaved(first, second, 'merge', reader, () => {}))
    return Object.fromEntries([...(state?.entries.values() ?? [])].map(({ key, bytes }) => [key, decode(bytes)]))
  }

  it.each([
    ['an origin', [1, 0]],
    ['no origin, as 0.5.0 writes it', undefined],
  ])("keeps an older actor with %s, and marks the newer one's storage", (_, origin) => {
    const older = { ...record('old', origin, 'A', 100), [keyIn('A')]: 1 }
    const newer = { ...record('new', [5, 0], 'B', 900), [keyIn('B')]: 2 }

    expect(merge([], [older], [newer])).toEqual({ ...older, [keyIn('B')]: 2, 'actor-merge:B': 'Room:a' })
  })

  it("drops the newer actor's alarm", () => {
    expect(merge([], [record('old', [1, 0])], [record('new', [5, 0], undefined, 900)])).toEqual(record('old', [1, 0]))
  })

  it('keeps an actor that an empty node has only read', () => {
    const older = record('old', [1, 0], undefined, 100)

    expect(merge([], [older], [record(undefined)])).toEqual(older)
  })

  it.each([
    ["only the winner's tasks if the loser had no callers", [undefined, SHARED_VERSION], ['tonce']],
    ["the loser's tasks if a caller has changed it", [undefined, `${new Version(2, 'right', 2)}`], ['f2', 'tbill']],
    ["the loser's tasks if its record cannot tell", [], ['f2', 'tbill']],
  ])('keeps %s', (_, lastFields, tasks) => {
    const stored = (values: Commit): Commit =>
      Object.fromEntries(Object.entries(values).map(([name, value]) => [keyIn('A', name), value]))
    const active = { ...record('active', [1, 0], 'A'), ...stored({ tbill: 1, f1: 1, tonce: 1 }) }
    const canceled = { ...record('canceled', [1, 0], 'A'), ...stored({ tbill: undefined, f1: undefined }) }
    const billed = {
      [RECORD]: [...(touched(active, 'incidental')[RECORD] as unknown[]), ...lastFields],
      ...stored({ tbill: 2, f1: undefined, f2: 1, tonce: undefined, kreceipt: 1 }),
    }

    const keys = Object.keys(merge([active], [canceled], [billed]))

    expect(keys.sort()).toEqual([RECORD, ...[...tasks, 'kreceipt'].map((name) => keyIn('A', name))].sort())
  })

  const created = { ...record('old', [1, 0], 'A'), [keyIn('A')]: 1 }
  const changed = { ...record('changed', [1, 0], 'A', 100), [keyIn('A', 'added')]: 2 }
  const deleted = { ...record(undefined, [1, 1]), 'actor-trash:A': 'Room:a' }
  const cleaned = { [keyIn('A')]: undefined, 'actor-trash:A': undefined }
  const expired = { [RECORD]: undefined, [ALARM]: undefined }

  it.each<[string, Commit[], Commit]>([
    ['its cleanup', [deleted, cleaned], record(undefined, [1, 1])],
    ['a new start', [deleted, cleaned, record('next', [1, 1])], record('next', [1, 1])],
    ['its expiry', [deleted, cleaned, expired], {}],
    ['its expiry without a cleanup', [deleted, expired], { [keyIn('A')]: 1 }],
    ['its expiry and a read', [deleted, cleaned, expired, record(undefined)], record(undefined)],
    ['its expiry and a new start', [deleted, cleaned, expired, record('next', [9, 0])], record('next', [9, 0])],
  ])('lets a deletion win after %s', (_, commits, left) => {
    const trash = { [keyIn('A', 'added')]: 2, 'actor-trash:A': 'Room:a' }

    expect(merge([created], commits, [changed])).toEqual({ ...left, ...trash })
  })

  it('keeps the successor of a deleted actor without storage', () => {
    const [successor, stale] = [record('next', [9, 0]), record('changed', [1, 0, SHARED_VERSION])]

    expect(merge([record('old', [1, 0])], [expired, successor], [stale])).toEqual(successor)
  })

  it('keeps an actor without storage that has reused the id before the deleted record expired', () => {
    const [successor, stale] = [record('next', [1, 1]), record('changed', [1, 0], undefined, 100)]

    expect(merge([record('old', [1, 0])], [record(undefined, [1, 1]), successor], [stale])).toEqual(successor)
  })

  it('does not take an actor for the successor of one that was created in the same millisecond', () => {
    const [first, second] = [record('first', [1, 0]), record('second', [1, 0, SHARED_VERSION])]
    const stored = { ...record('first', [1, 0, SHARED_VERSION], 'A'), [keyIn('A')]: 1 }

    expect(merge([record('old', [1, 0])], [first], [touched(second, 'none')])).toEqual(first)
    expect(merge([record('old', [1, 0])], [first], [stored])).not.toHaveProperty(['actor-trash:A'])
  })

  const old = record('old', [1, 0], undefined, 100)
  const filled = { ...record('filled', [1, 0], 'B'), [keyIn('B')]: 2 }

  it.each<[string, Commit, Commit]>([
    ['a change of the state against a read', record('new', [1, 0], undefined, 100), touched(old, 'none')],
    ['a change of the state against a new alarm', filled, touched(record('old', [1, 0], undefined, 900), 'alarm')],
    [
      'a new alarm against an alarm that has fired',
      touched(record('old', [1, 0], undefined, 900), 'alarm'),
      touched(record('fired', [1, 0], undefined, 500), 'incidental'),
    ],
    ['a deletion against a read', { ...record(undefined, [1, 1]) }, touched(old, 'none')],
    ['new storage against a record that has lost its data', filled, record(undefined, [1, 0])],
    ['a state against a record that has lost its data', record('new', [1, 0]), record(undefined, [1, 0])],
  ])('keeps %s', (_, winner, loser) => {
    expect(merge([old], [winner], [loser])).toEqual(winner)
  })

  it('keeps a reused actor that the other side has only seen as deleted', () => {
    const reused = { ...record('next', [1, 1], 'B'), [keyIn('B')]: 2 }
    const empty = record(undefined, [1, 1])

    expect(merge([empty], [reused], [touched(empty, 'none')])).toEqual(reused)
  })

  it.each([
    ['', [expired], {}],
    [' and was read', [expired, record(undefined)], record(undefined)],
  ])('does not let a read bring back a deleted actor whose record has expired%s', (_, commits, left) => {
    expect(merge([old], commits, [touched(old, 'none')])).toEqual(left)
  })

  it('keeps a deleted actor that has been restored from a backup', () => {
    const restored = { ...old, [RECORD]: decode(withoutLastChanges(encode(touched(old, 'none')[RECORD] as Term))) }

    expect(merge([old, expired], [restored], [])).toEqual(old)
  })

  it('keeps new keys in storage that the other side has emptied and dropped', () => {
    const dropped = { ...record(undefined, [1, 0]), [keyIn('A')]: undefined }

    expect(merge([created], [dropped], [changed])).toEqual(changed)
  })

  it('wakes an actor for the tasks of both sides', () => {
    const tasks = 'tasks:Room:a'

    expect(merge([created], [{ ...changed, [tasks]: 500 }], [{ ...created, [tasks]: 900 }])[tasks]).toBe(0)
  })

  it('does not take a deleted key for a deleted actor', () => {
    const result = merge([created], [{ ...record('changed', [1, 0], 'A', 100), [keyIn('A')]: undefined }], [changed])

    expect(result).toEqual(changed)
  })

  it('keeps storage that the side without a record has never seen', () => {
    const stored = { ...record('changed', [1, 0, SHARED_VERSION], 'A'), [keyIn('A')]: 1 }

    expect(merge([record(undefined, [1, 0], undefined, 100)], [expired], [stored])).toEqual(stored)
  })

  it('marks storage again if a third side has written to it after its keys were moved', () => {
    const newer = { ...record('new', [5, 0], 'B'), [keyIn('B')]: 2 }
    const moved = { ...record('old', [1, 0], 'A'), [keyIn('A')]: 2 }
    const late = { ...record('late', [5, 0, SHARED_VERSION], 'B'), [keyIn('B', 'late')]: 3 }

    const result = merge([newer], [{ ...moved, [keyIn('B')]: undefined }], [late])

    expect(result).toEqual({ ...moved, [keyIn('B', 'late')]: 3, 'actor-merge:B': 'Room:a' })
  })

  it.each<[string, Commit, string | undefined]>([
    ['deleted', record(undefined, [1, 1]), 'actor-trash:A'],
    ['deleted and forgotten', expired, 'actor-trash:A'],
    ['deleted and started again', record('next', [1, 1], 'B'), 'actor-trash:A'],
    ['forgotten and started again', record('next', [9, 0], 'B'), 'actor-trash:A'],
    ['moved into an older one', record('older', [0, 0], 'B'), 'actor-merge:A'],
    ['only changed', record('next', [1, 0], 'A'), undefined],
  ])('finds an owner for the keys that an earlier merge has added to an actor that was %s', (_, commit, marker) => {
    const shared = [created, record('kept', [1, 0], 'A')]
    const added = { [keyIn('A', 'added')]: 2 }
    const third = saved([created], [{ ...touched(record('old', [1, 0], 'A'), 'incidental'), ...added }], 'third')
    const merged = runToEnd(mergeSaved(saved(shared, [], 'right'), third, 'earlier', reader, () => {}))

    const result = mergeSides(saved(shared, [commit, cleaned], 'left'), merged)

    expect(result).toEqual({ ...commit, ...added, ...(marker && { [marker]: 'Room:a' }) })
  })

  it('keeps a commit that its client has given up on the other side', () => {
    const sentBy = ({ entries, ...rest }: Saved, request: number): Saved => ({
      ...rest,
      entries: entries.map((entry) => ({ ...entry, client: 'host', request, floor: request })),
    })

    const result = mergeSides(sentBy(saved([], [created], 'left'), 1), sentBy(saved([], [{ other: 1 }], 'right'), 2))

    expect(result).toEqual({ ...created, other: 1 })
  })

  it("keeps a copy of a key that each side has moved out of the other's storage", () => {
    const shared = { ...created, [keyIn('B')]: 1 }
    const inA = { ...record('old', [1, 0], 'A'), [keyIn('B')]: undefined }
    const inB = { ...record('old', [1, 0], 'B'), [keyIn('A')]: undefined }

    expect(merge([shared], [inA], [inB])).toHaveProperty([keyIn(leader === 'left' ? 'A' : 'B')], 1)
  })

  it("restores a reused actor's keys that the loser has cleaned up before it took an earlier record", () => {
    const reused = { ...record('next', [1, 1], 'B'), [keyIn('B')]: 2 }
    const winner = record('changed', [1, 1], 'B')

    expect(merge([reused], [winner], [{ ...record('old', [1, 0]), [keyIn('B')]: undefined }])).toEqual({
      ...reused,
      ...winner,
    })
  })

  it('tells two reuses of an id apart, and keeps the one whose storage is intact', () => {
    const first = { ...record('first', [1, 1], 'A'), [keyIn('A')]: 1 }
    const second = { ...record('second', [1, 1], 'B'), [keyIn('B')]: 2 }
    const changed = record('changed', [1, 1, SHARED_VERSION], 'A')

    expect(merge([first], [{ ...second, [keyIn('A')]: undefined }], [changed])).toMatchObject(second)
  })

  const connections = (storageId: string, values: Commit): Commit =>
    Object.fromEntries(Object.entries(values).map(([id, value]) => [keyIn(storageId, `c${id}`), value]))

  it("keeps exactly the winner's connections", () => {
    const shared = { ...created, ...connections('A', { same: 0, kicked: 0, lost: 0, edited: 0, both: 0 }) }
    const winner = { ...changed, ...connections('A', { kicked: undefined, both: 1, joined: 1 }) }
    const loser = {
      ...touched(created, 'incidental'),
      ...connections('A', { kicked: 2, lost: undefined, edited: 2, both: 2, stranger: 2 }),
    }

    const kept = connections('A', { same: 0, lost: 0, edited: 0, both: 1, joined: 1 })
    expect(merge([shared], [winner], [loser])).toEqual({ ...created, ...changed, ...kept })
    expect(merge([shared], [winner], [{ other: 1 }])).toEqual({ ...created, ...changed, ...kept, other: 1 })
  })

  it("drops a newer actor's connections, so that they do not move with its keys", () => {
    const older = { ...created, ...connections('A', { ada: 1 }) }
    const newer = { ...record('new', [5, 0], 'B'), ...connections('B', { bob: 2 }) }

    expect(merge([], [older], [newer])).toEqual({ ...older, 'actor-merge:B': 'Room:a' })
  })

  const listened = (createdAt: number, storageId: string): Commit => ({
    ...record(undefined, [createdAt, 0], storageId),
    ...connections(storageId, { ada: 1 }),
  })

  it('does not count connections as the data of an older actor', () => {
    expect(merge([], [listened(1, 'A')], [record('new', [5, 0])])).toMatchObject(record('new', [5, 0]))
    expect(merge([], [listened(1, 'A')], [record(undefined)])).toEqual(listened(1, 'A'))
  })

  it.each<[string, Commit[]]>([
    ['returned', [touched(listened(1, 'B'), 'incidental')]],
    ['stayed away until the record expired', [expired]],
    ['returned after the record expired', [expired, listened(9, 'B')]],
  ])('keeps a change against a side whose listeners left and %s', (_, commits) => {
    const left = { ...record(undefined, [1, 0]), ...connections('A', { ada: undefined }) }
    const written = record('new', [1, 0, SHARED_VERSION], 'A')

    expect(merge([listened(1, 'A')], [left, ...commits], [written])).toMatchObject({ ...listened(1, 'A'), ...written })
  })

  it('keeps a change of the state against a side that has emptied and refilled its storage', () => {
    const refilled = { ...record(undefined, [1, 0], 'B'), [keyIn('A')]: undefined, [keyIn('B')]: 3 }

    const result = merge([created], [touched(refilled, 'incidental')], [changed])

    expect(result).toEqual({ ...changed, [keyIn('B')]: 3, 'actor-merge:B': 'Room:a' })
  })

  const room = { ...created, [keyIn('A', 'session')]: 1, ...connections('A', { ada: ['ada', 0] }) }
  const closed = { [keyIn('A', 'session')]: undefined, ...connections('A', { ada: undefined }) }

  it('undoes what a cut-off host has written in onClose', () => {
    const loser = { ...touched(created, 'none'), ...closed, [keyIn('A')]: 2, [keyIn('A', 'task')]: 2 }

    expect(merge([room], [changed], [loser])).toEqual({ ...room, ...changed })
  })

  it.each<[string, Commit, keyof typeof ChangeWeight]>([
    ['in onClose, against a change', changed, 'none'],
    ['in onClose, against listeners', touched(record('old', [1, 0], 'A'), 'none'), 'none'],
    ['in an alarm, against a change', changed, 'incidental'],
    ['in an alarm, against open sockets', touched(record('old', [1, 0], 'A'), 'incidental'), 'incidental'],
  ])('undoes a deletion %s', (_, winner, weight) => {
    expect(merge([room], [winner], [touched(deleted, weight), cleaned, closed])).toEqual({ ...room, ...winner })
  })

  it("keeps a task's deletion against a side that has only read an actor with connections", () => {
    const [deletion, read] = [touched(deleted, 'incidental'), touched(record('old', [1, 0], 'A'), 'none')]

    expect(merge([room], [deletion, cleaned, closed], [read])).toEqual(deletion)
  })

  it("keeps the loser's other writes, and marks the connections that it has closed", () => {
    const winner = { ...changed, [keyIn('A', 'both')]: 'winner' }
    const loser = { ...touched(created, 'incidental'), ...closed, [keyIn('A')]: 2, [keyIn('A', 'both')]: 'loser' }

    const marked = connections('A', { ada: ['ada', 0, -1] })
    expect(merge([room], [winner], [loser])).toEqual({ ...winner, [keyIn('A')]: 2, ...marked })
  })

  it("gives each of the winner's sockets its session or a mark, whichever sockets each side has closed", () => {
    const names = ['ada', 'bob']
    const subsets = [[], ['ada'], ['bob'], names]
    const seats = (ids: string[], value: unknown): Commit =>
      Object.fromEntries(ids.flatMap((id) => ['c', 'k'].map((section) => [keyIn('A', section + id), value])))

    for (const [here, there] of subsets.flatMap((here) => subsets.map((there) => [here, there] as const))) {
      for (const weight of ['none', 'incidental', 'alarm'] as const) {
        const winner = { ...changed, ...seats(here, undefined) }
        const loser = { ...touched(created, weight), ...seats(there, undefined) }
        const result = merge([{ ...created, ...seats(names, ['x']) }], [winner], [loser])

        for (const id of names) {
          const open = there.includes(id) && weight !== 'none' ? [['x', -1], undefined] : [['x'], ['x']]
          const found = [result[keyIn('A', `c${id}`)], result[keyIn('A', `k${id}`)]]
          expect(found).toEqual(here.includes(id) ? [undefined, undefined] : open)
        }
      }
    }
  })

  it("treats an application's values under the same keys as ordinary values", () => {
    const result = merge(
      [],
      [{ [RECORD]: [1, 'left'], [ALARM]: 'left' }],
      [{ [RECORD]: [1, 'right'], [ALARM]: 'right' }],
    )

    expect(result).toEqual({ [RECORD]: [1, leader], [ALARM]: leader })
  })
})

it.each(['actor-merge:B', 'actor-trash:B'])(
  'a merge writes %s no earlier than its record, so that no host drops it',
  (marker) => {
    const theirs = saved([], [{ [marker]: 'Room:a', [keyIn('B')]: 2, ...record('old', [1, 0], 'A') }], 'right')

    const { state } = runToEnd(mergeSaved(saved([], [{ other: 1 }], 'left'), theirs, 'merge', reader, () => {}))

    const indexOf = (key: string): number => state?.entries.get(key)?.version.sequence as number
    expect(indexOf(marker)).toBeGreaterThanOrEqual(indexOf(RECORD))
  },
)
