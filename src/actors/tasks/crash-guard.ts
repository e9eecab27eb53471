// A task that crashes its process would also crash each host that takes over, faster than a supervisor can restart
// them.
//
// Recording every start would cost a commit per task, so the first crash leaves no trace except an *abandoned claim*:
// the actor's record still names the lost host. The tasks that may have been running then are *suspects*. A suspect is
// marked in the store before it runs again. If another instance finds that mark in an abandoned actor, the task has
// lost two hosts, and backs off.
//
// A run can also crash its process after it has returned, through an unhandled rejection. So its mark *lingers* for a
// while on its retry, or on the repetition that it has scheduled.
//
// Code such as `onStart` often schedules the same key again, for the same work. A replacement therefore inherits the
// crash history of the entry that it has replaced. Only a cancellation clears that history.
import { createHash } from 'node:crypto'
import { setLatest } from '../../base/maps.ts'
import { type CrashMark, type ListedEntry, type LoadedTask, type Queue, splitTaskId } from '../api/task-format.ts'
import type { ActorRecord } from '../records/record.ts'
import type { HostEnvironment } from '../runtime/environment.ts'

/** Long enough for a supervisor to restart a process, and for that process to copy the store. */
export const MIN_CRASH_DELAY_MS = 30_000
/** Kubernetes resets its own restart backoff once a container has run for 10 minutes. */
const MAX_CRASH_DELAY_MS = 900_000
/** How long a suspect waits for a second copy of the store. Tasks must resume within 15 seconds of a failover. */
export const MAX_COPY_WAIT_MS = 12_000
const MAX_REMEMBERED_SUSPECTS = 1000

/**
 * - `run`: the task is not a suspect.
 * - `mark`: it may run once its start is committed.
 * - `wait`: it is a suspect, and another crash would destroy the only copy of the store, or come before a supervisor has
 *   restarted the hosts that a task of the same name has crashed.
 * - `postponed`: it has replaced a task that is still backing off.
 * - `crashed`: its last run was marked, and has lost its host.
 * - `interrupted`: the same, but that host has only dropped the actor, as when a commit fails.
 */
type CrashVerdict = 'run' | 'mark' | 'wait' | 'postponed' | 'crashed' | 'interrupted'

type Claim = Pick<ActorRecord, 'abandonedBy' | 'owner'>

/** Whether the previous host may have crashed. A live host can lose its lock too, but then takes a new one. */
export function mayHaveCrashed({ abandonedBy, owner }: Claim, { hasSurvived }: HostEnvironment): boolean {
  return abandonedBy !== null && abandonedBy !== owner && !hasSurvived?.(abandonedBy)
}

/** Decides whether each due task of one instance may run, or may have crashed the previous host. */
export class CrashGuard {
  readonly #environment: HostEnvironment
  readonly #fence: number
  /** When the previous host was lost, on the wall clock. Undefined if the previous instance stopped gracefully. */
  readonly #lostAt: number | undefined
  readonly #claim: Claim
  readonly #isSameHost: boolean
  /** How many more tasks of each queue may have been running on the lost host. */
  readonly #suspects: Record<Queue, number>
  /** By id: the entries of the suspects that have not run in this instance. */
  readonly #evidence = new Map<string, ListedEntry>()
  /** The names of the tasks that have crashed the previous host. Other keys often fail in the same way. */
  #culprits: Set<string> | undefined

  constructor(environment: HostEnvironment, fence: number, claim: Claim, maxSuspects: Record<Queue, number>) {
    const { abandonedBy, owner } = claim
    this.#environment = environment
    this.#fence = fence
    this.#lostAt = abandonedBy === null ? undefined : (environment.lockEndedAt(abandonedBy) ?? environment.wallClock())
    this.#claim = claim
    this.#isSameHost = abandonedBy === owner
    this.#suspects = maxSuspects
  }

  /** Whether a task that is due at this time may be a suspect that has yet to be marked. */
  mayBeSuspect(dueAt: number): boolean {
    const until = (this.#lostAt ?? Number.NEGATIVE_INFINITY) + MIN_CRASH_DELAY_MS
    return Math.max(dueAt, this.#environment.wallClock()) < until
  }

  /** Remembers a suspect's entry, which may be stale already, or become so before it is due. */
  remember({ dueAt, fence, id, mark, position }: ListedEntry): void {
    if (this.#isSameHost || mark?.startedBy === this.#fence) return
    if (mark !== undefined || (fence < this.#fence && this.mayBeSuspect(dueAt) && !this.#evidence.has(id)))
      setLatest(this.#evidence, id, { dueAt, fence, id, mark, position }, MAX_REMEMBERED_SUSPECTS)
  }

  forget(id: string): void {
    this.#evidence.delete(id)
  }

  /** Returns a task with the history of the suspect that it has replaced, if any. */
  withHistory(task: LoadedTask): LoadedTask {
    const entry = this.#evidence.get(task.id)
    if (entry === undefined) return task
    return {
      ...task,
      fence: entry.fence,
      mark: entry.mark,
      dueAt: entry.mark?.startedBy === 0 ? Math.max(entry.dueAt, task.dueAt) : task.dueAt,
    }
  }

  judge({ dueAt, fence, id, mark, position }: LoadedTask): CrashVerdict {
    const lostAt = this.#lostAt ?? Number.NEGATIVE_INFINITY
    if (mark?.startedBy === 0 && dueAt > this.#environment.wallClock()) return 'postponed'

    const isLingering = mark?.until !== undefined
    if (this.#lostAt !== undefined && mark?.startedBy && mark.startedBy < this.#fence) {
      if (mayHaveCrashed(this.#claim, this.#environment) && lostAt < (mark.until ?? Number.POSITIVE_INFINITY)) {
        this.#culprits = (this.#culprits ?? new Set<string>()).add(splitTaskId(id)[0])
        return 'crashed'
      }
      if (!isLingering) return 'interrupted'
    }

    // A task that is due soon after the loss counts too, because a repeating task may have scheduled it before crashing.
    const isSuspect = fence < this.#fence && dueAt < lostAt + MIN_CRASH_DELAY_MS
    if ((mark === undefined || isLingering) && !(isSuspect && this.#suspects[position[0] as Queue] > 0)) return 'run'

    const waitsUntil = (mark?.crashes ? Math.max(lostAt, dueAt) : lostAt) + MAX_COPY_WAIT_MS
    const { isOnlyCopy, wallClock } = this.#environment
    if (this.#culprits?.has(splitTaskId(id)[0]) && wallClock() < lostAt + MIN_CRASH_DELAY_MS) return 'wait'
    return !this.#isSameHost && wallClock() < waitsUntil && isOnlyCopy() ? 'wait' : 'mark'
  }

  /** Returns the task with the mark of its next run. */
  mark(task: LoadedTask): LoadedTask {
    this.#suspects[task.position[0] as Queue]--
    const crashes = task.mark?.until === undefined ? (task.mark?.crashes ?? 0) : 0
    return { ...task, mark: { startedBy: this.#fence, crashes } }
  }
}

/**
 * The mark that a finished run leaves on its retry or repetition. Later runs do not extend its expiry, so a task stops
 * being a suspect if its host survives.
 */
export function lingeringMark(mark: CrashMark | undefined, now: number): CrashMark | undefined {
  const until = mark?.until ?? Math.ceil(now) + MIN_CRASH_DELAY_MS
  return mark !== undefined && now < until ? { ...mark, until } : undefined
}

/**
 * The backoff after a crash. Harmless tasks that ran at the same time as the crashing task are blamed too, so the
 * jitter keeps them from running together again.
 */
export function crashDelayMs(address: string, id: string, crashes: number): number {
  const jitter = createHash('sha256').update(`${address} ${id} ${crashes}`).digest().readUInt8() / 512
  return Math.ceil((1 + jitter) * Math.min(MAX_CRASH_DELAY_MS, MIN_CRASH_DELAY_MS * 2 ** (crashes - 1)))
}
