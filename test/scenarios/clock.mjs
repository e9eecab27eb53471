import { setTimeout as sleep } from 'node:timers/promises'

/** Milliseconds on a monotonic clock that all processes on a machine share. */
export const now = () => Number(process.hrtime.bigint()) / 1e6

/** Waits for a condition. Returns whether it came true in time. */
export async function until(condition, patience = 30_000) {
  for (const end = now() + patience; now() < end; await sleep(50)) if (await condition()) return true
  return false
}
