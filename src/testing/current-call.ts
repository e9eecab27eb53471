import { type Optional, rejectUnknownOptions } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'
import { type ProviderCall, runInContext, type ServedCall } from '../calls/context/current-call.ts'

/**
 * Runs `work` with a call for `currentCall()` to return, so that a unit test can call a method directly. As with the
 * `context` option, the call is still there after an `await`, and nested calls inherit from it.
 *
 * @param call by default, the caller is `test@localhost`, `meta` is empty, and there is no deadline
 * @throws OptionError
 * @example
 * await withCurrentCall({ meta: { user: 'ada' } }, () => orders.list())
 */
export function withCurrentCall<T>(call: Optional<ProviderCall>, work: () => T): T {
  rejectUnknownOptions(call, ['caller', 'module', 'actorId', 'method', 'args', 'meta', 'signal', 'deadline'])
  const { deadline = Number.POSITIVE_INFINITY, signal = new AbortController().signal } = call
  const served: ServedCall = {
    caller: call.caller ?? 'test@localhost',
    module: call.module ?? '',
    actorId: call.actorId,
    method: call.method ?? '',
    args: call.args ?? [],
    meta: { ...call.meta },
    signal,
    deadline,
    get remainingMs() {
      return deadline - wallClock()
    },
    get isCanceled() {
      return signal.aborted
    },
    isFinished: false,
    hasValidArgs: undefined,
    onEnd() {},
  }
  return runInContext(served, work)
}
