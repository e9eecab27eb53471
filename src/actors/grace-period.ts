import type { Clock } from '../base/clock.ts'
import { pause } from '../base/wait.ts'
import type { BackgroundWork } from './background.ts'
import type { HostedClass } from './hosted-class.ts'
import { type CallHeader, FROM_TURN } from './protocol.ts'
import type { Turn } from './turn.ts'

const POLL_MS = 20

interface GracedActor {
  readonly type: HostedClass
  readonly isStopped: boolean
  readonly running: Turn | undefined
  readonly mailbox: readonly Turn[]
}

/**
 * The time before a host leaves. It lasts while there is background work, or an accepted turn that may start some.
 * Calls are accepted only while there is work, because a steady flow of calls would otherwise use up the whole period.
 */
export class GracePeriod {
  readonly #clock: Clock
  readonly #work: ReadonlySet<BackgroundWork>
  readonly #startedAt: number
  /** The actors that may still have accepted turns. */
  readonly #actors = new Set<GracedActor>()
  readonly #accepted = new WeakSet<Turn>()

  constructor(clock: Clock, work: ReadonlySet<BackgroundWork>, live: Iterable<GracedActor>) {
    this.#clock = clock
    this.#work = work
    this.#startedAt = clock.now()
    for (const actor of live) for (const turn of turnsOf(actor)) this.accepted(actor, turn)
  }

  /** Whether a call must wait for the actor's next host. A call from a turn cannot, because that turn may be awaited. */
  turnsAway(type: HostedClass, { flags }: CallHeader): boolean {
    return (flags & FROM_TURN) === 0 && this.#hasTime(type) && !this.#hasWork()
  }

  accepted(actor: GracedActor, turn: Turn): void {
    if (!this.#hasTime(actor.type)) return
    this.#actors.add(actor)
    this.#accepted.add(turn)
  }

  /** Rejects if the host closes first. */
  async end(closing: AbortSignal): Promise<void> {
    while (this.#hasTurns() || this.#hasWork()) await pause(POLL_MS, this.#clock, closing, { keepAlive: true })
  }

  #hasTime({ gracePeriod }: HostedClass): boolean {
    return this.#clock.now() - this.#startedAt < gracePeriod
  }

  #hasWork(): boolean {
    for (const { owner } of this.#work) if (this.#hasTime(owner.type)) return true
    return false
  }

  #hasTurns(): boolean {
    for (const actor of this.#actors) {
      const isWaitedFor = !actor.isStopped && this.#hasTime(actor.type)
      if (isWaitedFor && turnsOf(actor).some((turn) => this.#accepted.has(turn))) return true
      this.#actors.delete(actor)
    }
    return false
  }
}

function turnsOf({ running, mailbox }: GracedActor): readonly Turn[] {
  return running === undefined ? mailbox : [running, ...mailbox]
}
