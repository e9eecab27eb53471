import { boolean, rejectArgument } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { WAIT_OPTIONS, type WaitOptions } from '../../base/wait.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { StoreCore } from './store-core.ts'

/** Options of `store.get`, `store.getMany`, `store.getEntry` and `store.catchUp`. */
export interface ReadOptions extends WaitOptions {
  /**
   * Catch up first, so that the result reflects all earlier writes on any node. If the loader does not reply within
   * `timeout`, the read rejects with `ERR_TIMEOUT`. `'strict'` means the same as `true`. Default false.
   */
  readonly consistent?: boolean | 'strict' | undefined
  /** How long to wait for the loader or the server, in milliseconds. Default: the store's `lease` plus 5,000. */
  readonly timeout?: number | undefined
}

export const READ_OPTIONS = ['consistent', ...WAIT_OPTIONS] as const

/** Validates the options of a read, and returns whether it must be consistent. @throws OptionError */
export function checkReadOptions({ consistent }: ReadOptions): boolean {
  return consistent === 'strict' || boolean(consistent ?? false, 'consistent')
}

/**
 * Rejects options or a default value for a synchronous read. An index and its array are fine, so that
 * `keys.map(store.peek, store)` works.
 *
 * @param alternative the method's asynchronous counterpart
 */
export function rejectLocalReadArgument(given: unknown, list: unknown, method: string, alternative: string): void {
  if (typeof given === 'number' && Array.isArray(list)) return
  const fix = isPlainObject(given)
    ? `It reads this node's copy: use ${alternative}(), or await catchUp() first`
    : `For a default value, write ${method}(key) ?? fallback`
  rejectArgument(given, `store.${method}()`, fix)
}

/** Rejects a second argument of `get` that is neither a function nor options. A hit would never look at it. */
export function rejectGetArgument(given: unknown): void {
  const fix = isPromiseLike(given)
    ? 'Pass a function, as in get(key, () => load())'
    : 'Pass a function or options. For a default value, write (await store.get(key)) ?? fallback'
  rejectArgument(given, 'store.get()', fix)
}

/** Catches up before a consistent read, and returns the options for the rest of the call. */
export async function catchUpForRead<T extends ReadOptions>(core: StoreCore, options: T): Promise<T> {
  const { timeout } = options
  const startedAt = timeout === undefined ? 0 : core.clock.now()
  await core.catchUp(options)
  if (timeout === undefined) return options
  return { ...options, timeout: Math.max(0, Math.ceil(timeout - (core.clock.now() - startedAt))) }
}
