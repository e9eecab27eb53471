// Every deliberate difference from BullMQ on Redis. `docs/guarantees/bullmq.md` lists the same ones for users.
//
// Each export is the only allowance that the test makes for its difference: a comparison that is relaxed, a state in
// which an operation is skipped, or a step that brings Redis into line.
import type { Job, JobsOptions, Queue } from 'bullmq'
import type { Redis } from 'ioredis'
import { HOUR_MS, type QueueScene } from './application.ts'

// --- Ids ---

/** A failover skips up to 1,000 automatic ids, because ids are reserved in blocks. Redis is made to skip them too. */
export async function skipIdsAfterFailover(redis: Redis, expected: QueueScene, actual: QueueScene): Promise<void> {
  const counter = expected.queue.toKey('id')
  const last = Number(await redis.get(counter))
  const probe = await actual.queue.add('probe', {})
  if (!(Number(probe.id) > last)) throw new Error(`the id ${probe.id} was issued again after ${last}`)

  await redis.set(counter, Number(probe.id) - 1)
  await Promise.all([probe.remove(), (await expected.queue.add('probe', {})).remove()])
}

/**
 * A `Job` object that is running or has an automatic id never reaches a later job with its id. On Redis it does.
 * `test/adapters/bullmq/job-identity.test.ts` covers those calls.
 */
export async function wouldReachLaterJob({ queue }: QueueScene, held: Job): Promise<boolean> {
  if (held.repeatJobKey || (held.opts.jobId && held.finishedOn)) return false
  const current = await queue.getJob(held.id as string)
  return current !== undefined && current.timestamp !== held.timestamp
}

// --- Locks ---

/**
 * One check finds a stalled job; Redis needs two, and visits the jobs in an unspecified order. Until that check,
 * Tsunagi also accepts the result of a job whose lock has expired, and a failover renews all locks. So the test lets
 * locks expire only right before a check.
 */
export async function checkStalledOnRedis(redis: Redis, scene: QueueScene, check: () => Promise<void>): Promise<void> {
  const { queue } = scene
  for (const id of await queue.getRanges(['active'], 0, -1, true)) {
    await redis.del(queue.toKey('stalled-check'), queue.toKey('stalled'))
    await redis.sadd(queue.toKey('stalled'), id)
    await check()
  }
}

/** A job that leaves the active state without a token is unlocked. Redis keeps the lock until it expires. */
export async function releaseLeftoverLock(redis: Redis, job: Job): Promise<void> {
  if (!(await job.isActive())) await redis.del(`${job.queueQualifiedName}:${job.id}:lock`)
}

// --- Rate limits ---

/** `rateLimit()` stops all workers. On Redis, workers ignore it unless they or their queue have a limit. */
export async function limitAllWorkers(queue: Queue): Promise<void> {
  await queue.setGlobalRateLimit(1_000, HOUR_MS)
}

// --- Order ---

/**
 * Jobs that tie stay in the order in which they were moved; Redis sorts them by id. Commands are one millisecond
 * apart, which leaves two kinds of ties: parents of one flow (see `QueueScene.snapshot`), and jobs that are put at the
 * front of the same priority.
 */
export async function wouldTieAtFront(redis: Redis, scene: QueueScene, priority: number): Promise<boolean> {
  const score = priority * 2 ** 32
  return (await redis.zcount(scene.queue.toKey('prioritized'), score, score)) > 0
}

/** Redis visits a job's children in an unspecified order. */
export function inAnyOrder<T>(items: readonly T[]): T[] {
  return items.toSorted((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)))
}

// --- Sizes that Redis treats as hints ---

/**
 * `trimEvents` and pages of `getDependencies` have exactly the requested size, and the last page has the cursor 0.
 * The test asks for pages that hold all children, and ignores cursors and the number of trimmed events.
 */
export const WHOLE_PAGE = { count: 1_000 }

// --- Invalid input ---

/**
 * Where a script crashes on Redis, Tsunagi either converts the value (a numeric string as `ttl`, `count` or `every`) or
 * rejects it with its own message before anything changes. Redis has used up an id by then.
 */
export async function returnUnusedId(redis: Redis, scene: QueueScene): Promise<void> {
  await redis.decr(scene.queue.toKey('id'))
}

/** `addBulk` rejects if a parent is missing. On Redis it resolves, and the job's id is the error code -5. */
export function rejectMissingParent(jobs: readonly Job[]): void {
  const orphan = jobs.find(({ id }) => (id as unknown) === -5)
  if (orphan === undefined) return
  throw Object.assign(new Error(`Missing key for parent job ${orphan.parentKey}. addJob`), { code: -5 })
}

/** The errors of `obliterate` have a `code`, like all others. On Redis they have none. */
export function withoutCode({ message }: Error): never {
  throw new Error(message)
}

// --- Redis loses jobs or leaves them behind ---

/** `drain` keeps a scheduler's waiting job. Redis can drop it from the list and keep the id of a deleted job instead. */
export async function hasWaitingScheduledJob({ queue }: QueueScene): Promise<boolean> {
  return (await queue.getRanges(['waiting'], 0, -1)).some(isScheduledId)
}

/**
 * `obliterate` removes everything. Redis leaves parents that wait for another queue, the rate limit, and deduplication
 * ids whose jobs are gone.
 */
export async function hasWaitingParents({ queue }: QueueScene): Promise<boolean> {
  return (await queue.getWaitingChildrenCount()) > 0
}

export async function removeLeftovers(redis: Redis, { queue }: QueueScene): Promise<void> {
  for (const key of await redis.keys(queue.toKey('*'))) await redis.del(key)
}

/**
 * An existing job is never overwritten. When a cron scheduler is upserted after its job has run early, Tsunagi picks
 * another id, and Redis overwrites the job or rejects. Redis also overwrites a job when a job that `keepLastIfActive`
 * held back has a custom id that has since been used.
 */
export async function hasRunEarly({ queue }: QueueScene, schedulerId: string): Promise<boolean> {
  const next = (await queue.getJobScheduler(schedulerId))?.next
  const prefix = `repeat:${schedulerId}:`
  const ids = await queue.getRanges(['waiting', 'prioritized', 'delayed', 'active', 'completed', 'failed'], 0, -1)
  const times = ids.filter((id) => id.startsWith(prefix)).map((id) => Number(id.slice(prefix.length)))
  // An upsert replaces the scheduler's next job, unless that has started or is waiting in a paused queue.
  const state = await queue.getJobState(`${prefix}${next}`)
  const isReplaced = state === 'waiting' ? !(await queue.isPaused()) : state === 'delayed' || state === 'prioritized'
  return times.some((time) => time >= Date.now() && !(time === next && isReplaced))
}

export function withoutHeldBackId(opts: JobsOptions): JobsOptions {
  const { jobId, ...rest } = opts
  return opts.deduplication?.keepLastIfActive ? rest : opts
}

/** `removeOrphanedJobs` keeps the metrics of failed jobs. Redis mistakes their key for a job and deletes it. */
export async function hasFailureMetrics({ queue }: QueueScene): Promise<boolean> {
  return (await queue.getMetrics('failed')).meta.count > 0
}

/** Ids with colons, such as scheduled job ids, work in flows. Redis splits their keys in the wrong place. */
export function isScheduledId(id: string): boolean {
  return id.startsWith('repeat:')
}
