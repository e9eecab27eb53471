import { onTestFinished, vi } from 'vitest'
import { RollCall } from '../../../../src/engines/mesh/replication/log/side-size.ts'

/**
 * Turns size records off for one test. Every message draws random numbers, so a seed that was pinned without these
 * records would otherwise run another schedule, and miss its rare event.
 */
export function disableSizeRecords(): void {
  const spy = vi.spyOn(RollCall.prototype, 'restart').mockReturnValue()
  onTestFinished(() => spy.mockRestore())
}
