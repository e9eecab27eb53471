import { type Conditions, FAILURE_BURST_GAP_MS } from '../../base/conditions.ts'
import type { Term } from '../term/index.ts'
import { NOCONNECTION, NOPROC } from './exit-reason.ts'

/** The kind of condition for a GenServer whose calls fail. Clear it, with the target as its subject, on a reply. */
export const FAILING_SERVER = 'failing-server'

/** Describes calls that fail because their node is down. */
export const NODE_DOWN = {
  reason: 'the node is not connected',
  advice: 'Start that node, or correct the name that its callers use.',
} as const

/**
 * Records that a call to a GenServer has failed. The server is reported if all calls to it fail. A
 * Tsunagi node reports its crashing servers itself, but a BEAM node cannot, and neither can a node that is down.
 *
 * @param target describes what was called, such as `billing on app@host`
 */
export function recordServerFailure(conditions: Conditions, target: string, peer: string, exitReason: Term): void {
  const isMissing = exitReason === NOPROC
  conditions.reportFailure({
    kind: FAILING_SERVER,
    subject: target,
    message: `calls to ${target} keep failing`,
    // The exit reason may quote the request.
    reason: isMissing ? 'there is no such process' : 'it exits before it replies',
    advice: isMissing
      ? 'Check the name, and that the server is running on that node.'
      : "Check that node's log for the server's crash reports.",
    ...(exitReason === NOCONNECTION && NODE_DOWN),
    ttl: FAILURE_BURST_GAP_MS,
    peer,
  })
}
