// Automatic job ids are sequential integers. During a partition, two servers would continue the same sequence, so a
// server that takes over from one that may still be running first jumps ahead to a random, distant range.
import { randomInt } from 'node:crypto'
import type { Job } from './job.ts'
import type { Queue } from './queue.ts'

/** Ids are reserved in blocks, so most jobs need no write for their id. A failover skips the rest of the block. */
const RESERVED_IDS = 1000
/** Two counters that are at least this far apart are treated as separate sequences. */
const RANGE_SIZE = 100_000_000
/** The number of ranges that a jump chooses from. If two servers choose the same one, the merge retires the ids. */
const RANGES = 10_000
/** Jumps wrap around here, so that ids remain safe integers. */
const MAX_JUMP_TARGET = 9e15

/** Hands out the automatic ids of all queues. */
export class JobIds {
  /** The queues that have jumped. Undefined while no other server is suspected. */
  #jumped: WeakSet<Queue> | undefined

  /** Whether another server may be handing out ids too. While it is true, each queue jumps before its next id. */
  get isContested(): boolean {
    return this.#jumped !== undefined
  }

  set isContested(value: boolean) {
    this.#jumped = value ? (this.#jumped ?? new WeakSet()) : undefined
  }

  /** @param save called when the queue's reservation has changed and must be stored */
  next(queue: Queue, save: () => void): string {
    if (this.#jumped?.has(queue) === false) {
      this.#jumped.add(queue)
      const range = Math.ceil(queue.lastId / RANGE_SIZE) + 2 + randomInt(RANGES)
      queue.lastId = queue.reservedIds = (range * RANGE_SIZE) % MAX_JUMP_TARGET
    }

    // A merge can have brought in a job with the next id.
    do queue.lastId++
    while (queue.jobs.has(`${queue.lastId}`))

    if (queue.lastId > queue.reservedIds) {
      queue.reservedIds = queue.lastId + RESERVED_IDS - 1
      save()
    }
    return `${queue.lastId}`
  }
}

/** What a `Job` object knows about the job that it stands for. */
export type JobIdentity = readonly [id: string, timestamp: number, name: string]

export function hasIdentity(job: Job, [, timestamp, name]: JobIdentity): boolean {
  return job.timestamp === timestamp && (job.name ?? '') === name
}

export function hasAutomaticId({ id, opts }: Pick<Job, 'id' | 'opts'>): boolean {
  return !opts.jobId && /^[1-9]\d*$/.test(id)
}

/** Whether a counter has already passed an id, as opposed to having jumped over it. */
export function hasIssued(lastId: number, id: number): boolean {
  return id <= lastId && lastId - id < RANGE_SIZE
}

/** Moves a queue's counter past an id that another server has used, unless the id belongs to a separate sequence. */
export function skipPast(queue: Queue, id: number): void {
  if (hasIssued(id, queue.lastId)) queue.lastId = id
  queue.reservedIds = Math.max(queue.reservedIds, queue.lastId)
}

/**
 * The id that a job gets when both sides of a partition have handed out its automatic id. It depends only on the job,
 * so a merge that is repeated after a crash finds the job again.
 */
export function replacementId({ id, origin, timestamp }: Job): string {
  return `${id}-${origin ?? timestamp}`
}
