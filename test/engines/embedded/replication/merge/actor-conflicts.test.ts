// The winner of each conflict is on the smaller side, so that a rule which merely produces a tie fails its test.
import { describe, expect, it } from 'vitest'
import { Version } from '../../../../../src/store/engine/version.ts'
import {
  ALARM,
  type Commit,
  keyIn,
  RECORD,
  record,
  SHARED_VERSION,
  sideWith,
  toOperation,
  touched,
  valuesOf,
} from './commits.ts'

const TASKS = 'tasks:Room:a'
const TRASH = { 'actor-trash:A': 'Room:a' }
const UNSEEN_VERSION = `${new Version(2, 'smaller', 9)}`
const [KEY, SOCKET, TASK] = [keyIn('A'), keyIn('A', 'cada'), keyIn('A', 'tbill')]

const plain = record('old', [1, 0])
const stored = { ...record('old', [1, 0], 'A'), [KEY]: 1 }
const room = { ...stored, [SOCKET]: ['ada', 0] }
const changed = record('changed', [1, 0], 'A')
const deleted = record(undefined, [1, 1])
const forgotten = { [RECORD]: undefined, [KEY]: undefined }

/** Adds the version of the last request that changed the actor, which both sides have seen. */
function withoutCallers(commit: Commit): Commit {
  return { ...commit, [RECORD]: [...(touched(commit, 'incidental')[RECORD] as unknown[]), undefined, SHARED_VERSION] }
}

describe.each(['smaller', 'larger'])('when the %s side leads the merge', (leader) => {
  function merge(shared: Commit, onSmaller: Commit, onLarger: Commit) {
    const [smaller, larger] = [sideWith('smaller', [shared], [onSmaller]), sideWith('larger', [shared], [onLarger])]
    larger.grow()
    const [own, theirs] = leader === 'smaller' ? [smaller, larger] : [larger, smaller]
    return { conflicts: own.merge(theirs), values: valuesOf(own), table: own.table }
  }

  it.each<[string, Commit, Commit, Commit]>([
    ['an older actor that has only an alarm', {}, record(undefined, [1, 0], undefined, 100), record('new', [5, 0])],
    [
      'an older actor that the other side has never seen',
      {},
      record('old', [1, 0, UNSEEN_VERSION]),
      record('new', [5, 0]),
    ],
    ['an older actor whose keys have arrived before its record', { [KEY]: 1 }, changed, record('new', [5, 0])],
    ['an actor that the other side does not have', {}, stored, { other: 1 }],
    ['a claim on an actor that the other side does not have', {}, record(undefined), { other: 1 }],
    ['a claim that has changed nothing', {}, touched(record(undefined), 'none'), { other: 1 }],
    ['a successor against a read of the deleted actor', plain, record('next', [9, 0]), touched(plain, 'none')],
    [
      'a successor with storage against a change of the deleted actor',
      plain,
      { ...record('next', [9, 0], 'B'), [keyIn('B')]: 2 },
      record('changed', [1, 0, SHARED_VERSION]),
    ],
    ['a successor that was deleted too', plain, record(undefined, [9, 1]), record('changed', [1, 0, SHARED_VERSION])],
    [
      'a deletion of an actor with storage, even before its cleanup',
      stored,
      { ...record(undefined, [1, 1, SHARED_VERSION]), ...TRASH },
      record('changed', [1, 0, SHARED_VERSION], 'A'),
    ],
    ["a caller's deletion against a change with open sockets", room, { ...deleted, ...TRASH }, changed],
    [
      "a task's deletion against another task, if there are no sockets",
      stored,
      { ...touched(deleted, 'incidental'), ...TRASH },
      touched(changed, 'incidental'),
    ],
    [
      'a change of the state that was followed by a read, against a new alarm',
      plain,
      { [RECORD]: [...(record('changed', [1, 0])[RECORD] as unknown[]), new Array(3).fill(UNSEEN_VERSION)] },
      touched(record('old', [1, 0], undefined, 900), 'alarm'),
    ],
    [
      'a write to the storage against a side that has emptied the actor',
      stored,
      { ...touched(changed, 'incidental'), [keyIn('A', 'added')]: 2 },
      { ...record(undefined, [1, 0]), [KEY]: undefined },
    ],
    [
      'a write to the storage against a side that has emptied an actor with a reused id',
      { ...record('old', [1, 1], 'A'), [KEY]: 1 },
      { ...record('changed', [1, 1], 'A'), [keyIn('A', 'added')]: 2 },
      { ...record(undefined, [1, 1]), [KEY]: undefined },
    ],
    [
      'a cleared state against a new alarm',
      plain,
      record(undefined, [1, 0]),
      touched(record('old', [1, 0], undefined, 900), 'alarm'),
    ],
    [
      'a cleared state against a new alarm, if the storage has only connections',
      { ...record('old', [1, 0], 'A'), [SOCKET]: ['ada', 0] },
      record(undefined, [1, 0], 'A'),
      touched(record('old', [1, 0], 'A', 900), 'alarm'),
    ],
    [
      'a cleared state and new connections against a new alarm',
      plain,
      { ...record(undefined, [1, 0], 'A'), [SOCKET]: ['ada', 0] },
      touched(record('old', [1, 0], undefined, 900), 'alarm'),
    ],
    [
      'a change of a reused id against a deleted key',
      { ...record('old', [1, 1], 'A'), [KEY]: 1 },
      record('changed', [1, 1], 'A'),
      { ...touched(record('old', [1, 1], 'A'), 'incidental'), [KEY]: undefined },
    ],
    [
      'a change of a reused id against storage that was emptied and refilled',
      { ...record('old', [1, 1, SHARED_VERSION], 'A'), [KEY]: 1 },
      record('changed', [1, 1, SHARED_VERSION], 'A'),
      { ...touched(record('old', [1, 1, SHARED_VERSION], 'B'), 'incidental'), [KEY]: undefined, [keyIn('B')]: 2 },
    ],
    [
      'a change by a host that drops the origin, against a deleted key',
      stored,
      record('changed', undefined, 'A'),
      { ...touched(stored, 'incidental'), [KEY]: undefined },
    ],
    [
      'listeners against a claim on an actor that has never had data',
      {},
      { ...touched(record(undefined, [1, 0], 'A'), 'incidental'), [SOCKET]: ['ada', 0] },
      record(undefined),
    ],
  ])('the smaller side wins with %s', (_name, shared, winner, loser) => {
    expect(merge(shared, winner, loser).values[RECORD]).toEqual(winner[RECORD])
  })

  it.each<[string, Commit, Commit]>([
    ['two changes of the state', record('one', [1, 0]), record('other', [1, 0])],
    ['a change and the deletion of an actor without storage', record('changed', [1, 0]), deleted],
    [
      'a change and a deletion that was followed by a connection',
      record('changed', [1, 0]),
      { ...record(undefined, [1, 1], 'A'), [SOCKET]: ['ada', 0] },
    ],
    ['two changes of which one has added storage', record('changed', [1, 0]), stored],
    ['two actors that were created in the same millisecond', record('one', [7, 0]), record('other', [7, 0])],
  ])('the larger side wins between %s', (_name, one, other) => {
    expect(merge(plain, one, other).values[RECORD]).toEqual(other[RECORD])
    expect(merge(plain, other, one).values[RECORD]).toEqual(one[RECORD])
  })

  it('the winner of a tie brings its connections, its alarm and its values, and only the data counts as a conflict', () => {
    const loser = { ...record('loser', [1, 0], 'A', 100), [TASKS]: 100, [KEY]: 2, [keyIn('A', 'cbob')]: ['bob', 0] }
    const winner = { ...record('winner', [1, 0], 'A', 900), [TASKS]: 900, [KEY]: 3 }
    const { conflicts, values, table } = merge(room, loser, winner)

    expect(values).toEqual({ ...room, ...winner, [TASKS]: 0 })
    expect(conflicts.sort()).toEqual([KEY, RECORD])
    expect(table.read(SOCKET)?.version.epoch).toBe(1)
  })

  it("the winner's alarm is set again if it has fired on the other side", () => {
    const { [RECORD]: winner } = record('changed', [1, 0], undefined, 100)
    const fired = { ...touched(plain, 'incidental'), [ALARM]: undefined }
    const { values } = merge(record('old', [1, 0], undefined, 100), { [RECORD]: winner }, fired)
    expect(values).toEqual({ [RECORD]: winner, [ALARM]: 100 })
  })

  it('an actor wakes for its tasks even if the loser has finished all of them', () => {
    const finished = { ...touched(plain, 'incidental'), [TASKS]: undefined }
    expect(
      merge({ ...plain, [TASKS]: 100 }, { ...record('changed', [1, 0]), [TASKS]: 500 }, finished).values[TASKS],
    ).toBe(0)
  })

  it('an actor that survives its expiry on the larger side keeps its alarm and its wake time', () => {
    const busy = { ...record('changed', [1, 0], undefined, 900), [TASKS]: 900 }
    const expired = { [RECORD]: undefined, [ALARM]: undefined, [TASKS]: undefined }
    expect(merge({ ...record('old', [1, 0], undefined, 100), [TASKS]: 100 }, busy, expired).values).toEqual(busy)
  })

  it('two wake times are a plain conflict if the records do not conflict', () => {
    expect(merge(plain, { [TASKS]: 900 }, { [TASKS]: 100 })).toMatchObject({
      conflicts: [TASKS],
      values: { [TASKS]: 100 },
    })
  })

  it('a deleted actor is not woken for its tasks', () => {
    const { values } = merge({ ...stored, [TASKS]: 100 }, { ...forgotten, [TASKS]: undefined }, changed)
    expect(values).toEqual(TRASH)
  })

  it('a deletion that the other side has not contested is no conflict', () => {
    expect(merge(stored, forgotten, { other: 1 })).toMatchObject({ conflicts: [], values: { other: 1 } })
  })

  it.each([RECORD, ALARM, TASKS])("an application's key %s follows the rules for plain keys", (key) => {
    expect(merge({ [key]: 0 }, { [key]: 1 }, { [key]: 2 })).toMatchObject({ conflicts: [key], values: { [key]: 2 } })
    expect(merge({ [key]: 0 }, { [key]: 1 }, { [key]: undefined }).values).toEqual({})
  })

  it("a key that merely ends with an actor's address is not taken for its alarm", () => {
    const key = 'score:Room:a'
    const { conflicts } = merge(plain, { ...record('one', [1, 0]), [key]: 1 }, { ...record('other', [1, 0]), [key]: 2 })
    expect(conflicts).toContain(key)
  })

  it('every actor is resolved, even if that takes several turns', () => {
    const actors = ({ [RECORD]: value }: Commit) => ({
      'actor:Room:x': value,
      'actor:Room:y': value,
      'actor:Room:z': value,
    })
    const { conflicts, values } = merge({}, actors(plain), actors(record('new', [5, 0])))
    expect([conflicts, values]).toEqual([Object.keys(actors(plain)), actors(plain)])
  })

  it("an unrelated loser neither outdates the winner's connections, nor loses its own tasks", () => {
    const task = { [keyIn('B', 'tbill')]: 1 }
    const { values } = merge({}, room, { ...withoutCallers(record('new', [5, 0], 'B')), ...task })
    expect(values).toEqual({ ...room, ...task, 'actor-merge:B': 'Room:a' })
  })

  it("the winner's tasks are restored unchanged, and so is a connection that the loser has only edited", () => {
    const shared = { ...room, [TASK]: ['bill', 0] }
    const loser = { ...withoutCallers(changed), [TASK]: undefined, [SOCKET]: ['ada', 1] }
    expect(merge(shared, changed, loser).values).toEqual({ ...shared, ...changed })
  })

  it("the loser's writes are not taken for those of `onClose` if it has closed no socket", () => {
    const loser = { ...touched(changed, 'none'), [KEY]: undefined, [keyIn('A', 'moved')]: 2 }
    expect(merge(room, changed, loser).values).toEqual({ ...changed, [SOCKET]: ['ada', 0], [keyIn('A', 'moved')]: 2 })
  })
})

it.each(['leads', 'joins'])(
  'a deleted actor does not return through a third side that rewrote its keys (which %s)',
  (role) => {
    const [third, deleter] = [sideWith('third', []), sideWith('deleter', [stored], [forgotten])]
    third.merge(sideWith('holder', [stored]))
    third.apply(toOperation(changed))

    const [own, theirs] = role === 'leads' ? [third, deleter] : [deleter, third]
    own.merge(theirs)
    expect(valuesOf(own)).toEqual(TRASH)
  },
)

it('a marker that two sides have written stays, although a third side has finished the work for one of them', () => {
  const own = sideWith('one', [], [TRASH])
  own.merge(sideWith('other', [], [TRASH]))
  own.merge(sideWith('one', [], [TRASH, { 'actor-trash:A': undefined }]))
  expect(valuesOf(own)).toEqual(TRASH)
})

it.each([RECORD, KEY])('a side that is not trusted with %j cannot delete a changed actor', (distrusted) => {
  const own = sideWith('own', [stored], [changed])
  own.merge(sideWith('theirs', [stored], [forgotten]), { trusts: (key) => key !== distrusted })
  expect(own.read(RECORD)).toEqual(changed[RECORD])
})

it('a deletion is not undone by a 0.6.0 node, which does not upload the deleted keys', () => {
  const deletion = touched(deleted, 'incidental')
  const own = sideWith('own', [stored], [{ ...deletion, [KEY]: undefined }])
  own.merge(sideWith('theirs', [stored], [changed]), { omitsSeenValues: true })
  expect(valuesOf(own)).toEqual({ ...deletion, ...TRASH })
})

it.each([
  ['no record', 1],
  ['a record without data', record(undefined)[RECORD]],
])('an abandoned write under the key of an actor is dropped if it is %s', (_name, value) => {
  const [own, theirs] = [sideWith('own', []), sideWith('theirs', [])]
  own.apply(toOperation({ [RECORD]: value }), { client: 'host', request: 1, floor: 1 })
  theirs.apply(toOperation({ other: 1 }), { client: 'host', request: 2, floor: 2 })
  own.merge(theirs)
  expect(valuesOf(own)).toEqual({ other: 1 })
})

it('a record is written after the keys of its storage, so that no host starts the actor without them', () => {
  const added = Object.fromEntries(['x', 'y', 'z'].map((name) => [keyIn('A', `k${name}`), 1]))
  const own = sideWith('own', [stored], [touched(stored, 'incidental')])
  const afterOperation = () => {
    if (own.table.read(RECORD)?.origin.loader === 'theirs') expect(valuesOf(own)).toMatchObject(added)
  }
  own.merge(sideWith('theirs', [stored], [{ ...changed, ...added }]), { afterOperation })
  expect(own.read(RECORD)).toEqual(changed[RECORD])
})

it('a deleted actor is found even if the search takes several turns', () => {
  const filler = { bytes: new Uint8Array(1), ttl: undefined, stale: 0, expected: undefined }
  const own = sideWith('own', [stored], [changed])
  own.apply({ kind: 'write', writes: Array.from({ length: 2 ** 16 }, (_, key) => ({ key: `${key}`, ...filler })) })
  own.merge(sideWith('theirs', [stored], [forgotten]), { keysPerTurn: 4096 })
  expect([own.read(RECORD), own.read('actor-trash:A')]).toEqual([undefined, 'Room:a'])
})
