// Operations that modify individual jobs or a queue's settings.

import type { JobProgress } from 'bullmq'
import { getOrAdd } from '../../../base/maps.ts'
import { freeDeduplication, liveDeduplication } from './deduplication.ts'
import { JobLog } from './job-log.ts'
import { QueueError, type QueueOperation } from './operation.ts'

export function updateData(op: QueueOperation, id: string, data = '{}'): void {
  const job = op.job(id, 'updateData')
  const before = job.data
  job.data = data
  op.saveData(job, before)
}

export function updateProgress(op: QueueOperation, id: string, progress?: JobProgress): void {
  const job = op.job(id, 'updateProgress')
  job.progress = progress ?? 0
  op.save(job)
  op.emit('progress', { jobId: id, data: JSON.stringify(progress ?? null) })
}

/** Log rows are stored in chunks, and a chunk must stay within the store's size limit. */
const MAX_LOG_ROW_CHARS = 1024 * 1024

/** Appends a row to a job's log, and returns the number of rows. */
export function addLog(op: QueueOperation, id: string, row: string, keep?: number): number {
  op.job(id, 'addLog')
  if (row.length > MAX_LOG_ROW_CHARS) {
    throw new QueueError(-1, `a job log row of ${row.length} characters is too long: the limit is ${MAX_LOG_ROW_CHARS}`)
  }

  const { logs } = op.queue
  const log = getOrAdd(logs, id, () => new JobLog())
  const parts = log.add(row)
  op.saveLog(id, keep ? [...parts, ...log.trim(keep)] : parts)
  return log.rows.length
}

export function clearLogs(op: QueueOperation, id: string, keep = 0): void {
  const { logs } = op.queue
  const parts = logs.get(id)?.trim(keep) ?? []
  if (keep === 0) logs.delete(id)
  op.saveLog(id, parts)
}

export function changeDelay(op: QueueOperation, id: string, delay: number): void {
  const job = op.job(id, 'changeDelay', 'delayed')
  op.removeFromList(job)
  job.delay = delay || undefined
  op.delayUntil(job, op.now + Math.max(0, delay))
}

export function changePriority(op: QueueOperation, id: string, priority = 0, isFirst = false): void {
  const job = op.job(id, 'changePriority')
  job.priority = priority || undefined
  if (job.place !== 'wait' && job.place !== 'prioritized') return op.save(job)
  op.removeFromList(job)
  op.addToList(job, priority ? 'prioritized' : 'wait', priority, isFirst)
  op.wake()
}

/** Moves a delayed job to the waiting list immediately. */
export function promote(op: QueueOperation, id: string): void {
  const job = op.queue.jobs.get(id)
  if (job?.place !== 'delayed') throw new QueueError(-3, `Job ${id} is not in the delayed state. promote`)
  op.promote(job)
}

/** Promotes up to `count` delayed jobs. Returns 1 if more remain. */
export function promoteJobs(op: QueueOperation, count = 1000): number {
  const { delayed } = op.queue.lists
  for (const job of delayed.slice(0, count - 1)) {
    op.removeFromList(job)
    op.enqueueUnprioritized(job, false, 'delayed')
  }
  return delayed.size > 0 ? 1 : 0
}

export function removeDeduplicationKey(op: QueueOperation, id: string, jobId: string): number {
  return getDeduplicationJobId(op, id) === jobId ? deleteDeduplicationKey(op, id) : 0
}

export function deleteDeduplicationKey(op: QueueOperation, id: string): number {
  if (liveDeduplication(op, id) === undefined) return 0
  freeDeduplication(op, id)
  return 1
}

export function getDeduplicationJobId(op: QueueOperation, id: string): string | null {
  return liveDeduplication(op, id)?.jobId ?? null
}

// --- Queue settings ---

export function pause(op: QueueOperation, isPaused: boolean): void {
  const { meta } = op.queue
  if (isPaused) meta.paused = '1'
  else delete meta.paused
  op.saveQueue()
  op.emit(isPaused ? 'paused' : 'resumed')
  op.wakeAll()
}

/** Sets metadata fields, and returns the number of fields that did not exist before. */
export function setQueueMeta(op: QueueOperation, values: Readonly<Record<string, string | number>>): number {
  const { meta } = op.queue
  const changed = Object.entries(values).filter(([name, value]) => meta[name] !== `${value}`)
  const fresh = changed.filter(([name]) => meta[name] === undefined)
  for (const [name, value] of changed) meta[name] = `${value}`
  if (changed.length > 0) op.saveQueue()
  op.wakeAll()
  return fresh.length
}

export function getQueueMeta({ queue }: QueueOperation): Record<string, string> {
  return queue.meta
}

export function getQueueMetaFields({ queue }: QueueOperation, fields: readonly string[]): (string | null)[] {
  return fields.map((field) => queue.meta[field] ?? null)
}

export function removeQueueMetaFields(op: QueueOperation, fields: readonly string[]): number {
  const { meta } = op.queue
  const known = fields.filter((field) => meta[field] !== undefined)
  for (const field of known) delete meta[field]
  if (known.length > 0) op.saveQueue()
  op.wakeAll()
  return known.length
}

export function trimEvents({ queue }: QueueOperation, max: number): number {
  return queue.events.trim(max)
}

export function publishEvent(op: QueueOperation, fields: Readonly<Record<string, string | number>>): string {
  return op.publish(Object.entries(fields).flatMap(([name, value]) => [name, `${value}`]))
}
