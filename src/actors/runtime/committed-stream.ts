import { TsunagiError } from '../../base/errors.ts'
import { Callbacks } from '../../base/events.ts'
import { until } from '../../base/wait.ts'
import { encodeCallValue } from '../../calls/protocol/call-values.ts'
import { openSource } from '../../calls/streams/streams.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { ActorRecord } from '../records/record.ts'

/** Limits on the items that wait for one commit. */
const MAX_BUFFERED_ITEMS = 10_000
const MAX_BUFFERED_BYTES = 4 * 1024 * 1024

const DONE: IteratorResult<unknown> = { done: true, value: undefined }

/** An item or, without one, the end of the source. */
interface Step {
  readonly item?: EncodedTerm
  readonly failure?: { readonly error: unknown }
  isCommitted?: boolean
}

/** Lets an actor notice that a stream's source has changed the state, which only a turn may do. */
export interface SourceWatcher {
  /** Runs the source's code. */
  run<T>(read: () => T): T
  /** Calls {@link CommittedStream.fail} if the state has changed. */
  check(): void
}

/**
 * The stream that an actor's method has returned. Like a reply, each item waits for the commits that it may depend on.
 * Meanwhile the source is read further, because one item per commit would fall behind a busy actor. The stream fails
 * when the actor stops, even while its source is waiting.
 */
export class CommittedStream implements AsyncIterableIterator<unknown> {
  readonly #reader: ReturnType<typeof openSource>
  readonly #record: ActorRecord
  readonly #signal: AbortSignal
  readonly #types: TypeRegistry | undefined
  readonly #watcher: SourceWatcher | undefined
  readonly #commits = new Callbacks<[]>()
  readonly #steps: Step[] = []
  #bytes = 0
  #source: 'idle' | 'reading' | 'ended' = 'idle'
  #isAwaited = false
  #hasItems = false
  /** See {@link CommittedStream.holdUntil}. */
  #deletion: Promise<unknown> | undefined
  /** The last steps, which wait for {@link CommittedStream.release}. */
  #held: Step[] | undefined
  /** Undefined once the stream is closed. */
  #onClose: (() => void) | undefined

  /** @param signal aborts when the actor stops */
  constructor(
    source: AsyncIterable<unknown>,
    record: ActorRecord,
    signal: AbortSignal,
    onClose: () => void,
    types?: TypeRegistry,
    watcher?: SourceWatcher,
  ) {
    this.#types = types
    this.#watcher = watcher
    this.#reader = openSource(source)
    this.#record = record
    this.#signal = signal
    this.#onClose = onClose
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async next(): Promise<IteratorResult<unknown>> {
    if (!this.#isReady) {
      this.#isAwaited = true
      void this.#readAhead()
      try {
        await until(
          () => this.#isReady,
          (check) => this.#commits.add(check),
          this.#signal,
        )
      } catch (error) {
        // After a graceful stop, the last commit still releases its items.
        if (this.#steps.length === 0 || !(await this.#record.flush())) throw error
      } finally {
        this.#isAwaited = false
      }
    }

    const { item, failure } = this.#steps.shift() ?? {}
    if (failure !== undefined) throw failure.error
    if (item === undefined) return this.#close()
    this.#bytes -= item.bytes.length
    return { value: item }
  }

  /** The call's scope calls this, even after an error, and waits for the source to clean up. */
  async return(): Promise<IteratorResult<unknown>> {
    const closed = this.#reader.close()
    this.#close()
    await closed
    return DONE
  }

  /**
   * Makes further steps wait for a turn that is deleting the actor, whose commit has not been requested yet. Meanwhile
   * the source is read to its end, and the caller never sees that end before the deletion is stored.
   */
  holdUntil(deletion: Promise<unknown>): void {
    this.#deletion = deletion
    deletion.catch(() => (this.#deletion = undefined))
  }

  /** Makes further steps wait for a running turn, because the source may have read its changes. */
  hold(): void {
    this.#held ??= []
  }

  /** @param isUndone those changes have been rolled back, so an error replaces the steps that may show them */
  release(isUndone: boolean): void {
    const held = this.#held
    this.#held = undefined
    if (held === undefined || this.#onClose === undefined) return
    if (!isUndone) {
      for (const step of held) this.#awaitCommit(step)
      return
    }

    this.#steps.length -= held.length
    if (held.length > 0) this.#source = 'idle'
    const problem = "the stream read an actor's state while a method was changing it, and that method then failed"
    const advice = 'Read the state in runExclusive(), or open the stream again'
    this.fail(new TsunagiError('ERR_ACTOR_STATE', `${problem}. ${advice}`))
  }

  /** Ends the stream with an error after the items so far, unless its source has already ended. */
  fail(error: unknown): void {
    this.#add({ failure: { error } })
  }

  get #isReady(): boolean {
    return this.#onClose === undefined || this.#steps[0]?.isCommitted === true
  }

  #close(): IteratorResult<unknown> {
    this.#onClose?.()
    this.#onClose = undefined
    this.#steps.length = 0
    this.#commits.call()
    return DONE
  }

  async #readAhead(): Promise<void> {
    while (this.#source === 'idle' && this.#isAwaited && !this.#isReady && !this.#signal.aborted) {
      if (this.#steps.length >= MAX_BUFFERED_ITEMS || this.#bytes >= MAX_BUFFERED_BYTES) return
      this.#source = 'reading'
      try {
        const { done, value } = await (this.#watcher?.run(() => this.#reader.next()) ?? this.#reader.next())
        // A check reads the whole state, so checking every item would take quadratic time for a stream of that state.
        if (done === true || !this.#hasItems) this.#watcher?.check()
        this.#hasItems = true
        this.#add(done === true ? {} : { item: encodeCallValue(value, this.#types) })
      } catch (error) {
        this.fail(error)
        this.#watcher?.check()
      }
    }
  }

  #add(step: Step): void {
    // A source that ends because the actor has stopped must not look complete.
    if (this.#signal.aborted || this.#source === 'ended') return
    this.#source = step.item === undefined ? 'ended' : 'idle'
    this.#bytes += step.item?.bytes.length ?? 0
    this.#steps.push(step)
    if (this.#held === undefined) this.#awaitCommit(step)
    else this.#held.push(step)
  }

  #awaitCommit(step: Step): void {
    const committed = (): void => {
      step.isCommitted = true
      this.#commits.call()
    }
    const waitForCommit = (): void => this.#record.afterCommit({ committed, abandoned: () => {} })
    if (this.#deletion === undefined) waitForCommit()
    else this.#deletion.then(committed, waitForCommit)
  }
}
