import { deferred } from '../base/wait.ts'
import type { PgScope } from '../erlang/kernel/pg/pg-scope.ts'
import type { ServiceProcess } from '../erlang/process/service-process.ts'

export interface DrainEnvironment {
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
  /** What the host still waits for. Each phase accepts fewer calls than the one before. */
  #phase: 'calls' | 'turns' | 'hooks' | 'nothing' = 'calls'

  constructor(environment: DrainEnvironment) {
    this.#environment = environment
    environment.process.servesWhileLeaving = true
  }

  /** Whether any class has no other host. */
  get lacksSuccessor(): boolean {
    const { classNames, hasSuccessor } = this.#environment
    return !classNames().every(hasSuccessor)
  }

  /** Whether the host runs a call. A turn may be one that a host waits for, and a local caller one that the node does. */
  accepts(className: string, isFromTurn: boolean, isLocal: boolean): boolean {
    if (!this.#standsIn(className)) return false
    if (this.#phase === 'calls') return isFromTurn || isLocal
    return isFromTurn && (isLocal || this.#phase === 'turns')
  }

  /** Called repeatedly, with whether the node is still waiting for calls. */
  update(hasRunningCalls: boolean): void {
    if (this.#phase !== 'calls' || (hasRunningCalls && this.lacksSuccessor)) return
    this.#phase = 'turns'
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

  /** Waits for the node's calls. After that, only the host's own turns, such as `onStop` hooks, can make calls. */
  async awaitCalls(): Promise<void> {
    await this.#finished.promise
    this.#phase = 'hooks'
  }

  end(): void {
    this.#phase = 'nothing'
  }

  #standsIn(className: string): boolean {
    return this.#phase !== 'nothing' && !this.#environment.hasSuccessor(className)
  }
}
