// After a partition, the store keeps one side's state and passes the other side's changes to the queue server. This file
// merges them job by job, so that every acknowledged job runs at least once.
//
// Requests are served between the steps of a merge, and a merge that a crash interrupts is repeated from the start. So
// each step leaves the queues consistent, reads the current state, and is idempotent.
import { addFollowUp, endDeduplication } from './adding.ts'
import type { Job } from './job.ts'
import { hasAutomaticId, hasIssued, replacementId, skipPast } from './job-ids.ts'
import { JobLog } from './job-log.ts'
import { appendLogs, putJob, retireId, setParent, settleDependency, withReplacementId } from './merge-jobs.ts'
import { isFinished, isFurtherAlong, isNewerScheduler, isSameJob } from './merge-rules.ts'
import { QueueOperation } from './operation.ts'
import type { OriginVector } from './origins.ts'
import { jobKey, waitingParent } from './parents.ts'
import { type ChildJob, type Deduplication, isExpired, type Scheduler } from './queue.ts'
import type { Queues } from './queues.ts'
import { SortedJobList } from './sorted-job-list.ts'
import type { QueueSteps } from './steps.ts'
import { parseEntries, type StoredQueue } from './stored-queues.ts'

/** The number of jobs that a merge has changed, by the kind of change. */
export interface MergeSummary {
  added: number
  updated: number
  removed: number
  /** Jobs of either side that got a replacement id. */
  renamed: number
}

/** The state that the queues of one merge share, because flows span queues. */
interface MergeContext {
  readonly queues: Queues
  readonly summary: MergeSummary
  /** The other side's origin vector, if a new server started there during the partition. */
  readonly vector: OriginVector | undefined
  /** The other side's changes, by queue. */
  readonly others: ReadonlyMap<string, StoredQueue>
  /** The other side's jobs that get a replacement id, by their old keys. */
  readonly renamed: Map<string, { readonly queueKey: string; readonly id: string }>
  /** The dependencies to settle once all jobs are in place. */
  readonly dependencies: (readonly [parentKey: string, childKey: string])[]
  readonly onError: (error: unknown) => void
}

/**
 * Merges what the losing side of a partition wrote or deleted.
 *
 * @param changes keys with their JSON values. An undefined value is a deletion of an entry that this side had not changed
 * @param onError called for each item that could not be merged. The merge continues with the next item
 */
export function* mergeChanges(
  queues: Queues,
  changes: Iterable<readonly [key: string, json: string | undefined]>,
  onError: (error: unknown) => void,
): QueueSteps<MergeSummary> {
  const { queues: others, server } = yield* parseEntries(changes)
  const vector = server?.origins
  const summary = { added: 0, updated: 0, removed: 0, renamed: 0 }
  const context: MergeContext = { queues, summary, vector, others, renamed: new Map(), dependencies: [], onError }
  const merges = Array.from(others, ([key, other]) => new QueueMerge(context, key, other))

  for (const merge of merges) yield* merge.plan()
  // Dependencies and parents come first, because a child can run as soon as it is added.
  for (const merge of merges) yield* merge.mergeParents()
  for (const merge of merges) yield* merge.mergeRest()

  yield* forEach(context, context.dependencies, ([parentKey, childKey]) => {
    const parent = queues.find(parentKey)
    if (parent !== undefined) settleDependency(operationOn(queues, parent.queue.key), parentKey, childKey)
  })
  return summary
}

function operationOn(queues: Queues, key: string): QueueOperation {
  return new QueueOperation(queues, queues.get(key), { now: queues.now(), client: '' })
}

/** Runs one step per item. */
function* forEach<T>({ onError }: MergeContext, items: Iterable<T>, step: (item: T) => void): QueueSteps {
  for (const item of items) {
    try {
      step(item)
    } catch (error) {
      onError(error)
    }
    yield
  }
}

/** Merges the other side's changes to one queue. */
class QueueMerge {
  readonly #context: MergeContext
  readonly #key: string
  readonly #other: StoredQueue
  /** The other side's jobs to merge, in order and with their final ids. */
  readonly #incoming = new SortedJobList()
  /** For each of the other side's job ids: the job's final id, or undefined if the job is left out. */
  readonly #finalIds = new Map<string, string | undefined>()
  /**
   * The final ids of the incoming jobs that this side already had, for example from an interrupted merge. Workers can
   * finish and remove these jobs between two steps.
   */
  readonly #knownIds = new Set<string>()
  /** The next jobs of the schedulers that the other side changed. They are merged only with their scheduler. */
  readonly #scheduledIds = new Set<string>()
  /** The fields of the last `completed` or `failed` event that the other side stored, by job id. */
  readonly #finalEvents = new Map<string, string[]>()

  constructor(context: MergeContext, key: string, other: StoredQueue) {
    this.#context = context
    this.#key = key
    this.#other = other
  }

  /** Looks the queue up for each step, because a sweep can replace an unused queue between two steps. */
  get #op(): QueueOperation {
    return operationOn(this.#context.queues, this.#key)
  }

  /** Merges the settings and schedulers, and decides on the id of each job. */
  *plan(): QueueSteps {
    const context = this.#context
    const other = this.#other
    // Sides with a common history use separate ids. Unrelated sides have both counted from 1.
    const isUnrelated = context.vector !== undefined && context.queues.origins.isUnrelatedTo(context.vector)
    const lastId = isUnrelated ? this.#op.queue.lastId : 0

    yield* forEach(context, [other], () => this.#mergeSettings())
    yield* forEach(context, this.#deleted('scheduler'), (id) => this.#op.setScheduler(id, undefined))
    yield* forEach(context, other.schedulers, ([id, scheduler]) => this.#mergeScheduler(id, scheduler))
    yield* forEach(context, other.jobs.values(), (job) => this.#planJob(job, lastId))
    yield* forEach(context, other.active, ([id, fields]) => this.#planActive(id, fields))
    yield* forEach(context, other.eventBatches.values(), (events) => {
      for (const [, fields] of events) {
        const [, event, , id = ''] = fields
        if (event === 'completed' || event === 'failed') this.#finalEvents.set(id, fields)
      }
    })
  }

  /** Merges the dependencies, and the jobs that wait for them. */
  *mergeParents(): QueueSteps {
    const context = this.#context

    yield* forEach(context, this.#deleted('deduplication'), (id) => this.#op.setDeduplication(id, undefined))
    for (const [parentId, children] of this.#other.children) {
      yield* forEach(context, children, ([key, child]) => this.#mergeChild(parentId, key, child))
    }
    for (const [parentId, keys] of this.#other.deleted.get('child') ?? []) {
      yield* forEach(context, keys, (key) => this.#mergeChild(parentId, key, undefined))
    }
    yield* forEach(context, this.#incoming, (job) => {
      if (job.place === 'waiting-children') this.#mergeJob(job)
    })
  }

  *mergeRest(): QueueSteps {
    const context = this.#context

    yield* forEach(context, this.#deleted('job'), (id) => this.#removeJob(id))
    yield* forEach(context, this.#incoming, (job) => {
      if (job.place !== 'waiting-children') this.#mergeJob(job)
    })
    yield* forEach(context, this.#other.logs, ([oldId, parts]) => {
      const op = this.#op
      const id = this.#finalId(oldId)
      if (id === undefined || !op.queue.jobs.has(id)) return
      appendLogs(op, id, (op.queue.logs.get(id) ?? new JobLog()).findMissing(parts))
    })
    yield* forEach(context, this.#other.deduplications, ([id, entry]) => this.#mergeDeduplication(id, entry))
    this.#op.wakeAll()
  }

  #deleted(kind: 'job' | 'scheduler' | 'deduplication'): Iterable<string> {
    return this.#other.deleted.get(kind)?.keys() ?? []
  }

  /** A job that the other side has not changed keeps its id. */
  #finalId(id: string): string | undefined {
    return this.#finalIds.has(id) ? this.#finalIds.get(id) : id
  }

  #mergeSettings(): void {
    const op = this.#op
    const { queue } = op
    const { limiter, record } = this.#other

    if (record !== undefined) {
      const [, metrics, reservedIds] = record
      const wasPaused = queue.isPaused
      queue.mergeMeta(record)
      if (queue.isPaused !== wasPaused) op.emit(wasPaused ? 'resumed' : 'paused')

      for (const type of ['completed', 'failed'] as const) {
        const metric = metrics[type]
        if (metric !== undefined && metric.count > (queue.metrics[type]?.count ?? 0)) queue.metrics[type] = metric
      }
      skipPast(queue, reservedIds)
      op.saveQueue()
    }

    // The stricter window applies.
    if (limiter !== undefined && limiter.until > op.now) {
      const own = queue.limiter.until > op.now ? queue.limiter : limiter
      queue.limiter = { count: Math.max(own.count, limiter.count), until: Math.max(own.until, limiter.until) }
      op.saveLimiter()
    }
  }

  /** A scheduler and its next job come from the same side, so that exactly one chain of jobs continues. */
  #mergeScheduler(id: string, scheduler: Scheduler): void {
    const op = this.#op
    const { jobs, schedulers } = op.queue
    const { active, jobs: otherJobs } = this.#other
    const own = schedulers.get(id)
    const changed = otherJobs.get(scheduler.jobId)
    const next = changed?.data === undefined ? undefined : changed

    if (!isNewerScheduler(scheduler, own, op.queues.origins, next !== undefined)) {
      if (next?.attemptsStarted === undefined) this.#scheduledIds.add(scheduler.jobId)
      if (own !== undefined && own.origin !== scheduler.origin) this.#scheduledIds.add(own.jobId)
      return
    }

    // If the other side has started this side's next job, that job is merged like any other.
    const superseded = own && !otherJobs.has(own.jobId) && !active.has(own.jobId) ? jobs.get(own.jobId) : undefined
    if (superseded !== undefined && superseded.attemptsStarted === undefined) op.remove(superseded)

    op.setScheduler(id, scheduler)
    this.#scheduledIds.add(scheduler.jobId)
    if (next !== undefined) putJob(op, { ...next }, jobs.get(next.id))
  }

  /** @param lastId the last id that this side handed out, or 0 if the other side cannot have reused its ids */
  #planJob(job: Job, lastId: number): void {
    if (this.#scheduledIds.has(job.id)) return

    const planned = this.#resolveId(job, lastId)
    this.#finalIds.set(job.id, planned?.id)
    if (planned === undefined) return

    this.#incoming.add(planned)
    const own = this.#op.queue.jobs.get(planned.id)
    if (own !== undefined && (own.reruns ?? 0) >= (job.reruns ?? 0)) this.#knownIds.add(planned.id)

    if (planned.id === job.id) return
    this.#context.renamed.set(jobKey(this.#op, job.id), { queueKey: this.#key, id: planned.id })
    this.#context.summary.renamed++
  }

  /** Returns the job with its final id, or undefined if the job is left out. */
  #resolveId(job: Job, lastId: number): Job | undefined {
    const op = this.#op
    const { origins } = op.queues
    const own = op.queue.jobs.get(job.id)
    if (own !== undefined && isSameJob(own, job)) return job
    if (op.queue.jobs.has(replacementId(job))) return withReplacementId(job)

    // This side had the job and removed it. Long data that is missing from the changes also predates the partition.
    if (job.data === undefined || (origins.hasSeen(job.origin) && job.reruns === undefined)) return undefined

    if (!hasAutomaticId(job)) {
      // The application uses one id for both jobs, so the later job replaces the earlier one.
      if (own !== undefined && own.timestamp > job.timestamp) return undefined
      if (own !== undefined) this.#discard(op, own)
      return job
    }

    // An id that both sides handed out is retired, so that neither side's callers get the other side's job.
    if (own !== undefined) {
      retireId(op, own)
      this.#context.summary.renamed++
    }
    return own !== undefined || hasIssued(lastId, Number(job.id)) ? withReplacementId(job) : job
  }

  /** Taking a job writes only an `active` entry, so the job's other fields come from this side's copy. */
  #planActive(id: string, fields: Partial<Job>): void {
    const own = this.#op.queue.jobs.get(id)
    if (own === undefined || own.origin !== fields.origin || this.#other.jobs.has(id)) return
    if (!this.#scheduledIds.has(id)) this.#incoming.add({ ...own, ...fields })
  }

  #mergeChild(oldParentId: string, oldKey: string, child: ChildJob | undefined): void {
    const op = this.#op
    const parentId = this.#finalId(oldParentId)
    if (parentId === undefined) return
    const isParentNew = this.#finalIds.has(oldParentId) && !this.#knownIds.has(parentId)
    if (!isParentNew && !op.queue.jobs.has(parentId)) return

    const renamed = this.#context.renamed.get(oldKey)
    const key = renamed === undefined ? oldKey : `${renamed.queueKey}:${renamed.id}`
    const state = op.queue.children.get(parentId)?.stateOf(key) ?? 'unprocessed'
    // A deleted dependency is only settled: if its parent survives the merge, the parent still needs the child's result.
    if (child !== undefined && (state === 'unprocessed' || child[0] === 'processed')) op.setChild(parentId, key, child)
    this.#context.dependencies.push([jobKey(op, parentId), key])
  }

  #mergeJob(incoming: Job): void {
    const op = this.#op
    const { dependencies, renamed, summary } = this.#context
    const own = op.queue.jobs.get(incoming.id)
    // A copy, because `incoming` must keep its position in `#incoming`.
    const job = { ...incoming }

    if (own === undefined) {
      // A job that this side knows can have been removed since it was planned.
      if (job.data === undefined || (op.queues.origins.hasSeen(job.origin) && job.reruns === undefined)) return
      if (this.#knownIds.has(job.id) && waitingParent(op, job) === undefined) return
    } else {
      const hasRunEnded = this.#other.deleted.get('active')?.has(job.id) === true
      if (!isSameJob(own, job) || !isFurtherAlong(job, own, hasRunEnded)) return
      job.data ??= own.data
      job.parent ??= own.parent
      job.parentKey ??= own.parentKey
    }

    const parent = renamed.get(incoming.parentKey ?? '')
    if (parent !== undefined) setParent(job, parent.queueKey, parent.id)
    putJob(op, job, own)
    summary[own === undefined ? 'added' : 'updated']++

    const key = jobKey(op, job.id)
    if (job.parentKey !== undefined) dependencies.push([job.parentKey, key])
    // The last of the children may have finished on this side.
    if (job.place === 'waiting-children') dependencies.push([key, ''])
  }

  /** Removes a job that the other side deleted, either after it finished or at the application's request. */
  #removeJob(id: string): void {
    const op = this.#op
    const job = op.queue.jobs.get(id)
    if (job === undefined || this.#scheduledIds.has(id)) return

    // A custom id may have been reused since the deletion was recorded, and a separate run on this side may finish.
    if (!hasAutomaticId(job) && !op.queues.origins.wasShared(job.origin, this.#context.vector)) return
    if (job.place === 'active' && !this.#other.deleted.get('active')?.has(id)) return
    if (this.#isResultNeeded(op, job)) return

    this.#discard(op, job)
    this.#context.summary.removed++

    // Callers on this side may be waiting for the result.
    const event = isFinished(job) ? undefined : this.#finalEvents.get(id)
    if (event === undefined) op.emit('removed', { jobId: id, prev: job.place })
    else op.publish(event)
  }

  /**
   * Whether a job must run again because its parent will. That happens if the other side finished and removed the whole
   * flow, results included, while this side changed the parent.
   */
  #isResultNeeded(op: QueueOperation, job: Job): boolean {
    const parent = waitingParent(op, job)
    if (parent === undefined) return false

    const other = this.#context.others.get(parent.op.queue.key)
    return !other?.jobs.has(parent.job.id) && !other?.deleted.get('job')?.has(parent.job.id)
  }

  #discard(op: QueueOperation, job: Job): void {
    endDeduplication(op, job)
    op.remove(job)
    if (job.parentKey !== undefined) this.#context.dependencies.push([job.parentKey, jobKey(op, job.id)])
  }

  /** If both sides added a job with one deduplication id, both jobs stay, and this side's job keeps the id. */
  #mergeDeduplication(id: string, entry: Deduplication): void {
    const op = this.#op
    const { deduplications, jobs } = op.queue
    const jobId = this.#finalId(entry.jobId) ?? entry.jobId
    const own = deduplications.get(id)

    const job = jobs.get(jobId)
    const isLive = entry.until === undefined ? job !== undefined && !isFinished(job) : entry.until > op.now
    const isFree = own === undefined || isExpired(own, op.now)
    const isNewer = own?.jobId === jobId && (entry.next !== undefined || (entry.until ?? 0) > (own.until ?? 0))

    if (isLive && (isFree || isNewer)) {
      op.setDeduplication(id, { ...entry, jobId })
    } else if (entry.next !== undefined) {
      // A job that `keepLastIfActive` held back has been acknowledged, so it is added now unless it already exists.
      const { job: held, jobId: heldId } = entry.next
      const existing = jobs.get(heldId ?? '')
      if (existing?.deduplicationId === id) return
      addFollowUp(op, heldId === undefined || existing !== undefined ? op.queues.nextId(op.queue) : heldId, held)
    }
  }
}
