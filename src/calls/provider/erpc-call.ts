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
import { MethodCall } from './method-call.ts'
import type { MethodTable } from './methods.ts'
import type { ServedCalls } from './served-calls.ts'

/** An object that a node exposes as a module. */
export interface ServedModule {
  readonly methods: MethodTable
  readonly receiver: object
  readonly limiter: ConcurrencyLimiter | undefined
}

/**
 * Serves a call to a module's method through `erpc` or `node.rpc`, which carry neither a deadline nor `meta`. The caller
 * expects a single result, so a stream becomes a list.
 */
export async function serveErpc(
  served: ServedCalls,
  { limiter, methods, receiver }: ServedModule,
  method: string,
  args: unknown[],
  { caller, signal: exited }: CallContext,
): Promise<unknown> {
  const { clock, limits, types } = served.core.options
  const stats = methods.stats.get(method)
  const arrival = {
    caller,
    target: undefined,
    method,
    arrivedAt: clock.now(),
    stats,
    delaysLeave: true,
    isCounted: false,
  }
  const call = new MethodCall(served, arrival, args, Number.POSITIVE_INFINITY)
  call.bind(methods)
  call.onEnd(onAnyAbort([exited], (reason) => call.cancel(reason)))
  if (exited.aborted) call.cancel(exited.reason)

  let end = SUCCEEDED
  try {
    if (limiter?.rejects()) {
      call.finish({ outcome: 'rejected' })
      throw new TsunagiError('ERR_OVERLOADED', `${methods.name}.${method} did not run: the provider is overloaded`)
    }
    if (limiter !== undefined) {
      await abortable(() => new Promise<void>((start) => call.waitFor(limiter, start)), call.signal)
      call.signal.throwIfAborted()
    }

    const result = await methods.apply(receiver, call, FROM_BEAM)
    if (!isAsyncIterable(result)) return withPlainInstances(result, types)
    const stream = call.logCleanupFailure(openSource(result))
    call.onEnd(stream.close)
    return await collectStream(toIterable(stream), limits.mailboxBytes, call.signal, types)
  } catch (error) {
    // A BEAM caller is meant to match on these.
    const isIntended = error instanceof ErlangError || !(error instanceof Error)
    end = isIntended ? { outcome: 'expected' } : call.endWith(describeError(error, {}, types))
    throw error
  } finally {
    call.returned()
    call.finish(end)
    // A method that a shutdown has canceled may return half a result. Its caller must see the node go down instead.
    if (call.isCanceled) await abortable(new Promise(() => {}), exited)
  }
}
