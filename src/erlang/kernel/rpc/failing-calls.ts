import { type Conditions, FAILURE_BURST_GAP_MS } from '../../../base/conditions.ts'
import { hasCode } from '../../../base/errors.ts'
import { NODE_DOWN } from '../../process/failing-servers.ts'

export const FAILING_RPC = 'failing-rpc'

/**
 * Follows a call, and reports its function if all calls to it fail. A Tsunagi node reports its failing
 * functions itself, but a BEAM node cannot, and neither can a node that is down.
 *
 * @param target describes what was called, such as `billing:charge/1 on app@host`
 * @param isBeam whether the function's own errors count
 */
export async function reportFailures<T>(
  conditions: Conditions,
  target: string,
  peer: string,
  call: Promise<T>,
  isBeam = true,
): Promise<T> {
  try {
    const result = await call
    conditions.clear(FAILING_RPC, target)
    return result
  } catch (error) {
    const isMissing = hasCode(error, 'ERR_RPC_UNDEF')
    const isDown = hasCode(error, 'ERR_NOCONNECTION')
    if (!isDown && !(isBeam && (isMissing || hasCode(error, 'ERR_RPC_EXCEPTION')))) throw error

    conditions.reportFailure({
      kind: FAILING_RPC,
      subject: target,
      message: `calls to ${target} keep failing`,
      // The exception may quote the arguments.
      reason: isMissing ? 'the function is undefined' : 'it raises an exception',
      advice: isMissing
        ? 'Check the name and arity, and that the module is deployed on that node.'
        : 'Check the errors that its callers get. For expected failures, return an error tuple instead of raising.',
      ...(isDown && NODE_DOWN),
      ttl: FAILURE_BURST_GAP_MS,
      peer,
    })
    throw error
  }
}
