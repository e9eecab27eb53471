import { captureContext } from '../../base/async-context.ts'
import type { FakeTime } from '../../base/clock.ts'
import type { ActorContext, ActorNode } from '../api/actor.ts'
import { currentRun } from '../api/background-run.ts'
import type { Connections } from '../connections/connections.ts'
import { splitAddress } from '../protocol/wire.ts'
import type { ActorRecord } from '../records/record.ts'
import { BackgroundWork } from '../runtime/background.ts'
import type { HostedActor, HostedClass } from '../runtime/hosted-class.ts'
import { ActorLifetime } from '../runtime/lifetime.ts'
import { currentTurn, EXCLUSIVE, isFromFailedTurn, LocalTurn, STOP, type Turn } from '../runtime/turn.ts'
import { HostedStorage } from '../storage/storage.ts'
import { HostedTasks, type TaskHost } from '../tasks/hosted-tasks.ts'
import type { ActorState } from './state.ts'

/**
 * The side of an `Activation` that the application's code calls, through the members of `Actor`. It is a base class
 * because a separate object would cost memory for each live actor.
 */
export abstract class HostedContext<Host extends TaskHost> implements ActorContext {
  readonly host: Host
  readonly type: HostedClass
  readonly address: string
  fence = 0
  alarm: number | null = null
  isDeleted = false
  connections: Connections | undefined
  /** Set before any turn runs. */
  record!: ActorRecord
  /** Undefined before the start, and once the instance must not change the state any more. */
  state: ActorState | undefined
  protected actor: HostedActor | undefined
  /** When a turn last ended, or a connection or a stream last kept the actor alive. */
  protected usedAt = 0
  // These are created on first use, because most actors need none of them.
  protected usedStorage: HostedStorage | undefined
  protected usedTasks: HostedTasks | undefined
  protected lifetime: ActorLifetime | undefined

  constructor(host: Host, type: HostedClass, address: string) {
    this.host = host
    this.type = type
    this.address = address
  }

  abstract readonly running: Turn | undefined
  abstract get mailbox(): readonly Turn[]
  abstract get isRunning(): boolean
  abstract get isStopped(): boolean
  abstract enqueue(turn: Turn): void
  abstract runNext(turns: readonly Turn[]): void
  abstract removeQueued(isRemoved: (turn: Turn, index: number) => boolean): Turn[]
  abstract abort(): void

  get id(): string {
    return splitAddress(this.address)[1]
  }

  get node(): ActorNode {
    return this.host.environment.node
  }

  get signal(): AbortSignal {
    return this.ensureLifetime().signal
  }

  get storage(): HostedStorage {
    this.usedStorage ??= new HostedStorage(this, this.record, this.host.environment)
    return this.usedStorage
  }

  get tasks(): HostedTasks {
    this.usedTasks ??= new HostedTasks(this, this.host, this.record)
    return this.usedTasks
  }

  get runningTasks(): number {
    return this.usedTasks?.runningCount ?? 0
  }

  get fakeTime(): FakeTime | undefined {
    return this.host.environment.clock.fake
  }

  setAlarm(time: number | null): void {
    this.turn?.rejectIfReadOnly('change the alarm')
    if (this.turn !== undefined) this.alarm = time
    else if (isFromFailedTurn(this.address)) this.#refuseLateCall('setAlarm')
    else void this.runExclusive(() => this.setAlarm(time))
  }

  deleteSelf(): void {
    this.turn?.rejectIfReadOnly('delete the actor')
    if (this.turn === undefined) {
      if (isFromFailedTurn(this.address)) return this.#refuseLateCall('deleteSelf')
      const [run, deletion] = [currentRun.getStore(), this.runExclusive(() => this.#deleteInOwnTurn())]
      if (run !== undefined) run.deletion = deletion
      return
    }
    if (this.turn.queuedBy?.mayDeleteActor(this.usedTasks) === false) {
      const message = 'deleteSelf() has no effect in a task that was replaced or canceled. Check signal.aborted first'
      return this.host.problems.warnOnce(this, 'outdated deletion', message)
    }
    this.usedTasks?.checkDeletion(this.turn)
    this.turn.deletesActor = true
  }

  /** The method's caller already has its error, and throwing another one in a timer would crash the process. */
  #refuseLateCall(name: string): void {
    const message = `${name}() has no effect in code that a failed method has started`
    this.host.problems.warnOnce(this, `late ${name}`, `${message}. In a timer or a listener, use runExclusive()`)
  }

  /** The caller of `deleteSelf()` may be a generator that is about to end. */
  #deleteInOwnTurn(): Promise<void> | undefined {
    this.deleteSelf()
    const { deletesActor, result } = this.running as LocalTurn
    return deletesActor ? this.lifetime?.letStreamsEnd(result) : undefined
  }

  runExclusive<T>(work: () => T): Promise<Awaited<T>> {
    if (this.turn !== undefined) this.turn.mayAwait = 'runExclusive'
    // Background work that is still winding down is reported separately.
    if (this.isStopped && this.lifetime?.keepsAlive !== true) this.host.problems.usedAfterStop(this)
    const turn = new LocalTurn(EXCLUSIVE, this.address, work, captureContext())
    turn.queuedBy = currentRun.getStore()
    // The failure is logged. If a timer ignores the promise, an unhandled rejection would crash each host in turn.
    turn.result.catch(() => {})
    this.enqueue(turn)
    return turn.result as Promise<Awaited<T>>
  }

  runInBackground(work: (signal: AbortSignal) => unknown): AbortController {
    return new BackgroundWork(this.host, this, this.ensureLifetime(), work, this.turn).controller
  }

  waitForState(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    if (this.turn !== undefined) this.turn.mayAwait = 'waitForState'
    return this.ensureLifetime().waitFor(condition, signal)
  }

  /** The running turn, if the calling code is a part of it. */
  get turn(): Turn | undefined {
    const { running } = this
    return running?.isUntracked || running === currentTurn() ? running : undefined
  }

  ensureLifetime(): ActorLifetime {
    this.lifetime ??= new ActorLifetime(this.address, () => this.usedTasks?.becameMovable())
    if (this.isStopped || this.running?.name === STOP) this.lifetime.stop()
    return this.lifetime
  }
}
