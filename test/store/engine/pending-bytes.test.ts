/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { PendingBytes } from '../../../src/store/engine/pending-bytes.ts'
import { randomRuns, sum, takeAny } from '../../support/random-runs.ts'

vi.mock('../../../src/base/heap.ts', () => ({ heapLimitBytes: () => 64 * 2 ** 20 }))

const LIMIT_BYTES = 32 * 2 ** 20

it('only pending writes count toward the limit, whether the others have succeeded, failed or thrown', async () => {
  for (const random of randomRuns(5)) {
    const limiter = new PendingBytes()
    const pending: { bytes: number; settle(): Promise<unknown> }[] = []

    for (let i = 0; i < 60; i++) {
      if (random.chance(0.3)) await takeAny(random, pending)?.settle()
      const bytes = (LIMIT_BYTES / 8) * (1 + random.below(3))
      const fits = sum(pending.map(({ bytes }) => bytes)) + bytes <= LIMIT_BYTES
      if (fits && random.chance(0.2)) {
        expect(() => limiter.track(bytes, () => expect.unreachable('invalid'))).toThrow('invalid')
        continue
      }

      const write = deferred()
      let isSubmitted = false
      const submit = (): Promise<void> => {
        isSubmitted = true
        return write.promise
      }
      const outcome = (async () => limiter.track(bytes, submit))().catch((error) => error.code)
      expect(isSubmitted).toBe(fits)
      const settle = (): Promise<unknown> => {
        if (random.chance(0.5)) write.resolve()
        else write.reject(new Error('failed'))
        return outcome
      }
      if (fits) pending.push({ bytes, settle })
      else expect(await outcome).toBe('ERR_LIMIT')
    }
  }
})
