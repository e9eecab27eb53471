import type { CommitWaiter } from '../records/record.ts'

/** What an {@link OutputGate} needs from its actor. */
export interface GatedActor {
  readonly record: { afterCommit(waiter: CommitWaiter): void }
  readonly runner: { readonly running: unknown }
  readonly host: { readonly environment: { later(run: () => void): void } }
  readonly state: { readonly hasChanged: boolean } | undefined
}

/**
 * Keeps what generators and timers send from showing a change that is then rolled back. Their output waits for the commits
 * so far. If it follows a read of `this.state` in the same event loop turn, it also waits for a running turn that has
 * changed the state. Later output queues up behind it.
 */
export class OutputGate {
  readonly #actor: GatedActor
  /** `discard` is undefined for output that only waits to keep its place. */
  #held: { readonly output: CommitWaiter; readonly discard: (() => void) | undefined }[] = []
  #followsRead = false

  constructor(actor: GatedActor) {
    this.#actor = actor
  }

  /** Called when code outside the running turn uses the state. */
  noteRead(): void {
    if (this.#followsRead) return
    this.#followsRead = true
    // Comparing the state for each item would take quadratic time for a stream of that state.
    this.#actor.host.environment.later(() => {
      this.#followsRead = false
      if (this.#held.length > 0 && !this.#actor.state?.hasChanged) this.release(false)
    })
  }

  /** @param discard called in place of the output if it may show a change that has been rolled back */
  send(output: CommitWaiter, discard: () => void): void {
    const mayShowChange = this.#followsRead && this.#actor.runner.running !== undefined
    if (mayShowChange || this.#held.length > 0)
      this.#held.push({ output, discard: mayShowChange ? discard : undefined })
    else this.#actor.record.afterCommit(output)
  }

  /** Called when the running turn's changes have been kept or, with `isUndone`, rolled back. */
  release(isUndone: boolean): void {
    if (this.#held.length === 0) return
    for (const { output, discard } of this.#held.splice(0)) {
      if (isUndone && discard !== undefined) discard()
      else this.#actor.record.afterCommit(output)
    }
  }
}
