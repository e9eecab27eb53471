import { withoutContext } from '../../base/async-context.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { EXCLUSIVE, LocalTurn, TaskTurn, type Turn } from '../runtime/turn.ts'

/** After this long, a series ends, so that the next pass can start background tasks. */
const MAX_SERIES_MS = 250
/** The same limit while other turns wait. */
const MAX_CONTENDED_SERIES_MS = 25

type TurnQueue = Pick<LiveActor, 'address' | 'isRunning' | 'mailbox' | 'runner'>

/** One foreground task in a series. */
export interface TaskStep {
  readonly label: string
  /** Whether the task must not run after all. Once true, it stays true. */
  isSkipped(): boolean
  run(turn: Turn): unknown
}

/**
 * Shares an actor's time between its tasks and its calls, so that neither can starve the other. Tasks run in short
 * series, ahead of the mailbox. After each series, the mailbox has priority for as long as the series has taken.
 */
export class TaskTurns {
  readonly #activation: TurnQueue
  readonly #clock: Clock
  #yieldsUntil = Number.NEGATIVE_INFINITY

  constructor(activation: TurnQueue, clock: Clock) {
    this.#activation = activation
    this.#clock = clock
  }

  /** Runs as many steps as fit in a series. Resolves when the last turn has ended, without waiting for its commit. */
  runSeries(steps: readonly TaskStep[]): Promise<void> {
    const [activation, clock] = [this.#activation, this.#clock]
    const rest = [...steps]
    let startedAt: number | undefined
    let timer: Timer | undefined

    return new Promise((resolve) => {
      const nextTurn = (): Turn | undefined => {
        const elapsed = startedAt === undefined ? 0 : clock.now() - startedAt
        const hasTime = elapsed < (activation.mailbox.turns.length > 0 ? MAX_CONTENDED_SERIES_MS : MAX_SERIES_MS)
        while (rest[0]?.isSkipped()) rest.shift()
        const step = hasTime && activation.isRunning ? rest.shift() : undefined
        if (step === undefined) {
          if (startedAt !== undefined) this.#yieldsUntil = clock.now() + elapsed
          return void resolve()
        }

        const turn: TaskTurn = new TaskTurn(step.label, activation.address, () => {
          timer?.cancel()
          startedAt ??= clock.now()
          turn.addEffect({ ended: continueSeries })
          return step.isSkipped() ? undefined : step.run(turn)
        })
        turn.result.catch(() => {
          if (activation.isRunning && turn.isFinished) return
          timer?.cancel()
          resolve()
        })
        return turn
      }
      const continueSeries = (): void => {
        const turn = nextTurn()
        if (turn !== undefined) this.#runAhead(turn)
      }

      const first = nextTurn()
      if (first === undefined) return
      const delay = this.#yieldsUntil - clock.now()
      if (delay <= 0) return this.#runAhead(first)
      timer = withoutContext(() => clock.after(delay, () => this.#promote(first)))
      activation.runner.enqueue(first)
    })
  }

  /**
   * Resolves once the exclusive functions that are queued or running have ended. Outside a turn, `deleteSelf` and
   * `setAlarm` queue such a function, and return nothing to wait for.
   */
  afterExclusiveTurns(): Promise<unknown> | undefined {
    const { address, mailbox, runner } = this.#activation
    if (runner.running?.name !== EXCLUSIVE && !mailbox.turns.some(({ name }) => name === EXCLUSIVE)) return undefined

    const turn = new TaskTurn('(tasks)', address, () => {})
    runner.enqueue(turn)
    return turn.result.catch(() => {})
  }

  #promote(turn: Turn): void {
    const { isRunning, mailbox } = this.#activation
    if (!isRunning || mailbox.turns.indexOf(turn) <= 0) return
    mailbox.remove((each) => each === turn)
    this.#runAhead(turn)
  }

  /** Hooks that lead the mailbox, such as `onReattach`, keep their place. */
  #runAhead(turn: Turn): void {
    const { mailbox, runner } = this.#activation
    const end = mailbox.turns.findIndex((each) => !(each instanceof LocalTurn) || each.name === EXCLUSIVE)
    const hooks = end === 0 ? [] : mailbox.remove((_, index) => end === -1 || index < end)
    runner.runNext([...hooks, turn])
  }
}
