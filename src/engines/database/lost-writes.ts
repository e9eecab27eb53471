// The server can rewind between a write's commit and its read-back. The read-back then ends with a reload, which says
// nothing about the write, so the node looks for the write on the server before it resolves.

import { TsunagiError } from '../../base/errors.ts'
import { isRoleKey, isStartupKey } from '../../store/engine/role-rules.ts'
import { isWrite, LEASE_PREFIX, Op, type WriteStep } from './driver.ts'
import { toWriteError } from './read-backs.ts'
import type { Reads } from './reads.ts'
import type { Session } from './session.ts'

/** A step that has taken effect, and the version of its command. */
interface Effect {
  readonly step: WriteStep
  readonly version: number
}

/**
 * Resolves if the server still has a commit from before its last rewind, or if the commit has changed no data.
 *
 * @throws TsunagiError `ERR_TIMEOUT` otherwise
 */
export async function confirmSurvival(
  session: Session,
  reads: Reads,
  steps: readonly WriteStep[],
  results: readonly string[],
): Promise<void> {
  const effects = effectsOf(steps, results).filter(({ step }) => !isCoordinationKey(step.key))
  const read = ({ step }: Effect) => reads.get(step.key, { timeout: Number.POSITIVE_INFINITY })
  const entries = await Promise.all(effects.map(read)).catch((error: unknown) => Promise.reject(toWriteError(error)))

  // A commit is atomic, and a server that has a later write to one of its keys from before the rewind has the commit too.
  const hasSurvived = effects.some(({ version }, i) => {
    const found = entries[i]?.version.sequence
    return found !== undefined && found >= version && session.predatesRewind(found)
  })
  const isDeleted = effects.every(({ step }, i) => step.op === Op.delete && entries[i] === undefined)
  if (hasSurvived || isDeleted) return

  const { address } = session.pool.driver
  throw new TsunagiError('ERR_TIMEOUT', `a write to ${address} may have been lost, because the server has rewound`)
}

/** A rewind ends all locks and leases, and their holders learn of that from the session. */
function isCoordinationKey(key: string): boolean {
  return isRoleKey(key) || isStartupKey(key) || key.startsWith(LEASE_PREFIX)
}

/** Leaves out the steps that follow a failed check, and an increment of something that is not an integer. */
function effectsOf(steps: readonly WriteStep[], results: readonly string[]): Effect[] {
  const effects: Effect[] = []
  let version: number | undefined
  for (const [i, step] of steps.entries()) {
    if (step.op === Op.begin) version = Number(results[i])
    else if (step.op === Op.check && results[i] !== '') version = undefined
    const isIgnored = step.op === Op.add && results[i] === ''
    if (isWrite(step) && version !== undefined && !isIgnored) effects.push({ step, version })
  }
  return effects
}
