import { deferred } from '../base/wait.ts'
import type { PgScope } from '../erlang/kernel/pg/pg-scope.ts'
import type { ServiceProcess } from '../erlang/process/service-process.ts'

export interface DrainEnvironment {
  readonly scope: PgScope
  /** The process that represents the host in the group of each class. */
  readonly process: ServiceProcess
  classNames(): readonly string[]
  hosts(className: string): readonly string[]
  /** Whether a node is not leaving. */
  isStaying(node: string): boolean
}

/**
 * Keeps a leaving host available to the calls that leaving nodes have to finish, for the classes that no other host can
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
    return !this.#environment.classNames().every((name) => this.#hasSuccessor(name))
  }

  /** Whether the host runs a call from a node. A leaving host may be waiting for a turn, and a leaving node for any call. */
  accepts(className: string, caller: string, isFromTurn: boolean): boolean {
    const { isStaying, process } = this.#environment
    if (!this.#standsIn(className)) return false
    if (this.#phase === 'calls') return isFromTurn || !isStaying(caller)
    return isFromTurn && (this.#phase === 'turns' || caller === process.pid.node)
  }

  /** Whether a class's actors keep running when a call is refused, because no other host could start them. */
  keeps(className: string): boolean {
    return this.#phase === 'calls' && this.#standsIn(className)
  }

  /** Called repeatedly, with whether a leaving node is still waiting for calls. */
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

  /** Waits for the leaving nodes' calls. After that, only the host's own turns, such as `onStop` hooks, can make calls. */
  async awaitCalls(): Promise<void> {
    await this.#finished.promise
    this.#phase = 'hooks'
  }

  end(): void {
    this.#phase = 'nothing'
  }

  #standsIn(className: string): boolean {
    return this.#phase !== 'nothing' && !this.#hasSuccessor(className)
  }

  #hasSuccessor(className: string): boolean {
    const { hosts, isStaying } = this.#environment
    return hosts(className).some(isStaying)
  }
}
