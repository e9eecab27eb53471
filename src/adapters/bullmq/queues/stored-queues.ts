// Parses stored entries, for a server that takes over.
import { getOrAdd } from '../../../base/maps.ts'
import { type EntryKind, parseEntryKey } from './entries.ts'
import type { QueueEvent } from './event-log.ts'
import type { Job } from './job.ts'
import type { StoredRows } from './job-log.ts'
import type { ChildJob, Deduplication, Queue, QueueRecord, Scheduler } from './queue.ts'
import type { QueueSteps } from './steps.ts'

/** The parsed entries of one queue. */
export class StoredQueue {
  /** A job whose data is stored separately has no `data` here. */
  readonly jobs = new Map<string, Job>()
  readonly data = new Map<string, string>()
  readonly active = new Map<string, Partial<Job>>()
  readonly logs = new Map<string, StoredRows[]>()
  /** By the parent's id, then by the child's key. */
  readonly children = new Map<string, Map<string, ChildJob>>()
  readonly deduplications = new Map<string, Deduplication>()
  readonly schedulers = new Map<string, Scheduler>()
  readonly eventBatches = new Map<number, QueueEvent[]>()
  record: QueueRecord | undefined
  limiter: Queue['limiter'] | undefined

  /** Ignores unknown kinds, which a later version may have written. */
  add(kind: EntryKind, name: string, part: string, value: unknown): void {
    if (kind === 'job') this.jobs.set((value as Job).id, value as Job)
    else if (kind === 'data') this.data.set(name, value as string)
    else if (kind === 'active') this.active.set(name, value as Partial<Job>)
    else if (kind === 'log') getOrAdd(this.logs, name, () => []).push(value as StoredRows)
    else if (kind === 'child') getOrAdd(this.children, name, () => new Map()).set(part, value as ChildJob)
    else if (kind === 'deduplication') this.deduplications.set(name, value as Deduplication)
    else if (kind === 'scheduler') this.schedulers.set(name, value as Scheduler)
    else if (kind === 'events') this.eventBatches.set(Number(name), value as QueueEvent[])
    else if (kind === 'limiter') this.limiter = value as Queue['limiter']
    else if (kind === 'queue') this.record = value as QueueRecord
  }

  /** Completes each job with its `data` and `active` entries. */
  *assembleJobs(): QueueSteps {
    for (const [id, data] of this.data) {
      const job = this.jobs.get(id)
      if (job !== undefined) job.data = data
      yield
    }

    for (const [id, fields] of this.active) {
      Object.assign(this.jobs.get(id) ?? {}, fields)
      yield
    }
  }
}

/** Returns the entries by queue. @param entries keys with their JSON values */
export function* parseEntries(
  entries: Iterable<readonly [key: string, json: string]>,
): QueueSteps<Map<string, StoredQueue>> {
  const queues = new Map<string, StoredQueue>()
  for (const [key, json] of entries) {
    const [kind, queueKey = '', name = '', part = ''] = parseEntryKey(key)
    if (kind === 'server') continue
    getOrAdd(queues, queueKey, () => new StoredQueue()).add(kind, name, part, JSON.parse(json))
    yield
  }

  for (const queue of queues.values()) yield* queue.assembleJobs()
  return queues
}
