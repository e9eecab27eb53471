// An alarm that crashes its process would also crash each host that takes over. Tasks have the same problem, which
// `tasks/crash-guard.ts` solves.
//
// An actor has only one alarm, so the crashes can be counted in the actor's record. If the previous host never released
// the actor and the alarm was due, the next host increments the count. It commits the count with its claim, before any
// of the actor's code runs. The count is reset when `onAlarm` returns or throws, or the alarm is canceled.

import type { ActorRecord } from '../records/record.ts'
import type { ReportingHost } from '../runtime/problems.ts'
import { crashDelayMs, MAX_COPY_WAIT_MS, mayHaveCrashed } from '../tasks/crash-guard.ts'

/** Called before a claim is committed. Delays the alarm if it may have crashed the previous host. */
export function suspectAlarm(address: string, record: ActorRecord, { environment, problems }: ReportingHost): void {
  const { abandonedBy, alarmDueAt } = record
  if (abandonedBy === null || alarmDueAt === null) return
  const lostAt = Math.floor(environment.lockEndedAt(abandonedBy) ?? environment.wallClock())
  if (alarmDueAt > lostAt || !mayHaveCrashed(record, environment)) return

  const crashes = (record.alarmCrashes?.[0] ?? 0) + 1
  if (crashes === 1) {
    record.alarmCrashes = [crashes, environment.isOnlyCopy() ? lostAt + MAX_COPY_WAIT_MS : 0]
    return
  }

  const delayMs = crashDelayMs(address, '', crashes - 1)
  record.alarmCrashes = [crashes, lostAt + delayMs]
  problems.alarmCrashed(address, crashes, delayMs)
}
