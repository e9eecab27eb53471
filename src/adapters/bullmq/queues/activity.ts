import type { Job } from './job.ts'

/** It takes this many different jobs to tell a broken worker from a few bad jobs. */
const MIN_FAILED_JOBS = 5

/** What a queue's workers have done since this server started. It serves monitoring only, and is not stored. */
export class QueueActivity {
  started = 0
  completions = 0
  /** The attempts that have failed since a job last completed, and how long the longest of them ran. */
  failures = 0
  longestFailureMs = 0
  readonly #failedIds = new Set<string>()

  /** Whether several jobs have failed since a job last completed. */
  get isFailing(): boolean {
    return this.#failedIds.size >= MIN_FAILED_JOBS
  }

  completed(): void {
    this.completions++
    if (this.failures === 0) return
    this.failures = this.longestFailureMs = 0
    this.#failedIds.clear()
  }

  /** Records a failed attempt, whether or not the job is retried. */
  failed({ id, processedOn }: Job, now: number): void {
    this.failures++
    this.longestFailureMs = Math.max(this.longestFailureMs, now - (processedOn ?? now))
    if (!this.isFailing) this.#failedIds.add(id)
  }
}
