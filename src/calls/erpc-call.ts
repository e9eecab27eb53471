import { TsunagiError } from '../base/errors.ts'
import { abortable, addAbortCallback, deferred } from '../base/wait.ts'
import type { CallContext } from '../erlang/kernel/rpc/exposed.ts'
import { ErlangError } from '../erlang/process/exit-reason.ts'
import type { CallResult, MethodStats } from './call-stats.ts'
import { withPlainInstances } from './call-values.ts'
import type { CallChannel } from './channel.ts'
import type { CallMeta, ServedCall } from './current-call.ts'
import { describeError, isRegisteredError } from './errors.ts'
import type { ConcurrencyLimiter } from './limiter.ts'
import type { MethodTable } from './methods.ts'
import { collectStream, isAsyncIterable, openSource, type SourceReader, toIterable } from './streams.ts'
import { FROM_BEAM } from './wire.ts'

/** A call to a module's method through `erpc` or `node.rpc`, which carry neither a deadline nor `meta`. */
export class ErpcCall implements ServedCall {
  readonly module: string
  readonly actorId = undefined
  readonly method: string
  readonly caller: string
  readonly deadline = Number.POSITIVE_INFINITY
  readonly remainingMs = Number.POSITIVE_INFINITY
  args: readonly unknown[]
  hasValidArgs: boolean | undefined
  isFinished = false
  readonly #context: CallContext
  readonly #methods: MethodTable
  #meta: CallMeta = {}
  readonly #endCallbacks: (() => void)[] = []

  constructor(context: CallContext, methods: MethodTable, method: string, args: readonly unknown[]) {
    this.module = methods.name
    this.method = method
    this.caller = context.caller
    this.args = args
    this.#context = context
    this.#methods = methods
  }

  get meta(): CallMeta {
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  get signal(): AbortSignal {
    return this.#context.signal
  }

  get isCanceled(): boolean {
    return this.signal.aborted
  }

  onEnd(callback: () => void): void {
    if (this.isFinished || this.isCanceled) return callback()
    if (this.#endCallbacks.push(callback) === 1) addAbortCallback(this.signal, () => this.#end())
  }

  #end(): void {
    for (const callback of this.#endCallbacks.splice(0)) callback()
  }

  /** The caller expects a single result, so a stream becomes a list. */
  async run(receiver: object, limiter: ConcurrencyLimiter | undefined, channel: CallChannel): Promise<unknown> {
    const { clock, limits, types } = channel.core.options
    const stats = this.#methods.stats.get(this.method) as MethodStats
    if (limiter?.rejects()) {
      stats.results.rejected++
      throw new TsunagiError('ERR_OVERLOADED', `${this.module}.${this.method} did not run: the provider is overloaded`)
    }

    const arrivedAt = clock.now()
    let outcome: CallResult = 'ok'
    const started = deferred()
    const ticket = { lateAt: Number.POSITIVE_INFINITY, isStarted: false, start: () => started.resolve() }
    let stream: SourceReader | undefined
    try {
      if (limiter !== undefined) {
        limiter.add(ticket)
        await abortable(started.promise, this.signal)
        this.signal.throwIfAborted()
      }
      const result = await this.#methods.apply(receiver, this.method, this.args, this, FROM_BEAM)
      if (isAsyncIterable(result)) stream = openSource(result)
      const value =
        stream !== undefined
          ? await collectStream(toIterable(stream), limits.mailboxBytes, this.signal, types)
          : withPlainInstances(result, types)
      channel.failures.succeeded(this)
      return value
    } catch (error) {
      // A BEAM caller is meant to match on these.
      const isIntended = error instanceof ErlangError || !(error instanceof Error)
      const description = describeError(error, {}, types)
      if (!isIntended) channel.failures.failed(this, description)
      outcome = isIntended || this.hasValidArgs === false || isRegisteredError(description) ? 'expected' : 'error'
      if (this.isCanceled) outcome = 'canceled'
      throw error
    } finally {
      this.isFinished = true
      this.#end()
      stats.results[outcome]++
      stats.time(arrivedAt)
      // A canceled generator keeps running until its next `yield`.
      if (stream !== undefined && this.isCanceled) void stream.close().then(() => limiter?.remove(ticket))
      else limiter?.remove(ticket)
    }
  }
}
