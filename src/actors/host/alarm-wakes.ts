import { pollingClock } from '../../base/clock.ts'
import { Alarms, POSTPONED } from './alarms.ts'
import type { ActorHost } from './host.ts'
import type { Responsibility } from './responsibility.ts'

/**
 * Returns a new follower for the alarms of a class.
 *
 * While an actor's preferred host is silent, the host that has the actor fires its alarm, whatever the others suspect.
 * The responsible host only starts the actor if it is free. A call could wait for the silent host, and enough of those
 * would use up the concurrent wakes that the other actors need.
 *
 * @param call wakes an actor on any host
 */
export function followAlarms(
  host: ActorHost,
  responsibility: Responsibility,
  call: (address: string) => Promise<unknown>,
): Alarms {
  const { clock, wallClock } = host.environment
  return new Alarms({
    clock: pollingClock(clock),
    wallClock,
    isResponsible: (address) =>
      responsibility.covers(address) || (host.isRunning(address) && responsibility.isPreferredHostSilent(address)),
    isPreferredHostSilent: (address) => responsibility.isPreferredHostSilent(address),
    wake: (address, isTakeover) => {
      // Hosts that take an alarm over must agree on where the actor starts, or their claims would collide.
      if (isTakeover) return call(address)
      return host.wake(address, responsibility.isPreferredHostSilent(address) ? async () => POSTPONED : call)
    },
  })
}
