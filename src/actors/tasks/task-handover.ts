// During a deploy or a rollback, a task can be due on a host whose code lacks it. The task then stays in its queue
// untouched, and the host hands the actor to one that may have it.
//
// Only an instance shows which tasks a class defines, so a host that has never started one cannot tell. Hosts announce
// what they have learned. An actor goes to a host that is known to have the task, or else to one that is not known to
// lack it. Each wrong guess adds an announcement, so the search ends.
import { setLatest } from '../../base/maps.ts'
import { pickOwner } from '../../store/locks/rendezvous-hash.ts'
import { splitAddress } from '../protocol/wire.ts'
import type { Host } from '../runtime/live-actor.ts'

/** The time between two attempts to move an actor. The other host may be full, or unable to start it. */
export const HANDOVER_INTERVAL_MS = 5000
const MAX_REMEMBERED_ATTEMPTS = 10_000

/** Moves a host's actors to hosts that define their due tasks. */
export class TaskHandover {
  readonly #host: Host
  /** By address. */
  readonly #attemptedAt = new Map<string, number>()

  constructor(host: Host) {
    this.#host = host
  }

  /**
   * Called after each pass of a live actor, with the names of the due tasks that its class does not define. Returns whether
   * another host may define one of them.
   */
  update(address: string, unknownNames: ReadonlySet<string>): boolean {
    const { environment, problems } = this.#host
    if (unknownNames.size === 0) problems.tasks.unknown(address)

    let hasTarget = false
    const [className] = splitAddress(address)
    const now = environment.clock.now()
    for (const name of unknownNames) {
      environment.taskHosts.announce(className, name, false)
      // Hashing the time picks a different host for each attempt, so that a broken host does not get all of them.
      const target = pickOwner(environment.taskHosts.candidates(className, name), `${address} ${now}`)
      if (target === undefined) {
        problems.taskUnknown(address, name)
        continue
      }

      hasTarget = true
      problems.tasks.unknown(address, name, 'its host lacks it, and the actor has not moved')
      if (now - (this.#attemptedAt.get(address) ?? Number.NEGATIVE_INFINITY) >= HANDOVER_INTERVAL_MS) {
        setLatest(this.#attemptedAt, address, now, MAX_REMEMBERED_ATTEMPTS)
        // A waiting call would otherwise start the actor here again before the other host could claim it.
        this.#host.holdBack(address, this.#move(address, target))
      }
    }
    return hasTarget
  }

  async #move(address: string, target: string): Promise<void> {
    const { environment, problems } = this.#host
    // An actor that is in use has not troubled the other host, so it can try again as soon as it is free.
    if (!(await this.#host.release(address))) this.#attemptedAt.delete(address)
    else if (await environment.taskHosts.start(target, address)) problems.tasks.unknown(address)
  }
}
