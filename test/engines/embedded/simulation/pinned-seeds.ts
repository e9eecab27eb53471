/**
 * Every message draws random numbers, so a change to the messages makes a pinned seed run another schedule, and miss its
 * rare event. Each function here turns such a change off for one test.
 */
import { onTestFinished, vi } from 'vitest'
import { Log } from '../../../../src/engines/embedded/replication/log/log.ts'
import { RollCall } from '../../../../src/engines/embedded/replication/log/side-size.ts'

/** Makes followers rejoin when they receive an entry twice, as 0.9.0 nodes do. */
export function rejoinOnRepeats(): void {
  const spy = vi.spyOn(Log.prototype, 'skipRepeated').mockReturnValue(undefined)
  onTestFinished(() => spy.mockRestore())
}

/** Turns size records off. */
export function disableSizeRecords(): void {
  const spy = vi.spyOn(RollCall.prototype, 'restart').mockReturnValue()
  onTestFinished(() => spy.mockRestore())
}
