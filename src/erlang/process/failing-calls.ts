// How a caller reports a target whose calls all fail. Each failure raises a condition, and the next reply clears it. A
// Tsunagi node reports its own failing code, but a BEAM node cannot, and neither can a node that is down or stuck.
import { type Conditions, FAILURE_BURST_GAP_MS, timeoutTiming } from '../../base/conditions.ts'

export const TIMED_OUT_CALLS = 'timed-out-calls'
/** For one provider or actor, whose timeouts the replies of others would hide. */
export const TIMED_OUT_PROVIDER = 'timed-out-provider'

/** The reason and the advice for each cause. They never quote an error, which may contain the request. */
const CAUSES = {
  'node-down': ['the node is not connected', 'Start that node, or correct the name that its callers use.'],
  'no-process': ['there is no such process', 'Check the name, and that the server is running on that node.'],
  exit: ['it exits before it replies', "Check that node's log for the server's crash reports."],
  'no-function': [
    'the function is undefined',
    'Check the name and arity, and that the module is deployed on that node.',
  ],
  exception: [
    'it raises an exception',
    'Check the errors that its callers get. For expected failures, return an error tuple instead of raising.',
  ],
} as const

/** @param target describes what was called, such as `billing on app@host` */
export function recordCallFailure(
  conditions: Conditions,
  kind: 'failing-rpc' | 'failing-server',
  target: string,
  peer: string,
  cause: keyof typeof CAUSES,
): void {
  const [reason, advice] = CAUSES[cause]
  const message = `calls to ${target} keep failing`
  conditions.reportFailure({ kind, subject: target, message, reason, advice, ttl: FAILURE_BURST_GAP_MS, peer })
}

/**
 * @param target describes what was called, such as `billing on app@host`
 * @param peer the node that was called, if it is known
 * @param about the module or actor that was called, and the method as `module.method()`
 */
export function recordCallTimeout(
  conditions: Conditions,
  target: string,
  timeoutMs: number,
  peer?: string,
  kind: typeof TIMED_OUT_CALLS | typeof TIMED_OUT_PROVIDER = TIMED_OUT_CALLS,
  about?: readonly string[],
): void {
  conditions.reportFailure({
    kind,
    subject: target,
    message: `calls to ${target} keep timing out`,
    reason: `no reply within ${Math.round(timeoutMs)} ms`,
    advice: 'Check that the handler is running and replies. If it needs more time, raise the `timeout` of the calls.',
    ...timeoutTiming(timeoutMs),
    peer,
    about,
  })
}
