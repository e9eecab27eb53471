import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import type { ActorClient } from '../caller/client.ts'

/** Long enough to discover a new host, and shorter than the 5 s after which `GenServer.call` exits by default. */
const DISCOVERY_TIMEOUT_MS = 3000

/** Tells a misspelled class from one whose hosts are restarting, for which a call keeps waiting. */
export class UnknownClasses {
  readonly #client: ActorClient
  readonly #clock: Clock

  constructor(client: ActorClient, clock: Clock) {
    this.#client = client
    this.#clock = clock
  }

  /** Makes a call, with a signal that aborts with `ERR_NOT_FOUND` if no host of the class has ever appeared. */
  async guard(className: string, call: (signals: readonly AbortSignal[]) => Promise<unknown>): Promise<unknown> {
    const isKnown = (): boolean =>
      this.#client.hosts(className).length > 0 || this.#client.explainMissingHosts(className) !== undefined
    if (isKnown()) return await call([])

    const controller = new AbortController()
    const timer = this.#clock.after(DISCOVERY_TIMEOUT_MS, () => {
      const message = `no connected node hosts the actor class ${className}; check its name in hostActors`
      if (!isKnown()) controller.abort(new TsunagiError('ERR_NOT_FOUND', message))
    })
    return await call([controller.signal]).finally(() => timer.cancel())
  }
}
