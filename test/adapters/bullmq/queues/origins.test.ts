import { expect, it } from 'vitest'
import { Origins } from '../../../../src/adapters/bullmq/queues/origins.ts'

function restored(): Origins {
  const origins = new Origins()
  origins.restore([
    ['a', 2],
    ['b', 2],
  ])
  return origins
}

it("learns the previous server's progress from restored jobs, but no other server's", () => {
  const origins = restored()
  for (const origin of ['b.5', 'b.4', 'a.9', 'bb.9', undefined]) origins.observe(origin)
  const seen = ['a.2', 'a.3', 'b.5', 'b.6', 'bb.1', undefined].filter((origin) => origins.hasSeen(origin))
  expect(seen).toEqual(['a.2', 'b.5'])
})

it('is related to a state that knows this server or an earlier one', () => {
  const origins = restored()
  const vectors = [origins.vector.slice(-1), [['a', 1] as const], [['x', 1] as const]]
  expect(vectors.map((vector) => origins.isUnrelatedTo(vector))).toEqual([false, false, true])
})

it("counts a job as shared only up to the other side's serial number for the same server", () => {
  const origins = restored()
  const shared = ['a.2', 'a.3', 'b.1', undefined].map((origin) => origins.wasShared(origin, [['a', 2]]))
  expect(shared).toEqual([true, false, false, true])
})
