import { type Conditions, FAILURE_BURST_GAP_MS } from '../../base/conditions.ts'

/** The kind of condition for a GenServer whose calls fail. Clear it, with the target as its subject, on a reply. */
export const FAILING_SERVER = 'failing-server'

/**
 * Records that a call to a GenServer on a BEAM node has failed. The server is reported if all calls to it fail. A
 * Tsunagi node reports its crashing servers itself, but a BEAM node cannot.
 *
 * @param target describes what was called, such as `billing on app@host`
 * @param isMissing whether there was no such process, as opposed to one that exited during the call
 */
export function recordServerFailure(conditions: Conditions, target: string, peer: string, isMissing: boolean): void {
  conditions.reportFailure({
    kind: FAILING_SERVER,
    subject: target,
    message: `calls to ${target} keep failing`,
    // The exit reason may quote the request.
    reason: isMissing ? 'there is no such process' : 'it exits before it replies',
    advice: isMissing
      ? 'Check the name, and that the server is running on that node.'
      : "Check that node's log for the server's crash reports.",
    ttl: FAILURE_BURST_GAP_MS,
    peer,
  })
}
