import { splitAddress } from '../protocol/wire.ts'

/** Faster turns are never listed as slow, which keeps the common case cheap. */
const MIN_SLOW_TURN_MS = 1
const MAX_SLOW_ACTORS = 10
const SLOW_TURN_WINDOW_MS = 60_000

/** The actors of one node. */
export interface ActorsReport {
  readonly classes: readonly {
    readonly name: string
    /** The number of live actors. */
    readonly actors: number
    /** The number of methods, hooks and exclusive functions that have run since the class was hosted. */
    readonly turns: number
    /** The number of calls that are waiting in mailboxes. */
    readonly queued: number
    /** The number of tasks that are running. */
    readonly runningTasks: number
    /** The number of tasks whose last attempt has failed. */
    readonly failingTasks: number
  }[]
  /** The actors with the longest turns of the last minute, including turns that are still running. Slowest first. */
  readonly slowest: readonly SlowActor[]
}

/** An actor, and its longest recent turn. */
export interface SlowActor {
  readonly class: string
  readonly id: string
  readonly method: string
  readonly durationMs: number
}

interface SlowTurn {
  readonly address: string
  readonly method: string
  readonly durationMs: number
  readonly seenAt: number
}

/** Keeps the longest recent turn of each of the slowest actors. */
export class SlowTurns {
  /** Slowest first. */
  #turns: SlowTurn[] = []

  add(address: string, turn: { readonly name: string; readonly startedAt: number }, now: number): void {
    const durationMs = now - turn.startedAt
    if (durationMs < MIN_SLOW_TURN_MS) return

    const recent = this.#recent(now)
    if (recent.some((other) => other.address === address && other.durationMs >= durationMs)) return
    this.#turns = [
      ...recent.filter((other) => other.address !== address),
      { address, method: turn.name, durationMs, seenAt: now },
    ]
      .sort((a, b) => b.durationMs - a.durationMs)
      .slice(0, MAX_SLOW_ACTORS)
  }

  list(now: number): SlowActor[] {
    return this.#recent(now).map(({ address, method, durationMs }) => {
      const [className, id] = splitAddress(address)
      return { class: className, id, method, durationMs: Math.round(durationMs) }
    })
  }

  #recent(now: number): SlowTurn[] {
    return this.#turns.filter(({ seenAt }) => now - seenAt < SLOW_TURN_WINDOW_MS)
  }
}
