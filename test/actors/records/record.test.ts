import { expect, it } from 'vitest'
import { ActorRecord, type Committer } from '../../../src/actors/records/record.ts'
import { parseRecord } from '../../../src/actors/records/record-format.ts'
import { encode, type Term } from '../../../src/erlang/term/index.ts'
import type { Put } from '../../../src/store/engine/engine.ts'
import { Version } from '../../../src/store/engine/version.ts'

const version = new Version(1, 'a', 9)

function open(fields: Term): ActorRecord {
  return new ActorRecord('Room:a', { bytes: encode(fields), version }, {} as Committer, {
    isStopped: false,
    abort() {},
  })
}

function commit(record: ActorRecord) {
  const [{ value }] = (record.takeWrites()?.writes ?? []) as [Put]
  return parseRecord('Room:a', { bytes: encode(value as Term) })
}

it.each([0, 2])('keeps all but the merge metadata of a record of 1.x with %i deletions', (deletions) => {
  const origin = [1000, deletions, `${version}`]
  const record = open([2, 'host', 5000, ['state'], [], 3, 'A', origin, [`${version}`], [1, 6000], `${version}`])
  const kept = { owner: 'host', alarm: 5000, alarmFailures: 3, alarmCrashes: [1, 6000], storageId: 'A' }

  expect(commit(record)).toMatchObject({ ...kept, state: record.state, wasDeleted: deletions > 0 })
})

it('remembers that its actor was deleted', () => {
  const record = open([1, null, null, ['state'], []])
  record.clear()
  expect(commit(record)).toMatchObject({ state: undefined, wasDeleted: true })
})
