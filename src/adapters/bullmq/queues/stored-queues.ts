// Parses stored entries, for a server that takes over.
import { getOrAdd } from '../../../base/maps.ts'
import { type EntryKind, parseEntryKey } from './entries.ts'
import type { QueueEvent } from './event-log.ts'
import type { Job } from './job.ts'
import { JobLog, type StoredRows } from './job-log.ts'
import { type ChildJob, type Deduplication, JobChildren, Queue, type QueueRecord, type Scheduler } from './queue.ts'
import type { QueueSteps } from './steps.ts'

/** A queue that is being restored, and the entries that can only be applied once all others are known. */
class StoredQueue {
  /** Its jobs are not in their lists yet. */
  readonly queue: Queue
  /** The `data` and `active` entries, which complete a job. */
  readonly jobFields: [id: string, fields: Partial<Job>][] = []
  readonly logs = new Map<string, StoredRows[]>()
  readonly eventBatches = new Map<number, QueueEvent[]>()

  constructor(key: string) {
    this.queue = new Queue(key)
  }

  /** Ignores unknown kinds, which a later version may have written. */
  add(kind: EntryKind, name: string, part: string, value: unknown): void {
    const { queue } = this
    if (kind === 'job') queue.jobs.set((value as Job).id, value as Job)
    else if (kind === 'data') this.jobFields.push([name, { data: value as string }])
    else if (kind === 'active') this.jobFields.push([name, value as Partial<Job>])
    else if (kind === 'log') getOrAdd(this.logs, name, () => []).push(value as StoredRows)
    else if (kind === 'child') getOrAdd(queue.children, name, () => new JobChildren()).set(part, value as ChildJob)
    else if (kind === 'deduplication') queue.deduplications.set(name, value as Deduplication)
    else if (kind === 'scheduler') queue.schedulers.set(name, value as Scheduler)
    else if (kind === 'events') this.eventBatches.set(Number(name), value as QueueEvent[])
    else if (kind === 'limiter') queue.limiter = value as Queue['limiter']
    else if (kind === 'queue') queue.load(value as QueueRecord)
  }

  /** Completes the jobs and their logs. */
  *assemble(): QueueSteps {
    for (const [id, fields] of this.jobFields) {
      Object.assign(this.queue.jobs.get(id) ?? {}, fields)
      yield
    }

    for (const [id, parts] of this.logs) {
      this.queue.logs.set(id, JobLog.restore(parts))
      yield
    }
  }
}

/** @param entries keys with their JSON values */
export function* parseEntries(
  entries: Iterable<readonly [key: string, json: string]>,
): QueueSteps<Iterable<Pick<StoredQueue, 'queue' | 'eventBatches'>>> {
  const queues = new Map<string, StoredQueue>()
  for (const [key, json] of entries) {
    const [kind, queueKey = '', name = '', part = ''] = parseEntryKey(key)
    if (kind === 'server') continue
    getOrAdd(queues, queueKey, () => new StoredQueue(queueKey)).add(kind, name, part, JSON.parse(json))
    yield
  }

  for (const queue of queues.values()) yield* queue.assemble()
  return queues.values()
}
