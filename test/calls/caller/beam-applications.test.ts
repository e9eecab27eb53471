import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { BeamApplication } from '../../../src/calls/caller/beam-applications.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it("an application's status is refreshed after 100 ms, and calls wait for it only after 250 ms", async () => {
  const [clock, onChange] = [new FakeClock(), vi.fn()]
  const ask = vi.fn(() => Promise.reject(new TsunagiError('ERR_NOCONNECTION', 'disconnected')))
  const application = new BeamApplication(atom('shop'), ask, clock, onChange)
  const seen: [checks: number, waits: boolean][] = []
  for (const ms of [0, 99, 1, 249, 250]) {
    clock.advance(ms)
    ask.mockClear()
    void application.refresh()
    const waits = application.refresh() !== undefined
    await turn()
    seen.push([ask.mock.calls.length, waits])
  }
  expect(seen.join(' ')).toBe('1,true 0,false 1,false 1,false 1,true')
  expect(onChange).toHaveBeenCalledOnce()
})
