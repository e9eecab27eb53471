import { TsunagiError } from '../base/errors.ts'
import { abortable, deferred } from '../base/wait.ts'
import type { CallContext } from '../kernel/rpc/exposed.ts'
import type { TypeRegistry } from '../term/type-registry.ts'
import type { CallMeta, ServedCall } from './current-call.ts'
import type { ConcurrencyLimiter } from './limiter.ts'
import type { MethodTable } from './methods.ts'
import { collectStream, isAsyncIterable } from './streams.ts'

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
  readonly #meta: CallMeta = {}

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

  get signal(): AbortSignal {
    return this.#context.signal
  }

  get isCanceled(): boolean {
    return this.signal.aborted
  }

  /** The caller expects a single result, so a stream becomes a list of at most `maxBytes`. */
  async run(
    receiver: object,
    limiter: ConcurrencyLimiter | undefined,
    maxBytes: number,
    types: TypeRegistry,
  ): Promise<unknown> {
    if (limiter?.rejects()) {
      throw new TsunagiError('ERR_OVERLOADED', `${this.module}.${this.method} did not run: the provider is overloaded`)
    }

    const started = deferred()
    const ticket = { lateAt: Number.POSITIVE_INFINITY, isStarted: false, start: () => started.resolve() }
    try {
      if (limiter !== undefined) {
        limiter.add(ticket)
        await abortable(started.promise, this.signal)
        this.signal.throwIfAborted()
      }
      const result = await this.#methods.apply(receiver, this.method, this.args, this)
      return isAsyncIterable(result) ? await collectStream(result, maxBytes, this.signal, types) : result
    } finally {
      this.isFinished = true
      limiter?.remove(ticket)
    }
  }
}
