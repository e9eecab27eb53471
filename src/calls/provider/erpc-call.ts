import { TsunagiError } from '../../base/errors.ts'
import { abortable } from '../../base/wait.ts'
import type { CallContext } from '../../erlang/kernel/rpc/exposed.ts'
import { ErlangError } from '../../erlang/process/exit-reason.ts'
import { SUCCEEDED } from '../protocol/call-scope.ts'
import { withPlainInstances } from '../protocol/call-values.ts'
import { describeError } from '../protocol/errors.ts'
import { FROM_BEAM, onAnyAbort } from '../protocol/wire.ts'
import { collectStream, isAsyncIterable, openSource, toIterable } from '../streams/streams.ts'
import type { ConcurrencyLimiter } from './limiter.ts'
import type { MethodTable } from './methods.ts'
import { ProviderScope } from './provider-scope.ts'
import type { ServedCalls } from './served-calls.ts'

/** A call to a module's method through `erpc` or `node.rpc`, which carry neither a deadline nor `meta`. */
export class ErpcCall extends ProviderScope {
  readonly module: string
  readonly actorId = undefined
  readonly method: string
  readonly caller: string
  readonly remainingMs = Number.POSITIVE_INFINITY
  readonly countsTowardLimit = false
  /** Aborts when the process that runs the call exits. */
  readonly #exited: AbortSignal

  constructor(served: ServedCalls, { caller, signal }: CallContext, module: string, method: string, args: unknown[]) {
    super(served, args, served.core.options.clock.now())
    this.module = module
    this.method = method
    this.caller = caller
    this.#exited = signal
    this.onEnd(onAnyAbort([signal], (reason) => this.cancel(reason)))
    if (signal.aborted) this.cancel(signal.reason)
  }

  /** The caller expects a single result, so a stream becomes a list. */
  async run(methods: MethodTable, receiver: object, limiter: ConcurrencyLimiter | undefined): Promise<unknown> {
    const { limits, types } = this.served.core.options
    this.stats = methods.stats.get(this.method)
    let end = SUCCEEDED
    try {
      if (limiter?.rejects()) {
        this.finish({ outcome: 'rejected' })
        throw new TsunagiError(
          'ERR_OVERLOADED',
          `${this.module}.${this.method} did not run: the provider is overloaded`,
        )
      }
      if (limiter !== undefined) {
        await abortable(() => new Promise<void>((start) => this.waitFor(limiter, start)), this.signal)
        this.signal.throwIfAborted()
      }

      const result = await methods.apply(receiver, this, FROM_BEAM)
      if (!isAsyncIterable(result)) return withPlainInstances(result, types)
      const stream = this.logCleanupFailure(openSource(result))
      this.onEnd(stream.close)
      return await collectStream(toIterable(stream), limits.mailboxBytes, this.signal, types)
    } catch (error) {
      // A BEAM caller is meant to match on these.
      const isIntended = error instanceof ErlangError || !(error instanceof Error)
      end = isIntended ? { outcome: 'expected' } : this.endWith(describeError(error, {}, types))
      throw error
    } finally {
      this.returned()
      this.finish(end)
      // A method that a shutdown has canceled may return half a result. Its caller must see the node go down instead.
      if (this.isCanceled) await abortable(new Promise(() => {}), this.#exited)
    }
  }
}
