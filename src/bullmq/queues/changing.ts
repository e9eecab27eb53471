// Operations that modify individual jobs or a queue's settings.

import type { JobProgress } from 'bullmq'
import { getOrAdd } from '../../base/maps.ts'
import { freeDeduplication, liveDeduplication } from './deduplication.ts'
import { JobLog } from './job-log.ts'
import { type Operation, QueueError } from './operation.ts'

export function updateData(at: Operation, id: string, data = '{}'): void {
  const job = at.job(id, 'updateData')
  const before = job.data
  job.data = data
  at.saveData(job, before)
}

export function updateProgress(at: Operation, id: string, progress?: JobProgress): void {
  const job = at.job(id, 'updateProgress')
  job.progress = progress ?? 0
  at.save(job)
  at.emit('progress', { jobId: id, data: JSON.stringify(progress ?? null) })
}

/** Log rows are stored in chunks, and a chunk must stay within the store's size limit. */
const LONGEST_ROW = 1024 * 1024

/** Appends a row to a job's log, and returns the number of rows. */
export function addLog(at: Operation, id: string, row: string, keep?: number): number {
  at.job(id, 'addLog')
  if (row.length > LONGEST_ROW) {
    throw new QueueError(-1, `a job log row of ${row.length} characters is too long: the limit is ${LONGEST_ROW}`)
  }

  const { logs } = at.queue
  const log = getOrAdd(logs, id, () => new JobLog())
  const parts = log.add(row)
  at.saveLog(id, keep ? [...parts, ...log.trim(keep)] : parts)
  return log.rows.length
}

export function clearLogs(at: Operation, id: string, keep = 0): void {
  const { logs } = at.queue
  const parts = logs.get(id)?.trim(keep) ?? []
  if (keep === 0) logs.delete(id)
  at.saveLog(id, parts)
}

export function changeDelay(at: Operation, id: string, delay: number): void {
  const job = at.job(id, 'changeDelay', 'delayed')
  at.take(job)
  job.delay = delay || undefined
  at.postpone(job, at.now + Math.max(0, delay))
}

export function changePriority(at: Operation, id: string, priority = 0, isFirst = false): void {
  const job = at.job(id, 'changePriority')
  job.priority = priority || undefined
  if (job.place !== 'wait' && job.place !== 'prioritized') return at.save(job)
  at.take(job)
  at.place(job, priority ? 'prioritized' : 'wait', priority, isFirst)
  at.wake()
}

/** Moves a delayed job to the waiting list immediately. */
export function promote(at: Operation, id: string): void {
  const job = at.queue.jobs.get(id)
  if (job?.place !== 'delayed') throw new QueueError(-3, `Job ${id} is not in the delayed state. promote`)
  at.promote(job)
}

/** Promotes up to `count` delayed jobs. Returns 1 if more remain. */
export function promoteJobs(at: Operation, count = 1000): number {
  const { delayed } = at.queue.lines
  for (const job of delayed.slice(0, count - 1)) {
    at.take(job)
    at.enqueueUnprioritized(job, false, 'delayed')
  }
  return delayed.size > 0 ? 1 : 0
}

export function removeDeduplicationKey(at: Operation, id: string, jobId: string): number {
  return getDeduplicationJobId(at, id) === jobId ? deleteDeduplicationKey(at, id) : 0
}

export function deleteDeduplicationKey(at: Operation, id: string): number {
  if (liveDeduplication(at, id) === undefined) return 0
  freeDeduplication(at, id)
  return 1
}

export function getDeduplicationJobId(at: Operation, id: string): string | null {
  return liveDeduplication(at, id)?.jobId ?? null
}

// --- Queue settings ---

export function pause(at: Operation, isPaused: boolean): void {
  const { meta } = at.queue
  if (isPaused) meta.paused = '1'
  else delete meta.paused
  at.saveQueue()
  at.emit(isPaused ? 'paused' : 'resumed')
  at.wakeAll()
}

/** Sets metadata fields, and returns the number of fields that did not exist before. */
export function setQueueMeta(at: Operation, values: Readonly<Record<string, string | number>>): number {
  const { meta } = at.queue
  const changed = Object.entries(values).filter(([name, value]) => meta[name] !== `${value}`)
  const fresh = changed.filter(([name]) => meta[name] === undefined)
  for (const [name, value] of changed) meta[name] = `${value}`
  if (changed.length > 0) at.saveQueue()
  at.wakeAll()
  return fresh.length
}

export function getQueueMeta({ queue }: Operation): Record<string, string> {
  return queue.meta
}

export function getQueueMetaFields({ queue }: Operation, fields: readonly string[]): (string | null)[] {
  return fields.map((field) => queue.meta[field] ?? null)
}

export function removeQueueMetaFields(at: Operation, fields: readonly string[]): number {
  const { meta } = at.queue
  const known = fields.filter((field) => meta[field] !== undefined)
  for (const field of known) delete meta[field]
  if (known.length > 0) at.saveQueue()
  at.wakeAll()
  return known.length
}

export function trimEvents({ queue }: Operation, max: number): number {
  return queue.events.trim(max)
}

export function publishEvent(at: Operation, fields: Readonly<Record<string, string | number>>): string {
  return at.publish(Object.entries(fields).flatMap(([name, value]) => [name, `${value}`]))
}
