import type { RpcError } from '../../../../src/erlang/kernel/rpc/outcome.ts'

/** The error of a call. */
export async function failure(call: Promise<unknown>): Promise<RpcError> {
  const [outcome] = await Promise.allSettled([call])
  if (outcome.status === 'fulfilled') throw new Error(`it did not fail, it is ${String(outcome.value)}`)
  return outcome.reason
}
