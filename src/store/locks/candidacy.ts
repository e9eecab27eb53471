import { withoutContext } from '../../base/async-context.ts'
import { Backoff } from '../../base/backoff.ts'
import type { Clock } from '../../base/clock.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { pause } from '../../base/wait.ts'
import type { RoleKind } from './candidates.ts'
import type { RoleRequest } from './role-request.ts'
import type { Roles } from './roles.ts'

/** An attempt that lasts this long resets the retry backoff. */
const BACKOFF_RESET_MS = 30_000

/** Keeps competing for a role until closed, and queues again whenever this node loses the role. */
export class Candidacy {
  readonly #closing = new AbortController()
  readonly #finished: Promise<void>
  #request: RoleRequest | undefined

  /**
   * @param use called whenever this node acquires the role. The role is released once its result has settled
   * @param failed called when `use` fails or the role cannot be requested, unless the error says that the store is closed
   *   or has no loader. So `use` must report the application's errors itself: they may come from another store
   */
  constructor(
    roles: Roles,
    clock: Clock,
    role: readonly [kind: RoleKind, name: string, isApplication?: boolean],
    use: (request: RoleRequest) => Promise<void>,
    failed: (error: unknown) => void,
  ) {
    this.#finished = withoutContext(() => this.#run(roles, clock, role, use, failed))
  }

  /** Withdraws the candidacy. Resolves once the result of `use` has settled. */
  close(): Promise<void> {
    this.#closing.abort()
    this.#request?.abort(new TsunagiError('ERR_CLOSED', `${this.#request.description} was closed`))
    return this.#finished
  }

  async #run(
    roles: Roles,
    clock: Clock,
    [kind, name, isApplication = false]: readonly [kind: RoleKind, name: string, isApplication?: boolean],
    use: (request: RoleRequest) => Promise<void>,
    failed: (error: unknown) => void,
  ): Promise<void> {
    const { signal } = this.#closing
    const backoff = new Backoff({ max: 30_000 })
    const hold = (request: RoleRequest): Promise<void> => {
      this.#request = request
      return withoutContext(() => use(request))
    }

    while (!signal.aborted) {
      const since = clock.now()
      try {
        await roles.ready(signal)
        await roles.hold(kind, name, hold, { isApplication, timeout: Number.POSITIVE_INFINITY, signal })
      } catch (error) {
        if (signal.aborted || hasCode(error, 'ERR_CLOSED')) return
        if (!hasCode(error, 'ERR_NO_QUORUM') && !hasCode(error, 'ERR_NO_LOADER')) failed(error)
      }

      if (clock.now() - since >= BACKOFF_RESET_MS) backoff.reset()
      await pause(backoff.next(), clock, signal).catch(() => {})
    }
  }
}
