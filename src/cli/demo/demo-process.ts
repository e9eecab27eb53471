import type { ChildProcess } from 'node:child_process'
import { systemClock } from '../../base/clock.ts'
import { Callbacks } from '../../base/events.ts'
import { until, withTimeout } from '../../base/wait.ts'

/** Any single step that takes longer than this has failed. */
const STEP_TIMEOUT_MS = 30_000

/** A node of the demo in its own process. */
export class DemoProcess {
  readonly name: string
  /** Resolves when the process has terminated. */
  readonly exited: Promise<void>
  protected readonly child: ChildProcess
  /** The tail of the process's stdout and stderr. */
  protected output = ''
  /** Notified of every state change that {@link wait} may be waiting for. */
  protected readonly changes = new Callbacks<[]>()
  readonly #signal: AbortSignal
  /** Such as `signal SIGKILL`. Undefined while the process is running. */
  #exitReason: string | undefined

  /** @param signal aborts all pending waits on this process */
  constructor(name: string, child: ChildProcess, signal: AbortSignal) {
    this.name = name
    this.child = child
    this.#signal = signal

    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.output = (this.output + text).slice(-10_000)
        this.changes.call()
      })
    }

    this.exited = new Promise((resolve) => {
      const end = (reason: string): void => {
        this.#exitReason = reason
        this.changes.call()
        resolve()
      }
      child.once('error', (error) => end(error.message))
      child.once('close', (code, signal) => end(signal === null ? `exit code ${code}` : `signal ${signal}`))
    })
  }

  get pid(): number | undefined {
    return this.child.pid
  }

  /** Kills the process with SIGKILL, and waits for it to exit. */
  kill(): Promise<void> {
    if (this.pid !== undefined) this.child.kill('SIGKILL')
    return this.exited
  }

  /**
   * Resolves with the first result of `find` that is not undefined. Rejects if the process exits first.
   *
   * @param what completes the error message "timed out waiting for …"
   */
  protected async wait<T>(what: string, find: () => T | undefined): Promise<T> {
    let found: T | undefined
    const hasFound = (): boolean => {
      found = find()
      if (found !== undefined || this.#exitReason === undefined) return found !== undefined
      throw new Error(`${this.name} terminated unexpectedly (${this.#exitReason})\n${this.output}`.trimEnd())
    }

    const limits = { clock: systemClock, timeout: STEP_TIMEOUT_MS, signal: this.#signal }
    const late = (): Error => new Error(`timed out after ${STEP_TIMEOUT_MS / 1000} s waiting for ${what}`)
    await withTimeout(limits, late, (signal) => until(hasFound, (changed) => this.changes.add(changed), signal))
    return found as T
  }
}
