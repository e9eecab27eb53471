import { expect, it } from 'vitest'
import { VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { AppliedRequests } from '../../../../../src/engines/embedded/replication/merge/applied-requests.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

it('a request is over if it has an outcome or is below the floor, but not while its client may resend it', () => {
  const outcome = { version: new Version(1, 'a', 1), changed: [true], refused: undefined }
  const requests = new AppliedRequests([{ client: 'c', floor: 2, outcomes: [[3, outcome]] }], new VersionVector())

  expect([1, 2, 3, 4].map((request) => requests.isOver({ client: 'c', request }))).toEqual([true, false, true, false])
  expect(requests.isOver({ client: 'other', request: 1 })).toBe(false)
})
