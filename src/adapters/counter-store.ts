import { hasCode } from '../base/errors.ts'
import { withDefaults } from '../base/options.ts'
import { pause } from '../base/wait.ts'
import type { TsunagiNode } from '../index.ts'
import type { Store, StoreOptions } from '../store/index.ts'
import { type OpenStore, openStore } from './open-store.ts'

/**
 * The `lag` option for rate limiter stores. The loader's count is always exact, and another node needs the count only
 * when the client sends a request to that node.
 */
const LAG_MS = 10
/** A store that answers a probe within this time was only slow, and no other request fails. */
const PROBE_GRACE_MS = 250
const PROBE_KEY = 'tsunagi:probe'

/**
 * A rate limiter's store, behind a circuit breaker. Every request passes through a limiter, so its fallback would be
 * useless if each one first waited for a timeout. Once one has, the others fail immediately until a probe succeeds.
 */
export class CounterStore {
  readonly open: () => Promise<OpenStore>
  #outage:
    | { readonly error: unknown; readonly loader: string | undefined; readonly confirmed: Promise<void> }
    | undefined

  /** @throws like `node.store` */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: StoreOptions) {
    this.open = openStore(node, withDefaults(options, { lag: LAG_MS }))
  }

  async use<T>(operation: (store: Store) => Promise<T>): Promise<T> {
    const { node, store } = await this.open()
    if (this.#outage !== undefined) await this.#outage.confirmed
    // A new loader is worth trying, even before it has answered the probe.
    if (this.#outage && [undefined, this.#outage.loader].includes(store.status.loader)) throw this.#outage.error

    try {
      return await operation(store)
    } catch (error) {
      const wait = () => pause(PROBE_GRACE_MS, node.clock, new AbortController().signal, { keepAlive: true })
      if (isOutage(error))
        this.#outage ??= {
          error,
          loader: store.status.loader,
          confirmed: Promise.race([this.#probe(store, wait), wait()]),
        }
      throw error
    }
  }

  async #probe(store: Store, wait: () => Promise<void>): Promise<void> {
    while (await store.increment(PROBE_KEY, 1, { ttl: 1 }).then(() => false, isOutage)) await wait()
    this.#outage = undefined
  }
}

function isOutage(error: unknown): boolean {
  return (['ERR_TIMEOUT', 'ERR_NO_LOADER', 'ERR_NO_QUORUM'] as const).some((code) => hasCode(error, code))
}
