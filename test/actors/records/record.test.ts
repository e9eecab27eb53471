import { expect, it } from 'vitest'
import { ActorRecord, type Committer } from '../../../src/actors/records/record.ts'
import { encode, type Term } from '../../../src/erlang/term/index.ts'
import { ChangeWeight, summarize } from '../../../src/store/engine/actor-keys.ts'
import type { Put } from '../../../src/store/engine/engine.ts'
import { Version } from '../../../src/store/engine/version.ts'

it.each([true, false])('drops the weight of earlier changes only if a lost socket causes a deletion (%s)', (isLost) => {
  const first = `${new Version(1, 'a', 1)}`
  const entry = {
    bytes: encode([1, null, null, ['state'], [], 0, undefined, [1, 0, first]]),
    version: new Version(1, 'a', 9),
  }
  const record = new ActorRecord('Room:a', entry, {} as Committer, { isStopped: false, abort() {} })
  record.noteChange(ChangeWeight.state)

  record.clear(isLost)

  const [{ value }] = (record.takeWrites()?.writes ?? []) as [Put]
  expect(summarize(encode(value as Term))?.lastChanges.map(String)).toEqual(isLost ? [first, first, first] : [])
})

const [REQUESTED, STORED] = [new Version(1, 'a', 3), new Version(1, 'a', 9)]

it.each([
  ['keeps the last request if a task has made the change', [undefined, `${REQUESTED}`], STORED, false, REQUESTED],
  ['omits the last request if it is one itself', [undefined, `${REQUESTED}`], STORED, true, undefined],
  ['takes the commit of a 0.7.0 host for a request', [], STORED, false, STORED],
  ['takes a merge for a request', [undefined, `${REQUESTED}`], new Version(1, 'a', 5), false, STORED],
])('a commit %s', (_name, lastFields, origin, isRequested, expected) => {
  const bytes = encode([2, null, null, ['state'], [], 0, 'A', [1, 0], [], ...lastFields])
  const activation = { isStopped: false, abort() {} }
  const record = new ActorRecord('Room:a', { bytes, version: STORED, origin }, {} as Committer, activation)

  record[isRequested ? 'noteRequest' : 'noteChange'](ChangeWeight.incidental)

  const [{ value }] = (record.takeWrites()?.writes ?? []) as [Put]
  expect(summarize(encode(value as Term))?.lastRequest).toEqual(expected)
})
