import { errorOrigin } from '../../base/error-origin.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd } from '../../base/maps.ts'
import { internalsOf } from '../../node/internals.ts'
import type { ObservedNode } from './observed-node.ts'

const logThrottles = new WeakMap<ObservedNode, LogThrottle>()

/** Runs background work of monitoring, which must never crash the process. Each distinct error is logged once. */
export function runGuarded(node: ObservedNode, work: () => void): void {
  try {
    work()
  } catch (error) {
    if (!getOrAdd(logThrottles, node, () => new LogThrottle()).once(errorOrigin(error))) return
    internalsOf(node).logger.error({ err: error }, 'a monitoring check failed, and will be retried')
  }
}
