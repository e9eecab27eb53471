import type { BuiltInCondition } from '../../base/conditions.ts'
import { type QueueCounts, queueCounters } from '../../base/queue-counts.ts'
import type { TsunagiNode } from '../../index.ts'
import type { Store } from '../../store/index.ts'
import type { Queue } from './queues/queue.ts'
import type { Queues } from './queues/queues.ts'
import type { WorkerNames } from './worker-names.ts'

const FAILING_JOBS = 'failing-queue'
const BACKLOG = 'queue-backlog'

/** The conditions that explain why jobs are waiting. A queue has at most one of them. */
const WAITING = {
  'queue-without-worker': ['has no worker', 'Start a Worker with the same queue name and prefix, or pause the queue.'],
  'queue-with-idle-workers': [
    'has workers that take no jobs',
    'Check that its workers are running, or pause the queue.',
  ],
  'queue-with-paused-workers': ['has only paused workers', 'Its jobs wait until a worker is resumed or started.'],
  [BACKLOG]: [
    'has a growing backlog',
    'Its workers are busy. Check for a job that hangs, add workers, or raise their `concurrency`.',
  ],
} satisfies Record<string, [what: string, advice: string]>
const KINDS = [FAILING_JOBS, ...Object.keys(WAITING)]

/** How long jobs may go unattended, which leaves time to restart a queue's only worker. */
const UNATTENDED_DELAY_MS = 24_000
/** How long jobs must keep failing, or a backlog keep growing. */
const TREND_DELAY_MS = 19_000
/** A backlog that falls below this share of its peak is draining. */
const DRAINING_SHARE = 0.9
/** A job that has run this much longer than any failed attempt may be about to succeed. */
const LONG_JOB_MARGIN_MS = 2000

/** What all queue servers of one process share. */
export interface ServerHost {
  readonly node: TsunagiNode
  /** The store that holds the queues. */
  readonly store: Store
  readonly names: WorkerNames
}

/** A queue at the previous check. */
interface Sample {
  readonly started: number
  readonly completions: number
  readonly failures: number
  /** The number of waiting jobs when the backlog began to grow, and the most since then. */
  readonly backlog: { readonly base: number; readonly peak: number }
}

/** Reports queues that make no progress as conditions of the node, and provides the dashboard's job counts. */
export class QueueMonitor {
  readonly #host: ServerHost
  readonly #queues: Queues
  readonly #count = (): QueueCounts[] => Array.from(this.#queues.all, countJobs)
  #samples = new Map<string, Sample>()

  constructor(host: ServerHost, queues: Queues) {
    this.#host = host
    this.#queues = queues
    queueCounters.set(host.store, this.#count)
  }

  /** Call it every few seconds. */
  check(): void {
    const previous = this.#samples
    this.#samples = new Map()
    for (const queue of this.#queues.all) {
      const before = previous.get(queue.key)
      previous.delete(queue.key)
      this.#checkFailures(queue, before)
      const backlog = this.#checkWaitingJobs(queue, before)
      const { completions, failures, started } = queue.activity
      this.#samples.set(queue.key, { started, completions, failures, backlog })
    }
    for (const key of previous.keys()) this.#clear(key, KINDS)
  }

  /** Withdraws the reports, because the next server makes its own. */
  close(): void {
    const { store } = this.#host
    if (queueCounters.get(store) === this.#count) queueCounters.delete(store)
    for (const key of this.#samples.keys()) this.#clear(key, KINDS)
  }

  #checkFailures(queue: Queue, before: Sample | undefined): void {
    const { failures, isFailing, longestFailureMs } = queue.activity
    const hasCompleted = queue.activity.completions !== (before?.completions ?? 0)
    if (!isFailing || hasCompleted || queue.isPaused) this.#clear(queue.key, [FAILING_JOBS])
    if (!isFailing || queue.isPaused || (!hasCompleted && failures === before?.failures)) return

    // Invalid jobs often fail at once, while valid ones take minutes.
    const oldestStart = queue.lists.active.first?.processedOn ?? Number.POSITIVE_INFINITY
    const mayStillComplete = this.#queues.now() - oldestStart > longestFailureMs + LONG_JOB_MARGIN_MS
    this.#raise(queue, FAILING_JOBS, 'completes no jobs', {
      // The errors' messages may quote the jobs' data.
      reason: `the last ${failures.toLocaleString('en')} attempts failed`,
      advice: "Check the `failedReason` of its jobs, or log the worker's `failed` events.",
      level: mayStillComplete ? 'notice' : undefined,
      after: TREND_DELAY_MS,
    })
  }

  #checkWaitingJobs(queue: Queue, before: Sample | undefined): Sample['backlog'] {
    const { key, waitingCount } = queue
    const { base, peak } = before?.backlog ?? { base: waitingCount, peak: waitingCount }
    const isGrowing = waitingCount > base && waitingCount >= DRAINING_SHARE * peak
    const kind = this.#explainWaiting(queue, before, isGrowing)
    const others = Object.keys(WAITING).filter((it) => it !== kind)
    this.#clear(key, others)

    const reason = `${waitingCount.toLocaleString('en')} ${waitingCount === 1 ? 'job is' : 'jobs are'} waiting`
    if (kind !== undefined) {
      const [what, advice] = WAITING[kind]
      this.#raise(queue, kind, what, { reason, advice, after: kind === BACKLOG ? TREND_DELAY_MS : UNATTENDED_DELAY_MS })
    }
    return isGrowing ? { base, peak: Math.max(peak, waitingCount) } : { base: waitingCount, peak: waitingCount }
  }

  /** Returns the kind of condition that explains why jobs are waiting, or undefined if that is expected. */
  #explainWaiting(queue: Queue, before: Sample | undefined, isGrowing: boolean): keyof typeof WAITING | undefined {
    const { activity, isPaused, key, limiter, lists, waitingCount } = queue
    if (waitingCount === 0 || isPaused) return undefined
    const workers = this.#host.names.workerNodes(key).length
    if (workers === 0) return 'queue-without-worker'
    if (this.#host.names.countPausedWorkers(key) >= workers) return 'queue-with-paused-workers'
    // The server does not keep a worker's limit, so any open rate limit window may be what holds the jobs back.
    if (limiter.until > this.#queues.now()) return undefined
    if (lists.active.size > 0) return isGrowing ? BACKLOG : undefined
    return queue.isOpen && activity.started === (before?.started ?? 0) ? 'queue-with-idle-workers' : undefined
  }

  #raise(
    queue: Queue,
    kind: BuiltInCondition['kind'],
    what: string,
    details: Omit<BuiltInCondition, 'kind' | 'subject' | 'message'>,
  ): void {
    const message = `queue ${displayName(queue)} ${what}`
    this.#host.node.conditions.reportFailure({ kind, subject: queue.key, message, ...details })
  }

  #clear(key: string, kinds: readonly string[]): void {
    for (const kind of kinds) this.#host.node.conditions.clear(kind, key)
  }
}

function displayName({ key }: Queue): string {
  return key.replace(/^bull:/, '')
}

function countJobs(queue: Queue): QueueCounts {
  const { active, completed, delayed, failed } = queue.lists
  return {
    name: displayName(queue),
    isPaused: queue.isPaused,
    waiting: queue.waitingCount,
    active: active.size,
    delayed: delayed.size,
    completed: completed.size,
    failed: failed.size,
  }
}
