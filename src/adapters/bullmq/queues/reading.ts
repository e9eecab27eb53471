// Read-only operations on a queue and its jobs.
import type { DependenciesOpts, DependencyOpts, JobJson, JobState } from 'bullmq'
import { toJson, toListName } from './job.ts'
import type { QueueOperation } from './operation.ts'
import type { ChildState } from './queue.ts'
import { range } from './sorted-job-list.ts'

export function getState({ queue }: QueueOperation, id: string): JobState | 'unknown' {
  const place = queue.jobs.get(id)?.place
  return place === 'wait' ? 'waiting' : (place ?? 'unknown')
}

/**
 * Returns 1 if the job completed, 2 if it failed, 0 if it has not finished, and -1 if it does not exist. With
 * `withResult`, also returns the return value or failure reason.
 */
export function isFinished({ queue }: QueueOperation, id: string, withResult = false): number | [number, string] {
  const job = queue.jobs.get(id)
  const [status, result = ''] =
    job === undefined
      ? [-1, `Missing key for job ${queue.key}:${id}. isFinished`]
      : job.place === 'completed'
        ? [1, job.returnvalue]
        : job.place === 'failed'
          ? [2, job.failedReason]
          : [0]
  return withResult ? [status, result] : status
}

export function isMaxed({ queue }: QueueOperation): boolean {
  return queue.isMaxed
}

export function isJobInState({ queue }: QueueOperation, state: string, id: string): boolean {
  return queue.jobs.get(id)?.place === toListName(state)
}

export function getJobData({ queue }: QueueOperation, id: string): Partial<JobJson> | undefined {
  const job = queue.jobs.get(id)
  return job && toJson(job)
}

export function getJobLogs(
  { queue }: QueueOperation,
  id: string,
  start: number,
  end: number,
  isAscending: boolean,
): { logs: string[]; count: number } {
  const rows = queue.logs.get(id)?.rows ?? []
  const sorted = isAscending ? rows : rows.toReversed()
  return { logs: range(sorted, start, end), count: rows.length }
}

/** @param before counts only the delayed jobs that are due before this time */
export function getCounts({ queue }: QueueOperation, types: readonly string[], before?: number): number[] {
  return types.map((type) => {
    if (type === 'repeat') return queue.schedulers.size
    if (type === 'delayed' && before !== undefined) return queue.lists.delayed.countBelow(before)
    return queue.lists[toListName(type)]?.size ?? 0
  })
}

export function getCountsPerPriority({ queue }: QueueOperation, priorities: readonly number[]): number[] {
  const { prioritized, wait } = queue.lists
  return priorities.map((priority) =>
    priority === 0 ? wait.size : prioritized.countBelow(priority + 1) - prioritized.countBelow(priority),
  )
}

/** Returns job ids for each state. Waiting and active jobs are always newest first, because BullMQ reverses them. */
export function getRanges(
  { queue }: QueueOperation,
  types: readonly string[],
  start = 0,
  end = 1,
  isAscending = false,
): [string][] {
  return types.map((type) => {
    const place = toListName(type)
    const ids = queue.lists[place]?.slice(start, end, isAscending).map(({ id }) => id) ?? []
    return (isAscending && (place === 'wait' || place === 'active') ? ids.reverse() : ids) as [string]
  })
}

// --- Children ---

export function getDependencyCounts({ queue }: QueueOperation, id: string, types: readonly string[]): number[] {
  return types.map((type) => queue.countChildren(id, type as ChildState))
}

export type Dependencies = Partial<Record<string, unknown>>

/** Returns all children of a job or, if options are given, one page for each state that the options list. */
export function getDependencies({ queue }: QueueOperation, id: string, opts: DependenciesOpts = {}): Dependencies {
  const isUnpaged = !Object.values(opts).some(Boolean)
  const found: Dependencies = {}

  const add = (state: ChildState, cursorName: string, convert: (page: [string, string][]) => unknown): void => {
    const wanted: DependencyOpts | undefined = opts[state]
    if (!isUnpaged && !wanted) return
    const all = queue.children.get(id)?.inState(state) ?? []
    const { cursor = 0, count = 20 } = wanted || {}
    found[state] = convert(isUnpaged ? all : all.slice(cursor, cursor + count))
    if (!isUnpaged) found[cursorName] = cursor + count < all.length ? cursor + count : 0
  }

  const keys = (page: [string, string][]): string[] => page.map(([key]) => key)
  add('processed', 'nextProcessedCursor', (page) =>
    Object.fromEntries(page.map(([key, result]) => [key, JSON.parse(result)])),
  )
  add('unprocessed', 'nextUnprocessedCursor', keys)
  add('ignored', 'nextIgnoredCursor', Object.fromEntries)
  add('failed', 'nextFailedCursor', keys)
  return found
}

/** The results of the children in a state, by their keys. */
export function getChildren({ queue }: QueueOperation, id: string, state: ChildState): Record<string, string> {
  return Object.fromEntries(queue.children.get(id)?.inState(state) ?? [])
}

/** Maps the names of BullMQ's Redis sets to child states. */
const STATES_BY_SET_NAME: Readonly<Record<string, ChildState>> = {
  dependencies: 'unprocessed',
  processed: 'processed',
  failed: 'ignored',
  unsuccessful: 'failed',
}

/** One page of a job's children. */
export interface JobPage {
  cursor: string
  items: { id: string; v?: unknown }[]
  total: number
  jobs: JobJson[]
}

/** @param key the Redis key of a set: `<queue key>:<parent id>:<set name>` */
export function paginate(
  op: QueueOperation,
  key: string,
  { end, fetchJobs, start }: { readonly start: number; readonly end: number; readonly fetchJobs?: boolean },
): JobPage {
  const name = key.slice(op.queue.key.length + 1)
  const separator = name.lastIndexOf(':')
  const state = STATES_BY_SET_NAME[name.slice(separator + 1)] ?? 'unprocessed'
  const all = op.queue.children.get(name.slice(0, separator))?.inState(state) ?? []
  const page = range(all, start, end)

  const item = ([id, result]: [string, string]): { id: string; v?: unknown } => {
    if (state === 'processed') return { id, v: JSON.parse(result) }
    return state === 'ignored' ? { id, v: result } : { id }
  }
  const jobs = fetchJobs ? page.flatMap(([id]) => op.find(id)?.job ?? []).map((job) => toJson(job) as JobJson) : []
  return { cursor: '0', items: page.map(item), total: all.length, jobs }
}
