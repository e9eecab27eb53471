import { expect, it, vi } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { WriteFailures } from '../../../src/store/engine/write-failures.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('logs writes that keep failing once a minute', () => {
  const clock = new FakeClock()
  const error = vi.fn()
  const context = { clock, host: { conditions: new Conditions(clock) }, logger: { error }, name: 'shop' }
  const failures = new WriteFailures(context as unknown as EngineContext)
  function failFor(seconds: number): void {
    for (let i = 0; i < seconds; i++) {
      clock.advance(1000)
      failures.failed(new StoreError('ERR_STORE_REFUSED', 'out of memory'))
    }
  }

  failFor(60)
  expect(error).toHaveBeenCalledExactlyOnceWith({ store: 'shop' }, expect.stringContaining('out of memory'))
  failFor(60)
  expect(error).toHaveBeenCalledTimes(2)
})
