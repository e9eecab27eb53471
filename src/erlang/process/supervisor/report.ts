import { errorMessageWithName } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/options.ts'
import type { Pid } from '../../term/identifiers.ts'
import { print, type Term } from '../../term/term.ts'
import { ExitError } from '../exit-reason.ts'
import type { LocalProcess } from '../local-process.ts'
import { reasonText, termText } from '../reason-text.ts'
import { maskRedacted } from '../redaction.ts'
import type { Child } from './children.ts'
import { childKey } from './options.ts'

const MAX_ERROR_LENGTH = 200

/** The log messages of a supervisor. They correspond to OTP's supervisor reports. */
export class SupervisorLog {
  readonly #supervisor: LocalProcess

  constructor(supervisor: LocalProcess) {
    this.#supervisor = supervisor
  }

  started(child: Child): void {
    this.#log('debug', child, 'started', {})
  }

  /** Logs that a child exited and is being restarted. This is restart `count` of at most `max` within `seconds`. */
  restarts(child: Child, reason: Term, count: number, max: number, seconds: number): void {
    const action = `restarting it (${count} of ${max} restarts allowed in ${seconds} s)`
    this.#log('error', child, `exited: ${reasonText(reason)}; ${action}`, { ...reasonField(reason), restarts: count })
  }

  /** Logs that a child exited abnormally and will not be restarted. */
  ended(child: Child, reason: Term): void {
    this.#log('error', child, `exited: ${reasonText(reason)}`, reasonField(reason))
  }

  startFailed(child: Child, error: unknown): void {
    this.#log('error', child, `could not be started: ${errorText(error)}`, { err: error })
  }

  /** Logs that a child exited with an unexpected reason while the supervisor was stopping it. */
  shutdownFailed(child: Child, pid: Pid, reason: Term): void {
    this.#log('error', child, `did not shut down cleanly: ${reasonText(reason)}`, reasonField(reason), pid)
  }

  cutRequests(child: Child, pid: Pid, connections: number): void {
    const what = `was stopped with unfinished requests on ${connections} of its HTTP connections, which were closed`
    this.#log('warn', child, `${what}. Raise its \`shutdown\` to give them more time`, { connections }, pid)
  }

  gaveUp(child: Child, max: number, seconds: number): void {
    this.#log('error', child, `exited too often: more than ${max} restarts in ${seconds} s; shutting down`, {})
  }

  unexpected(message: Term): void {
    this.#supervisor.log('warn', `dropped an unexpected message: ${termText(message)}`)
  }

  #log(level: 'debug' | 'warn' | 'error', child: Child, message: string, data: object, childPid = child.pid): void {
    const { logger } = this.#supervisor.table
    const supervisor = this.#supervisor.name ?? String(this.#supervisor.pid)
    const id = child.spec.id === undefined ? undefined : childKey(child.spec.id)
    const pid = childPid === undefined ? undefined : String(childPid)
    const subject = id === undefined ? `${pid}` : pid === undefined ? id : `${id} (${pid})`
    const context = withoutUndefined({ supervisor, child: id, pid })
    logger[level]({ ...context, ...data }, `supervisor ${supervisor}: child ${subject} ${message}`)
  }
}

/** The whole reason, including its stack trace, as a field of a log entry. */
function reasonField(reason: Term): { reason: string } {
  return { reason: print(maskRedacted(reason), { length: 4000 }) }
}

function errorText(error: unknown): string {
  const cause = error instanceof ExitError ? (error.cause ?? error) : error
  if (cause instanceof ExitError) return reasonText(cause.reason)
  const text = errorMessageWithName(cause)
  return text.length > MAX_ERROR_LENGTH ? `${text.slice(0, MAX_ERROR_LENGTH - 1)}…` : text
}
