import type { ConditionKind } from '../../base/condition-kinds.ts'
import { type Conditions, timeoutTiming } from '../../base/conditions.ts'

/** The kind of condition for a target whose calls time out. Clear it, with the target as its subject, on a reply. */
export const TIMED_OUT_CALLS = 'timed-out-calls'
/** The same for one provider or actor, whose timeouts the replies of others would hide. */
export const TIMED_OUT_PROVIDER = 'timed-out-provider'

/**
 * Records that a call timed out. The target is reported if its calls keep timing out with no reply in between.
 *
 * @param target describes what was called, such as `billing on b@host`
 * @param peer the node that was called, if it is known
 * @param about the module or actor that was called, and the method as `module.method()`
 * @returns whether the target is reported
 */
export function recordCallTimeout(
  conditions: Conditions,
  target: string,
  timeoutMs: number,
  peer?: string,
  kind: ConditionKind = TIMED_OUT_CALLS,
  about?: readonly string[],
): boolean {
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
  return conditions.isReported(kind, target)
}

/** The subjects of a typed call's two conditions. They are getters, so that a healthy call builds no string. */
interface TypedTarget {
  readonly label: string
  readonly providerLabel: string
  readonly module: string
  readonly method: string
  /** The address of the actor, if one was called. */
  readonly address: string | undefined
  readonly isExplained: boolean
}

/** Like {@link recordCallTimeout}, for a typed call. Its provider is reported only while the method as a whole is not. */
export function recordTypedTimeout(conditions: Conditions, call: TypedTarget, timeoutMs: number, peer?: string): void {
  const [module, method] = [call.module, `${call.module}.${call.method}()`]
  const isReported = recordCallTimeout(conditions, call.label, timeoutMs, peer, TIMED_OUT_CALLS, [module, method])
  if (peer === undefined) return
  // A host that has explained the delay reports the stuck actor itself.
  if (isReported || call.isExplained) conditions.clear(TIMED_OUT_PROVIDER, call.providerLabel)
  else
    recordCallTimeout(conditions, call.providerLabel, timeoutMs, peer, TIMED_OUT_PROVIDER, [
      call.address ?? peer,
      method,
    ])
}

/** Records that a typed call has got a reply. */
export function clearTimeouts(conditions: Conditions, call: Pick<TypedTarget, 'label' | 'providerLabel'>): void {
  if (conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, call.label)
  if (conditions.has(TIMED_OUT_PROVIDER)) conditions.clear(TIMED_OUT_PROVIDER, call.providerLabel)
}

/** Like {@link recordCallTimeout}, for a typed call that every provider has refused because it lacks the method. */
export function recordMissingMethod(conditions: Conditions, target: string): void {
  conditions.reportFailure({
    kind: TIMED_OUT_CALLS,
    subject: target,
    message: `calls to ${target} find no provider with that method`,
    advice: 'Check the name, and deploy the providers of a new method before its callers.',
  })
}

/** Like {@link recordCallTimeout}, for a typed call that had no node to go to. */
export function recordMissingProvider(conditions: Conditions, target: string, timeoutMs: number): void {
  conditions.reportFailure({
    kind: TIMED_OUT_CALLS,
    subject: target,
    message: `calls to ${target} find no provider`,
    advice: 'Check the name, and that a connected node passes it to expose() or hostActors().',
    ...timeoutTiming(timeoutMs),
  })
}
