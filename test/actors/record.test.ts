import { expect, it } from 'vitest'
import { ActorRecord, type Committer } from '../../src/actors/record.ts'
import { encode, type Term } from '../../src/erlang/term/index.ts'
import { ChangeWeight, summarize } from '../../src/store/engine/actor-keys.ts'
import type { Put } from '../../src/store/engine/engine.ts'
import { Version } from '../../src/store/engine/version.ts'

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
