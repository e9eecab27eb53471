import { bindContext, withoutContext } from '../../base/async-context.ts'
import { Callbacks } from '../../base/events.ts'
import { yieldToEventLoop } from '../../base/timers.ts'
import { until } from '../../base/wait.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { ActorRecord } from '../records/record.ts'
import { CommittedStream, type SourceWatcher } from './committed-stream.ts'
import type { HostPhase } from './host-phase.ts'
import { stoppedError } from './turn.ts'

/** The parts of a `BackgroundWork` that its actor uses. */
export interface Work {
  readonly requestedIn: HostPhase
  readonly isStarted: boolean
  cutShort(cause: string): void
}

/** The work that an actor does between its turns: background functions and streams. Most actors have none. */
export class ActorLifetime {
  /** Called after each turn that changed the state, and when the actor stops. */
  readonly changes = new Callbacks<[]>()
  /** The background work that is running or waits for a commit. */
  readonly backgroundWork = new Set<Work>()
  /** The open streams whose methods or sources have used `this.state`, and may still refer to its objects. */
  readonly streamsWithState = new Set<CommittedStream>()
  /** The streams whose sources have used `this.state` during the running turn. See {@link CommittedStream.hold}. */
  readonly #held = new Set<CommittedStream>()
  readonly #address: string
  readonly #stopping = new AbortController()
  readonly #onUnused: () => void
  readonly #streams = new Set<CommittedStream>()

  /** @param onUnused called when {@link ActorLifetime.keepsAlive} becomes false */
  constructor(address: string, onUnused: () => void) {
    this.#address = address
    this.#onUnused = onUnused
  }

  get signal(): AbortSignal {
    return this.#stopping.signal
  }

  /** Whether background work or a stream keeps the actor alive. */
  get keepsAlive(): boolean {
    return this.backgroundWork.size > 0 || this.#streams.size > 0
  }

  workEnded(work: Work): void {
    this.backgroundWork.delete(work)
    if (!this.keepsAlive) this.#onUnused()
  }

  /**
   * Gives a generator that has called `deleteSelf()` one turn of the event loop to end, because a stream that is still
   * open fails when its actor stops. Returns what the deleting turn must wait for.
   *
   * @param deletion the result of that turn
   */
  letStreamsEnd(deletion: Promise<unknown>): Promise<void> | undefined {
    if (this.#streams.size === 0) return undefined
    for (const stream of this.#streams) stream.holdUntil(deletion)
    return yieldToEventLoop()
  }

  /** Returns whether the stream is one of this actor's open ones. */
  stateUsedBy(stream: CommittedStream): boolean {
    const isOpen = this.#streams.has(stream)
    if (isOpen) this.streamsWithState.add(stream)
    return isOpen
  }

  holdStream(stream: CommittedStream): void {
    stream.hold()
    this.#held.add(stream)
  }

  get holdsStreams(): boolean {
    return this.#held.size > 0
  }

  /** Called when the running turn's changes have been kept or, with `isUndone`, rolled back, or if it has none. */
  releaseStreams(isUndone: boolean): void {
    if (!this.holdsStreams) return
    for (const stream of this.#held) stream.release(isUndone)
    this.#held.clear()
  }

  #streamEnded(stream: CommittedStream): void {
    this.streamsWithState.delete(stream)
    this.#streams.delete(stream)
    if (!this.keepsAlive) this.#onUnused()
  }

  stop(): void {
    if (this.signal.aborted) return
    withoutContext(() => this.#stopping.abort(stoppedError(this.#address)))
    this.changes.call()
  }

  /** Called when no further commit will be confirmed. */
  end(): void {
    this.stop()
    for (const work of this.backgroundWork) {
      if (!work.isStarted) work.cutShort('the actor stopped before its commit was confirmed')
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

  /** Wraps the stream that a method has returned. The actor stays alive while the stream is open. */
  guardStream(
    source: AsyncIterable<unknown>,
    record: ActorRecord,
    types: TypeRegistry | undefined,
    watcher: SourceWatcher,
  ): CommittedStream {
    const onClose = (): void => this.#streamEnded(stream)
    const stream = new CommittedStream(source, record, this.signal, onClose, types, watcher)
    this.#streams.add(stream)
    return stream
  }
}
