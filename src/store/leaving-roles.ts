import type { Shutdown, ShutdownParticipant } from '../node/shutdown.ts'
import type { RoleRequest } from './locks/role-request.ts'
import type { Roles } from './locks/roles.ts'

interface OpenStore {
  readonly roles: Roles
  readonly options: { readonly gracePeriod: number }
}

/**
 * The part that the application's locks and singletons play in a shutdown. Locks first use their `gracePeriod`. Both are then
 * told to stop, and keep their roles until their code has ended.
 */
export function leavingRoles(
  shutdown: Shutdown,
  calls: { divertsCalls: boolean },
  stores: () => readonly OpenStore[],
): ShutdownParticipant {
  const running = (): RoleRequest[] => stores().flatMap(({ roles }) => roles.running)
  const lockGraceMs = (): number => Math.max(0, ...stores().map(({ roles }) => roles.graceMs))
  // Once a lock has made the node wait, the calls that may be about to request one share its period.
  let sharedGraceMs = 0

  return {
    // A store's default counts even without a lock, so that this node keeps its vote while its peers use that period.
    graceMs: () => Math.max(lockGraceMs(), ...stores().map(({ options }) => options.gracePeriod)),
    has(kind) {
      if (kind === 'cleanup') return running().some(({ isAborted }) => isAborted)
      if (kind !== 'background') return false
      return (
        shutdown.isWithinGrace(lockGraceMs()) || (shutdown.isWithinGrace(sharedGraceMs) && shutdown.has('earlier-call'))
      )
    },
    holders: () => running().map(({ description }) => description),
    advance(phase) {
      if (phase === 'intake' || phase === 'close') return
      sharedGraceMs = Math.max(sharedGraceMs, lockGraceMs())
      // A job that a later call started would get no period.
      calls.divertsCalls = sharedGraceMs > 0

      // Locks come first, so that a singleton's cleanup can take new ones.
      if (shutdown.abortsLocks) for (const { roles } of stores()) roles.stopApplication('lock')
      if (shutdown.hasReached('release')) for (const { roles } of stores()) roles.stopApplication('singleton')
      if (shutdown.refusesLocks) for (const { roles } of stores()) roles.refuseLocks()
      // From now on, the node may stay open indefinitely, and its singletons would run nowhere.
      if (shutdown.hasFailed) for (const { roles } of stores()) roles.releaseLingering()
    },
  }
}
