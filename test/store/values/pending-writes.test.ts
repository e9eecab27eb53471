/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { maxPendingWrites, PendingWrites } from '../../../src/store/values/pending-writes.ts'

vi.mock('../../../src/base/heap.ts', () => ({ heapLimitBytes: () => 64 * 2 ** 20 }))

const REFUSAL = expect.objectContaining({ code: 'ERR_LIMIT' })

it("stores share the heap, but one store's backlog does not stop another", async () => {
  const [stalled, other, outage] = [new PendingWrites(), new PendingWrites(), deferred()]
  const write = (store: PendingWrites) => store.track(() => outage.promise)
  for (let i = 0; i < maxPendingWrites(); i++) void write(stalled)
  expect(() => write(stalled)).toThrow(REFUSAL)

  for (let i = 0; i < 1000; i++) void write(other)
  expect(() => write(other)).toThrow(REFUSAL)

  outage.resolve()
  await outage.promise
  await write(stalled)
})
