import type { Clock } from '../../base/clock.ts'
import type { BackgroundWork } from '../runtime/background.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import type { Turn } from '../runtime/turn.ts'

/**
 * The first phase of a host's shutdown. It lasts while background work is running, or while a turn that may start such
 * work is unfinished. Only the turns that existed at the start or were passed to `include` are awaited.
 */
export class GracePeriod {
  readonly #clock: Clock
  readonly #work: ReadonlySet<BackgroundWork>
  readonly #startedAt: number
  /** The actors that may still have included turns. */
  readonly #actors = new Set<LiveActor>()
  readonly #included = new WeakSet<Turn>()

  constructor(clock: Clock, work: ReadonlySet<BackgroundWork>, live: Iterable<LiveActor>) {
    this.#clock = clock
    this.#work = work
    this.#startedAt = clock.now()
    for (const actor of live) for (const turn of turnsOf(actor)) this.include(actor, turn)
  }

  include(actor: LiveActor, turn: Turn): void {
    if (!this.#hasTime(actor.type)) return
    this.#actors.add(actor)
    this.#included.add(turn)
  }

  get hasWork(): boolean {
    for (const { owner } of this.#work) if (this.#hasTime(owner.type)) return true
    return false
  }

  get isOver(): boolean {
    const isAwaited = (actor: LiveActor): boolean =>
      !actor.isStopped && this.#hasTime(actor.type) && turnsOf(actor).some((turn) => this.#included.has(turn))
    return !this.hasWork && ![...this.#actors].some(isAwaited)
  }

  #hasTime({ gracePeriod }: HostedClass): boolean {
    return this.#clock.now() - this.#startedAt < gracePeriod
  }
}

function turnsOf({ mailbox, runner }: LiveActor): readonly Turn[] {
  return runner.running === undefined ? mailbox.turns : [runner.running, ...mailbox.turns]
}
