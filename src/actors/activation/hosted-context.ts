import { captureContext } from '../../base/async-context.ts'
import type { FakeTime } from '../../base/clock.ts'
import type { ActorContext, ActorNode } from '../api/actor.ts'
import { currentRun } from '../api/background-run.ts'
import type { Connections } from '../connections/connections.ts'
import { splitAddress } from '../protocol/wire.ts'
import { BackgroundWork } from '../runtime/background.ts'
import { ActorLifetime } from '../runtime/lifetime.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { MISTAKES } from '../runtime/mistakes.ts'
import { EXCLUSIVE, isFromFailedTurn, LocalTurn, STOP } from '../runtime/turn.ts'
import { HostedStorage } from '../storage/storage.ts'
import { HostedTasks, type TaskHost } from '../tasks/hosted-tasks.ts'

/**
 * What the application's code calls, through the members of `Actor`, and what those calls create. Each change joins the
 * running turn, or queues a turn of its own.
 */
export class HostedContext implements ActorContext {
  /** See `alarm.ts`. */
  alarm: number | null = null
  connections: Connections | undefined
  // These are created on first use, because most actors need none of them.
  usedStorage: HostedStorage | undefined
  usedTasks: HostedTasks | undefined
  lifetime: ActorLifetime | undefined
  readonly #activation: LiveActor & { readonly host: TaskHost }

  constructor(activation: LiveActor & { readonly host: TaskHost }) {
    this.#activation = activation
  }

  get id(): string {
    return splitAddress(this.#activation.address)[1]
  }

  get node(): ActorNode {
    return this.#activation.host.environment.node
  }

  get fence(): number {
    return this.#activation.fence
  }

  get signal(): AbortSignal {
    return this.ensureLifetime().signal
  }

  get storage(): HostedStorage {
    this.usedStorage ??= new HostedStorage(this.#activation)
    return this.usedStorage
  }

  get tasks(): HostedTasks {
    this.usedTasks ??= new HostedTasks(this.#activation, this.#activation.host, this.storage)
    return this.usedTasks
  }

  get fakeTime(): FakeTime | undefined {
    return this.#activation.host.environment.clock.fake
  }

  ensureLifetime(): ActorLifetime {
    const { address, isStopped, runner } = this.#activation
    this.lifetime ??= new ActorLifetime(address, () => this.usedTasks?.becameMovable())
    if (isStopped || runner.running?.name === STOP) this.lifetime.stop()
    return this.lifetime
  }

  setAlarm(time: number | null): void {
    const turn = this.#activation.runner.current
    turn?.rejectIfReadOnly('change the alarm')
    if (turn !== undefined) this.alarm = time
    else if (!this.#isTooLate('setAlarm')) void this.runExclusive(() => this.setAlarm(time))
  }

  deleteSelf(): void {
    const { address, host, runner } = this.#activation
    const turn = runner.current
    if (turn === undefined) {
      if (this.#isTooLate('deleteSelf')) return
      const [run, deletion] = [currentRun.getStore(), this.runExclusive(() => this.#deleteInOwnTurn())]
      if (run !== undefined) run.deletion = deletion
      return
    }

    turn.rejectIfReadOnly('delete the actor')
    const isOutdated = turn.queuedBy?.mayDeleteActor(this.usedTasks) === false
    if (isOutdated) return host.problems.warnOnce(address, MISTAKES.outdatedDeletion)
    this.usedTasks?.checkDeletion(turn)
    turn.deletesActor = true
  }

  /** A failed method's caller already has its error, and throwing another one in a timer would crash the process. */
  #isTooLate(name: string): boolean {
    const { address, host } = this.#activation
    if (!isFromFailedTurn(address)) return false
    host.problems.warnOnce(address, MISTAKES.callAfterFailure(name))
    return true
  }

  /** The caller of `deleteSelf()` may be a generator that is about to end. */
  #deleteInOwnTurn(): Promise<void> | undefined {
    this.deleteSelf()
    const { deletesActor, result } = this.#activation.runner.running as LocalTurn
    return deletesActor ? this.lifetime?.letStreamsEnd(result) : undefined
  }

  runExclusive<T>(work: () => T): Promise<Awaited<T>> {
    const { address, host, isStopped, runner } = this.#activation
    if (runner.current !== undefined) runner.current.mayAwait = 'runExclusive'
    // Background work that is still winding down is reported separately.
    if (isStopped && this.lifetime?.keepsAlive !== true) host.problems.warnOnce(address, MISTAKES.exclusiveAfterStop)
    const turn = new LocalTurn(EXCLUSIVE, address, work, captureContext())
    turn.queuedBy = currentRun.getStore()
    runner.enqueue(turn)
    return turn.result as Promise<Awaited<T>>
  }

  runInBackground(work: (signal: AbortSignal) => unknown): AbortController {
    return new BackgroundWork(this.#activation, work, this.#activation.runner.current).controller
  }

  waitForState(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    const turn = this.#activation.runner.current
    if (turn !== undefined) turn.mayAwait = 'waitForState'
    return this.ensureLifetime().waitFor(condition, signal)
  }
}
