import { errorOrigin } from '../../base/error-origin.ts'
import { getOrAdd } from '../../base/maps.ts'
import { internalsOf } from '../../node/internals.ts'
import type { ObservedNode } from './observed-node.ts'

const loggedOrigins = new WeakMap<ObservedNode, Set<string>>()

/** Runs background work of monitoring, which must never crash the process. Each distinct error is logged once. */
export function runGuarded(node: ObservedNode, work: () => void): void {
  try {
    work()
  } catch (error) {
    const logged = getOrAdd(loggedOrigins, node, () => new Set<string>())
    const origin = errorOrigin(error)
    if (logged.has(origin)) return
    logged.add(origin)
    internalsOf(node).logger.error({ err: error }, 'a monitoring check failed, and will be retried')
  }
}
