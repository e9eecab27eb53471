// An actor's one alarm. The context's `alarm` is the time that the actor's code sees, and the record's `alarm` is that time
// after the last successful turn. `host/alarms.ts` decides when to wake an actor.
import { isPromiseLike } from '../../base/promise-like.ts'
import type { ActorRecord } from '../records/record.ts'
import type { HostedActor } from '../runtime/hosted-class.ts'
import type { Host, LiveActor } from '../runtime/live-actor.ts'
import { MISTAKES } from '../runtime/mistakes.ts'
import { START, type Turn } from '../runtime/turn.ts'
import { crashDelayMs, MAX_COPY_WAIT_MS, mayHaveCrashed } from '../tasks/crash-guard.ts'
import type { HostedContext } from './hosted-context.ts'

export interface AlarmOwner extends LiveActor {
  readonly context: HostedContext
  readonly instance: HostedActor | undefined
}

/** Runs `onAlarm` if the alarm is due, and then returns the next alarm's time or null. Called within a turn. */
export function fireAlarm({ context, host, instance, record, runner }: AlarmOwner): unknown {
  const turn = runner.running as Turn
  const dueAt = record.alarmDueAt
  if (dueAt === null || dueAt > host.environment.wallClock()) return record.repairAlarm()

  context.alarm = null
  turn.firesAlarm = true
  const result = instance?.onAlarm(record.alarmFailures + 1)
  return isPromiseLike(result) ? result.then(() => context.alarm) : context.alarm
}

/** Passes the alarm of a successful turn to the record. */
export function keepAlarm({ address, context: { alarm }, host, record, type }: AlarmOwner, turn: Turn): void {
  if (record.alarmFailures > 0 && (turn.firesAlarm || alarm !== record.alarm)) {
    record.alarmFailures = 0
    host.problems.alarmRecovered(address)
  }
  if (record.alarmCrashes !== undefined && (turn.firesAlarm || alarm === null)) {
    record.alarmCrashes = undefined
    host.problems.alarmRecovered(address)
  }
  if (turn.name === START && record.alarm !== null && alarm !== null) {
    // If a due alarm moves past the next idle stop, the next start finds it due again.
    const now = host.environment.wallClock()
    if (record.alarm <= now && alarm - now >= type.idleTimeout) host.problems.warnOnce(address, MISTAKES.postponedAlarm)
  }
  record.alarm = alarm
}

/** Restores the alarm after a failed turn. If the turn has run `onAlarm`, the failure is stored. */
export function rollBackAlarm({ context, record }: AlarmOwner, turn: Turn): void {
  context.alarm = record.alarm
  if (!turn.firesAlarm) return
  record.alarmCrashes = undefined
  record.alarmFailures++
  record.save()
}

/**
 * Delays an alarm that may have crashed the previous host, because it would also crash each host that takes over.
 * Tasks have the same problem, which `tasks/crash-guard.ts` solves.
 *
 * An actor has only one alarm, so the crashes can be counted in the actor's record. If the previous host never released
 * the actor and the alarm was due, the next host increments the count. It commits the count with its claim, before any
 * of the actor's code runs. The count is reset when `onAlarm` returns or throws, or the alarm is canceled.
 */
export function suspectAlarm(address: string, record: ActorRecord, { environment, problems }: Host): void {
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
