// Like a task (see `tasks/crash-guard.ts`), an alarm that crashes its process would do the same on each next host.
//
// An actor has only one alarm, so its claim can carry the evidence: a host that takes over an abandoned actor whose alarm
// was due counts a crash, in the commit that precedes any code. The count ends when a run does, or with the alarm.
import type { ReportingHost } from './problems.ts'
import type { ActorRecord } from './record.ts'
import { crashDelayMs, MAX_COPY_WAIT_MS } from './tasks/crash-guard.ts'

/** Called before a claim is committed. Delays the alarm if it may have crashed the previous host. */
export function suspectAlarm(address: string, record: ActorRecord, { environment, problems }: ReportingHost): void {
  const { abandonedBy, alarmDueAt, owner } = record
  if (abandonedBy === null || abandonedBy === owner || alarmDueAt === null) return
  const lostAt = Math.floor(environment.lockEndedAt(abandonedBy) ?? environment.wallClock())
  if (alarmDueAt > lostAt) return

  const crashes = (record.alarmCrashes?.[0] ?? 0) + 1
  if (crashes === 1) {
    record.alarmCrashes = [crashes, environment.isOnlyCopy() ? lostAt + MAX_COPY_WAIT_MS : 0]
    return
  }

  const delayMs = crashDelayMs(address, '', crashes - 1)
  record.alarmCrashes = [crashes, lostAt + delayMs]
  problems.alarmCrashed(address, crashes, delayMs)
}
