import { bindContext, withoutContext } from '../../base/async-context.ts'
import type { Timer } from '../../base/clock.ts'
import { errorMessageWithName, hasCode } from '../../base/errors.ts'
import { addAbortCallback, removeAbortCallback } from '../../base/wait.ts'
import { runDetached } from '../../calls/context/current-call.ts'
import type { HostPhase } from './host-phase.ts'
import type { ActorLifetime } from './lifetime.ts'
import type { Host, LiveActor } from './live-actor.ts'
import { runInTurn, stoppedError, type Turn, type TurnEffect } from './turn.ts'

/** How long work may run if its actor was already stopping when it started. A longer `gracePeriod` replaces this. */
const LATE_WORK_MS = 5000

/**
 * One call of `runInBackground`. Once its turn is committed, the application relies on the work, so it starts even if
 * the actor is stopping by then. Such late work does not delay the stop: it continues without its actor for a while.
 */
export class BackgroundWork implements TurnEffect {
  readonly controller = new AbortController()
  readonly owner: LiveActor
  /** The host's phase when the work was requested. */
  readonly requestedIn: HostPhase
  /** The run of a background task. A leaving host waits for it, whereas it aborts other work. */
  readonly isTask: boolean
  isStarted = false
  isLate = false
  readonly #host: Host
  readonly #lifetime: ActorLifetime
  readonly #name: string
  readonly #start: () => void
  /** Whether Tsunagi, rather than the application, has aborted the signal. */
  #isInterrupted = false
  #isReported = false
  #stopped: Promise<void> | undefined

  /** @param turn the turn that must be committed first */
  constructor(owner: LiveActor, work: (signal: AbortSignal) => unknown, turn: Turn | undefined, isTask = false) {
    this.isTask = isTask
    this.owner = owner
    this.requestedIn = owner.host.departure.phase
    this.#host = owner.host
    this.#lifetime = owner.context.ensureLifetime()
    this.#name = turn === undefined ? 'background work' : `the background work of ${turn.label}()`
    this.#start = bindContext(() => {
      this.#stopped = this.#run(work)
    })

    if (turn !== undefined) turn.addEffect(this)
    else if (this.#lifetime.signal.aborted) this.cutShort('the actor has stopped')
    else {
      this.keep()
      this.committed()
    }
  }

  keep(): boolean {
    this.#host.backgroundWork.add(this)
    this.#lifetime.backgroundWork.add(this)
    return false
  }

  committed(): void {
    this.isStarted = true
    this.#start()
  }

  /** Aborts the work, and warns that it has not finished. `cause` completes the sentence. */
  cutShort(cause: string): void {
    if (!this.controller.signal.aborted)
      this.#warn(`${this.isStarted ? 'was aborted' : 'did not start'}, because ${cause}`)
    this.#abort()
  }

  async #run(work: (signal: AbortSignal) => unknown): Promise<void> {
    // The work starts a little later, so that it cannot interrupt the delivery of a commit's replies.
    await Promise.resolve()

    const stopping = this.#lifetime.signal
    this.isLate = stopping.aborted || (this.#host.departure.isPastGrace && !this.isTask)
    const timer = this.isLate ? this.#limitLateWork() : undefined
    if (!this.isLate) addAbortCallback(stopping, this.#onActorStop)
    try {
      await runInTurn(undefined, false, () => runDetached(() => work(this.controller.signal)))
    } catch (error) {
      this.#failed(error)
    } finally {
      timer?.cancel()
      removeAbortCallback(stopping, this.#onActorStop)
      this.#host.backgroundWork.delete(this)
      this.#lifetime.workEnded(this)
    }
  }

  #limitLateWork(): Timer {
    const limit = Math.max(LATE_WORK_MS, this.owner.type.gracePeriod)
    return this.#host.environment.clock.after(limit, () => this.cutShort(`it outlasted its actor by ${limit} ms`))
  }

  readonly #onActorStop = (): void => {
    const { phase } = this.#host.departure
    if (phase === 'draining' || phase === 'stopping') this.cutShort('its class has no `gracePeriod`')
    else this.#abort()
  }

  #abort(): void {
    if (this.#stopped !== undefined && !this.#isInterrupted)
      this.#host.departure.awaitCleanup(this.owner.address, this.#stopped)
    this.#isInterrupted ||= !this.controller.signal.aborted
    this.#host.backgroundWork.delete(this)
    withoutContext(() => this.controller.abort(stoppedError(this.owner.address)))
  }

  #failed(error: unknown): void {
    const isStop = hasCode(error, 'ERR_ACTOR_STOPPED') && this.#lifetime.signal.aborted
    if (!this.controller.signal.aborted) {
      if (isStop) this.#warn('could not finish, because the actor has stopped')
      else this.#host.problems.failed(this.owner.address, 'background work', error)
      return
    }

    // Work that honors its signal ends as documented. Other work has lost something, such as a call to another actor.
    const isAbort = isStop || (error instanceof Error && error.name === 'AbortError')
    if (this.#isInterrupted && !isAbort)
      this.#warn(`failed after the actor had stopped: ${errorMessageWithName(error)}`)
  }

  #warn(outcome: string): void {
    if (!this.#isReported) this.#host.workLost(this.owner.address, this.#name, outcome)
    this.#isReported = true
  }
}
