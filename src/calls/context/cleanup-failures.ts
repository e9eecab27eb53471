// A stream's cleanup runs after its reader has gone, so only the log can tell anyone that it failed.

import { errorMessage } from '../../base/errors.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { CallInfo } from './current-call.ts'

/** A canceled nested call is often intended, so that warning is repeated less often. */
const LOG_INTERVAL_MS = { failed: 60_000, canceled: 3_600_000 }
const ADVICE = "If that call must finish, as in a `finally` block, make it in outsideCall() or in guardCall's `cleanup`"

/** The calls that were canceled along with an outer call, by the reason of its signal, which they have rejected with. */
const canceledCalls = new WeakMap<object, Set<string>>()
const logThrottles = new WeakMap<NodeCore, LogThrottle>()

/** @param method such as `billing.charge` */
export function noteCanceledCall(reason: unknown, method: string): void {
  if (reason instanceof Error) getOrAdd(canceledCalls, reason, () => new Set()).add(method)
}

/** Logs the error of a generator, a source or a `cleanup` hook that has failed after its stream was closed. */
export function reportCleanupFailure(core: NodeCore, call: CallInfo, error: unknown): void {
  const method = `${call.module}.${call.method}`
  const { cause, code, name } = (error ?? {}) as Partial<NodeJS.ErrnoException>
  const canceled = canceledCalls.get(error as object) ?? canceledCalls.get(cause as object)

  if (canceled !== undefined) {
    const message = `the stream of ${method} was closed, which canceled its call to ${[...canceled].join(', ')}. ${ADVICE}`
    if (isDue(core, message, LOG_INTERVAL_MS.canceled)) core.options.logger.warn({ method }, message)
    return
  }
  // These are the usual ways for a generator to stop, when its signal aborts or a stream that it reads is closed.
  const hasStopped = name === 'AbortError' || code === 'ERR_CLOSED' || code === 'ERR_STREAM_PREMATURE_CLOSE'
  if (hasStopped || !isDue(core, method, LOG_INTERVAL_MS.failed)) return
  core.options.logger.warn({ err: error, method }, `the cleanup of ${method} failed: ${errorMessage(error)}`)
}

function isDue(core: NodeCore, subject: string, intervalMs: number): boolean {
  return getOrAdd(logThrottles, core, () => new LogThrottle()).every(intervalMs, core.options.clock.now(), subject)
}
