import type { Atom } from '../../term/atom.ts'
import type { Pid } from '../../term/identifiers.ts'
import type { Term } from '../../term/term.ts'
import { call } from '../call.ts'
import { SHUTDOWN } from '../exit-reason.ts'
import type { LocalProcess } from '../local-process.ts'
import type { LocalServer } from '../local-server.ts'
import { whenExited } from '../watchers.ts'
import type { Child } from './children.ts'
import { type ChildSpec, resolveChild } from './options.ts'
import { type ChildCounts, countChildren, SupervisorCommand, type SupervisorServer } from './supervisor-server.ts'

/** Information about a child, returned by {@link Supervisor.whichChildren}. */
export interface ChildInfo {
  readonly id: string | Atom | undefined
  /** Undefined if the child is not running. */
  readonly pid: Pid | undefined
  /** The last restart failed, and the next attempt is scheduled. */
  readonly restarting: boolean
  readonly type: 'worker' | 'supervisor'
}

/**
 * A running supervisor, returned by `node.supervise`. Requests and child exits are handled one at a time. If the
 * supervisor has exited, all methods reject with `CallError` (`ERR_NOPROC`, `ERR_CALL_EXIT`).
 *
 * Behaves like OTP's `supervisor`. Children without an id behave as they do under Elixir's `DynamicSupervisor`.
 */
export interface Supervisor extends AsyncDisposable {
  readonly pid: Pid

  /**
   * Adds a child and starts it. Resolves when its `init` has finished. A child's `init` must not await this method: the
   * supervisor is waiting for that `init`, so the two would deadlock.
   *
   * @throws ChildError `already_started`, `already_present`; OptionError; or the error thrown by its `init`, like
   *   `node.start`. The child is not added in these cases.
   */
  startChild(child: ChildSpec): Promise<Pid>

  /**
   * Stops a child without restarting it, and resolves when it has exited. A non-temporary child with an id is kept, so
   * that {@link Supervisor.restartChild} can start it again.
   *
   * @throws ChildError `not_found`
   */
  terminateChild(child: string | Atom | Pid): Promise<void>

  /**
   * Starts a child that is not running.
   *
   * @throws ChildError `not_found`, `running`, `restarting`; or the error thrown by its `init`
   */
  restartChild(id: string | Atom): Promise<Pid>

  /** Removes a child that is not running. @throws ChildError `not_found`, `running`, `restarting` */
  deleteChild(id: string | Atom): Promise<void>

  /** Returns all children, most recently added first. */
  whichChildren(): Promise<ChildInfo[]>

  countChildren(): Promise<ChildCounts>

  /**
   * Stops the children in reverse start order, then the supervisor. Resolves when the supervisor has exited, regardless
   * of the reason.
   *
   * @param reason default `shutdown`.
   */
  close(reason?: Term): Promise<void>
}

export class SupervisorImpl implements Supervisor {
  readonly #process: LocalServer
  readonly #outside: LocalProcess

  constructor(process: LocalServer, outside: LocalProcess) {
    this.#process = process
    this.#outside = outside
  }

  get pid(): Pid {
    return this.#process.pid
  }

  startChild(child: ChildSpec): Promise<Pid> {
    return this.#runCommand(async (supervisor) => supervisor.start(resolveChild(child, supervisor.autoShutdown)))
  }

  terminateChild(child: string | Atom | Pid): Promise<void> {
    return this.#runCommand((supervisor) => supervisor.end(child))
  }

  restartChild(id: string | Atom): Promise<Pid> {
    return this.#runCommand((supervisor) => supervisor.restart(id))
  }

  deleteChild(id: string | Atom): Promise<void> {
    return this.#runCommand(async (supervisor) => supervisor.delete(id))
  }

  whichChildren(): Promise<ChildInfo[]> {
    const describe = ({ pid, restarting, spec: { id, type } }: Child): ChildInfo => ({ id, pid, restarting, type })
    return this.#runCommand(async ({ children }) => Array.from(children, describe).reverse())
  }

  countChildren(): Promise<ChildCounts> {
    return this.#runCommand(async ({ children }) => countChildren(children))
  }

  close(reason: Term = SHUTDOWN): Promise<void> {
    this.#process.stop(reason)
    return whenExited(this.#process)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  toString(): string {
    return this.pid.toString()
  }

  async #runCommand<T>(operation: (supervisor: SupervisorServer) => Promise<T>): Promise<T> {
    let outcome: Promise<T> | undefined
    const command = new SupervisorCommand(async (supervisor) => {
      outcome = operation(supervisor)
      await outcome.catch(() => {})
    })
    await call(this.#outside, this.pid, command as unknown as Term, { timeout: Number.POSITIVE_INFINITY })
    return outcome as unknown as Promise<T>
  }
}
