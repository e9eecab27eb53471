import { type Conditions, FAILURE_BURST_GAP_MS } from '../../../base/conditions.ts'
import { hasCode } from '../../../base/errors.ts'

const FAILING_RPC = 'failing-rpc'

/**
 * Follows a call to a BEAM node, and reports its function if all calls to it fail. A Tsunagi node reports its failing
 * functions itself, but a BEAM node cannot.
 *
 * @param target describes what was called, such as `billing:charge/1 on app@host`
 */
export async function reportFailures<T>(
  conditions: Conditions,
  target: string,
  peer: string,
  call: Promise<T>,
): Promise<T> {
  try {
    const result = await call
    conditions.clear(FAILING_RPC, target)
    return result
  } catch (error) {
    const isMissing = hasCode(error, 'ERR_RPC_UNDEF')
    if (!isMissing && !hasCode(error, 'ERR_RPC_EXCEPTION')) throw error

    conditions.reportFailure({
      kind: FAILING_RPC,
      subject: target,
      message: `calls to ${target} keep failing`,
      // The exception may quote the arguments.
      reason: isMissing ? 'the function is undefined' : 'it raises an exception',
      advice: isMissing
        ? 'Check the name and arity, and that the module is deployed on that node.'
        : 'Check the errors that its callers get. For expected failures, return an error tuple instead of raising.',
      ttl: FAILURE_BURST_GAP_MS,
      peer,
    })
    throw error
  }
}
