import { deferred } from '../base/wait.ts'
import type { PgScope } from '../erlang/kernel/pg/pg-scope.ts'
import type { ServiceProcess } from '../erlang/process/service-process.ts'

interface DrainEnvironment {
  readonly scope: PgScope
  /** The process that represents the host in the group of each class. */
  readonly process: ServiceProcess
  classNames(): readonly string[]
  /** Whether a host that is not leaving has the class. */
  hasSuccessor(className: string): boolean
}

/**
 * Keeps a leaving host available to the calls that its node still has to finish, for the classes that no other host can
 * take. Otherwise those calls would wait for a host, while `leave()` waits for them.
 */
export class Drain {
  readonly #environment: DrainEnvironment
  readonly #finished = deferred()
  #awaitsCalls = true
  #isOver = false

  constructor(environment: DrainEnvironment) {
    this.#environment = environment
    environment.process.servesWhileLeaving = true
  }

  /** Whether the host runs a call. A turn may be one that a host waits for, and a local caller one that the node does. */
  accepts(className: string, isFromTurn: boolean, isLocal: boolean): boolean {
    return (isFromTurn || (isLocal && this.#awaitsCalls)) && this.#standsIn(className)
  }

  /** Called repeatedly, with whether the node is still waiting for calls. */
  update(hasRunningCalls: boolean): void {
    if (hasRunningCalls && this.#environment.classNames().some((name) => this.#standsIn(name))) return
    this.#awaitsCalls = false
    this.#finished.resolve()
  }

  /** Keeps the host in the groups of the classes that it still serves. `leave()` has removed it from all of them. */
  announce(): void {
    const { classNames, process, scope } = this.#environment
    if (scope.closed || process.ended) return
    for (const name of classNames()) {
      if (!this.#standsIn(name)) scope.leave(name, process.pid)
      else if (scope.localMembers(name).length === 0) scope.join(name, process.pid)
    }
  }

  /** Waits for the node's calls, and then accepts no more. */
  async end(): Promise<void> {
    await this.#finished.promise
    this.#isOver = true
  }

  #standsIn(className: string): boolean {
    return !this.#isOver && !this.#environment.hasSuccessor(className)
  }
}
