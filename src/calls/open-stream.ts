import { TsunagiError } from '../base/errors.ts'
import { noConnection, type RpcTarget } from '../erlang/kernel/rpc/outcome.ts'
import type { OutgoingCall } from '../erlang/process/call-trace.ts'
import type { Atom, Term } from '../erlang/term/index.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import type { CallChannel, TrackedCall } from './channel.ts'
import { type ErrorClass, noteCallFailure, restoreError } from './errors.ts'
import type { OutgoingUploads } from './outgoing-uploads.ts'
import type { OutlierDetector } from './outliers.ts'
import { StreamConsumer, type StreamControl } from './streams.ts'
import { ACK, CANCEL, ERROR, ITEM, onAnyAbort, PULL, RESULT } from './wire.ts'

/** What a stream inherits from the call that opened it. */
export interface StreamOrigin {
  readonly id: number
  readonly node: Atom
  readonly sentAt: number
  readonly target: RpcTarget
  readonly signals: readonly AbortSignal[]
  readonly errors: readonly ErrorClass[]
  readonly trace: Pick<OutgoingCall, 'end'> | undefined
  readonly uploads: OutgoingUploads | undefined
}

/**
 * Receives the items of a stream. It replaces the call in the channel: the call's promise references the application's
 * iterator, which must be collectable once the application drops it.
 */
export class OpenStream implements TrackedCall, StreamControl {
  readonly node: Atom
  readonly consumer: StreamConsumer = new StreamConsumer(this)
  readonly #channel: CallChannel
  readonly #origin: StreamOrigin
  readonly #stopWatchingSignals: () => void
  readonly #outliers: OutlierDetector | undefined
  /** A generator opens its stream before it has run, so only a later message shows that the provider works. */
  #isAnswered = false

  constructor(channel: CallChannel, origin: StreamOrigin, outliers: OutlierDetector | undefined) {
    this.#outliers = outliers
    this.node = origin.node
    this.#channel = channel
    this.#origin = origin
    if (origin.uploads !== undefined) origin.uploads.owner = { failed: (error) => this.fail(error) }
    this.#stopWatchingSignals = onAnyAbort(origin.signals, (error) => {
      this.consumer.abort({ error })
      this.cancel({ error })
    })
  }

  receive(kind: Term, value: Term, bytes: number): void {
    if (kind === PULL) return this.#origin.uploads?.pull(this.node, this.#origin.id, value)
    const { module, name } = this.#origin.target
    if (kind === ERROR) this.#outliers?.failed(module.name, name.name, this.node, value)
    else if (!this.#isAnswered) this.#outliers?.answered(module.name, name.name, this.node, this.#origin.sentAt)
    this.#isAnswered = true
    if (kind === RESULT) this.#countSuccess()

    const failure = findTypeFailure(value)
    if (kind === RESULT) this.#end(undefined)
    else if (kind === ERROR)
      this.#end({ error: restoreError(value, this.#origin.errors, this.#channel.core.options.types) })
    else if (failure !== undefined) this.fail(failure)
    else if (kind === ITEM && !this.consumer.push(value, bytes)) {
      this.fail(new TsunagiError('ERR_PROTOCOL', `${this.node.name} sent more stream items than were requested`))
    }
  }

  /** A stream that has started cannot be resumed on another node. */
  disconnected(): void {
    this.#end({ error: noConnection(this.#origin.target, undefined) })
  }

  fail(error: unknown): void {
    this.cancel({ error })
  }

  acknowledge(count: number): void {
    this.#channel.transport.notify(this.node, [ACK, this.#origin.id, count])
  }

  cancel(failure?: { readonly error: unknown }): void {
    this.#channel.transport.notify(this.node, [CANCEL, this.#origin.id])
    // The provider has worked for as long as the caller wanted.
    if (this.#isAnswered) this.#countSuccess()
    this.#end(failure)
  }

  #countSuccess(): void {
    this.#outliers?.completed(this.#origin.target.module.name, this.node)
  }

  #end(failure: { readonly error: unknown } | undefined): void {
    noteCallFailure(failure?.error)
    this.#channel.untrack(this.#origin.id)
    this.#stopWatchingSignals()
    this.#origin.uploads?.close()
    this.#origin.trace?.end(failure)
    this.consumer.end(failure)
  }
}
