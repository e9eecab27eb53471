import type { Timer } from '../../base/clock.ts'
import { hasCode } from '../../base/errors.ts'
import type { StoreCore } from './store-core.ts'

/**
 * Tells a lost quorum from a failover, which ends within a `lease`. It applies only to the embedded engine. A server that
 * is down is an error, because its cause may be a wrong setting that must not go unnoticed.
 */
export class QuorumWatch {
  readonly #core: StoreCore
  readonly #isEmbedded: boolean
  readonly #onLost: () => void
  #timer: Timer | undefined
  #isLost = false

  constructor(core: StoreCore, onLost: () => void) {
    this.#core = core
    this.#isEmbedded = core.options.engine.name === 'mesh'
    this.#onLost = onLost
    this.loaderChanged(undefined)
    core.onClose(() => this.#timer?.cancel())
  }

  /** Whether the store has had no loader for a whole `lease`. */
  get isLost(): boolean {
    return this.#isLost
  }

  /** Whether an error says that the engine has already given up. */
  explains(error: unknown): boolean {
    return this.#isEmbedded && hasCode(error, 'ERR_NO_QUORUM') && this.#core.engine.status().loader === undefined
  }

  loaderChanged(name: string | undefined): void {
    if (name !== undefined) {
      this.#timer?.cancel()
      this.#timer = undefined
      this.#isLost = false
    } else if (this.#isEmbedded && !this.#core.closed) {
      this.#timer ??= this.#core.clock.after(this.#core.options.engineOptions.lease, () => {
        this.#isLost = true
        this.#onLost()
      })
    }
  }
}
