// Decides which version wins when both sides of a partition have a job or a scheduler. When in doubt, the job runs.
import type { Job } from './job.ts'
import type { Origins } from './origins.ts'
import type { Scheduler } from './queue.ts'

export function isFinished({ place }: Job): boolean {
  return place === 'completed' || place === 'failed'
}

/** Whether two jobs with the same id are versions of one job. */
export function isSameJob(own: Job, other: Job): boolean {
  // Both sides create a scheduler's jobs independently, with ids that contain the due time.
  if (own.repeatJobKey !== undefined && own.repeatJobKey === other.repeatJobKey) return true
  if (own.origin !== undefined || other.origin !== undefined) return own.origin === other.origin
  return own.timestamp === other.timestamp && own.name === other.name
}

/**
 * Whether the other side's version of a job replaces this side's. The version that has progressed further wins. In a
 * tie, the other side wins, because only its version is known to have changed.
 *
 * @param hasRunEnded whether the other side saw the end of the very run that is active on this side
 */
export function isFurtherAlong(other: Job, own: Job, hasRunEnded: boolean): boolean {
  const extraReruns = (other.reruns ?? 0) - (own.reruns ?? 0)
  if (extraReruns !== 0) return extraReruns > 0
  if (own.place === 'completed') return false
  if (other.place === 'completed') return true

  const extraAttempts = (other.attemptsStarted ?? 0) - (own.attemptsStarted ?? 0)
  if (own.place === 'active') return hasRunEnded || other.token === own.token || extraAttempts > 0
  if (isFinished(own) || isFinished(other)) return !isFinished(own)
  if (extraAttempts !== 0) return extraAttempts > 0
  return other.place !== 'waiting-children' || own.place === 'waiting-children'
}

/**
 * Whether the other side's version of a scheduler replaces this side's. An upsert or a removal wins over a scheduler
 * that has merely advanced.
 *
 * @param hasNextJob whether the other side's changes include its scheduler's next job, without which it would stop
 */
export function isNewerScheduler(
  other: Scheduler,
  own: Scheduler | undefined,
  origins: Origins,
  hasNextJob: boolean,
): boolean {
  if (own !== undefined && own.origin === other.origin) return other.next > own.next
  return !origins.hasSeen(other.origin) && (own === undefined || hasNextJob)
}
