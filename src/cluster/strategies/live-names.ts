import { Callbacks } from '../../base/events.ts'
import type { Logger } from '../../base/logger.ts'
import { until } from '../../base/wait.ts'
import type { PartialAnswer, StrategyContext } from '../strategy.ts'
import { warnOnlyOnce } from '../topology-reports.ts'

/** Heartbeat timing, and the limit on tracked nodes. */
export interface HeartbeatTiming {
  /** Maximum time between two heartbeats, in ms. */
  readonly interval: number
  /** A node expires after this time without a heartbeat, in ms. */
  readonly silence: number
  /** Maximum number of nodes to track. */
  readonly maxNames: number
}

/** Two heartbeats within this time come from a node that has just started. */
const REPEAT_WINDOW_MS = 100
/** The minimum time between two heartbeats that answer other nodes' heartbeats. */
const REPLY_INTERVAL_MS = 250

/**
 * Tracks the node names seen in heartbeats. The list is complete only after `silence` ms of uninterrupted listening.
 * Before that, a missing node may simply not have sent a heartbeat yet.
 *
 * Running nodes answer a disconnected node by dialing it. But after a machine has crashed, they may still hold a dead
 * link or a hanging dial to it. So a new node sends its first heartbeat twice, which libcluster's formats allow, and
 * running nodes reply to that with a heartbeat of their own. The new node then dials them.
 */
export class LiveNames {
  readonly #context: StrategyContext
  readonly #timing: HeartbeatTiming
  /** The time of each name's last heartbeat. */
  readonly #names = new Map<string, number>()
  #listeningSince: number
  #repliedAt = Number.NEGATIVE_INFINITY
  /** Whether the last answer was complete. */
  #wasComplete = false
  #hasChanged = false
  readonly #warn: Logger['warn']
  #failure: Error | undefined
  readonly #changes = new Callbacks<[]>()

  constructor(context: StrategyContext, timing: HeartbeatTiming) {
    this.#context = context
    this.#timing = timing
    this.#warn = warnOnlyOnce(context)
    this.#listeningSince = context.clock.now()
  }

  /** Call it right after the first heartbeat. @param repeat sends another one */
  announced(repeat: () => void): void {
    const { heartbeats } = this.#context
    // Only a topology dials the nodes that reply.
    if (heartbeats === undefined) return
    repeat()
    heartbeats.announced()
  }

  /**
   * Records a heartbeat. A new name is ignored if `maxNames` has been reached.
   *
   * @param reply sends this node's heartbeat
   */
  heartbeat(name: string, reply?: () => void): void {
    const now = this.#context.clock.now()
    const previous = this.#names.get(name)
    const { maxNames } = this.#timing
    if (previous === undefined && this.#names.size >= maxNames) {
      return this.#warn({ node: name }, `found more than ${maxNames} nodes (maxNames): ${name} and others are ignored`)
    }
    this.#names.set(name, now)
    if (previous === undefined) return this.changed()

    this.#context.heartbeats?.answer(name)
    if (now - previous >= REPEAT_WINDOW_MS || now - this.#repliedAt < REPLY_INTERVAL_MS) return
    this.#repliedAt = now
    reply?.()
  }

  /** Removes expired names. Call it regularly. */
  expire(): void {
    const { size } = this.#names
    const limit = this.#context.clock.now() - this.#timing.silence
    for (const [name, at] of this.#names) if (at <= limit) this.#names.delete(name)
    if (this.#names.size < size || this.#isComplete !== this.#wasComplete) this.changed()
  }

  /** Call it while heartbeats cannot be received or sent: the list is incomplete until `silence` ms later. */
  interrupted(): void {
    this.#listeningSince = this.#context.clock.now()
  }

  /** Makes {@link answers} yield again. */
  changed(): void {
    this.#hasChanged = true
    this.#changes.call()
  }

  /** Makes {@link answers} throw. Only the first error is kept. */
  fail(error: Error): void {
    this.#failure ??= error
    this.#changes.call()
  }

  /**
   * Yields all names, now and after each change.
   *
   * @param problems reasons why heartbeats cannot be received or sent now
   * @throws the error given to {@link fail}, or the signal's reason
   */
  async *answers(problems: () => readonly Error[] = () => []): AsyncGenerator<PartialAnswer> {
    const hasUpdate = (): boolean => {
      if (!this.#hasChanged && this.#failure !== undefined) throw this.#failure
      return this.#hasChanged
    }

    for (;;) {
      this.#hasChanged = false
      this.#wasComplete = this.#isComplete
      const errors = problems()
      yield { nodes: [...this.#names.keys()], errors, whole: this.#wasComplete && errors.length === 0 }
      await until(hasUpdate, (changed) => this.#changes.add(changed), this.#context.signal)
    }
  }

  get #isComplete(): boolean {
    return this.#context.clock.now() - this.#listeningSince >= this.#timing.silence
  }
}
