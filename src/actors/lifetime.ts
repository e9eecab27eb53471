import { bindContext, withoutContext } from '../base/async-context.ts'
import { Callbacks } from '../base/events.ts'
import { addAbortCallback, removeAbortCallback, until } from '../base/wait.ts'
import { runDetached } from '../calls/current-call.ts'
import type { TypeRegistry } from '../erlang/term/type-registry.ts'
import { CommittedStream } from './committed-stream.ts'
import type { ActorRecord } from './record.ts'
import { runInTurn, stoppedError, type TurnEffect } from './turn.ts'

/** The work that an actor does between its turns: background functions and streams. Most actors have none. */
export class ActorLifetime {
  /** Called after each turn that changed the state, and when the actor stops. */
  readonly changes = new Callbacks<[]>()
  readonly #address: string
  readonly #stopping = new AbortController()
  #tasks = 0

  constructor(address: string) {
    this.#address = address
  }

  get signal(): AbortSignal {
    return this.#stopping.signal
  }

  /** Whether background work or a stream keeps the actor alive. */
  get isBusy(): boolean {
    return this.#tasks > 0
  }

  stop(): void {
    if (this.signal.aborted) return
    withoutContext(() => this.#stopping.abort(stoppedError(this.#address)))
    this.changes.call()
  }

  /** Delays `start` until a turn is committed. The actor counts as busy in the meantime. */
  startOnCommit(start: () => void): TurnEffect {
    return {
      keep: () => {
        this.#tasks++
        return false
      },
      committed: () => {
        this.#tasks--
        start()
      },
    }
  }

  /** Runs background work. Rejects with its error, unless the work was aborted. */
  async run(work: (signal: AbortSignal) => unknown, controller: AbortController): Promise<void> {
    const abort = (): void => controller.abort(this.signal.reason)
    if (this.signal.aborted) return abort()

    this.#tasks++
    addAbortCallback(this.signal, abort)
    try {
      // The work starts a little later, so that it cannot interrupt the delivery of a commit's replies.
      await Promise.resolve()
      await runInTurn(undefined, false, () => runDetached(() => work(controller.signal)))
    } catch (error) {
      if (!controller.signal.aborted) throw error
    } finally {
      removeAbortCallback(this.signal, abort)
      this.#tasks--
    }
  }

  /** See `Actor.waitForState`. */
  async waitFor(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    const isOver = (): boolean => {
      this.signal.throwIfAborted()
      return condition()
    }
    await until(bindContext(isOver), (check) => this.changes.add(check), signal ?? this.signal)
  }

  /** Wraps the stream that a method has returned. It keeps the actor alive until it ends. */
  guardStream(source: AsyncIterable<unknown>, record: ActorRecord, types?: TypeRegistry): AsyncIterable<unknown> {
    const stream = new CommittedStream(source, record, this.signal, () => this.#tasks--, types)
    this.#tasks++
    return stream
  }
}
