// Two mistakes in the options of `startNode` leave data in memory. Correcting them would move an existing program's
// data, and rejecting them would keep it from starting, so the node warns.
import { isBuiltInStore } from '../base/internal-protocol.ts'
import { LogThrottle } from '../base/log-throttle.ts'
import type { Logger } from '../base/logger.ts'
import type { Store } from '../store/store.ts'
import type { StoreOptions } from '../store/store-options.ts'

interface StartOptions {
  readonly store?: unknown
  readonly stores?: unknown
}

/** Called with each store that `node.store` returns, and the options that it was given. */
export type StoreCheck = (store: Store, options: StoreOptions) => void

/** A `URL` has no own properties, so it passes for an empty object. Never logs the URL, which may contain a password. */
export function warnOfUrlObjects(options: StartOptions, logger: Logger): void {
  for (const option of ['store', 'stores'] as const) {
    if (!(options[option] instanceof URL)) continue
    const problem = `startNode ignores a URL object in \`${option}\`, so no data is kept there`
    logger.warn({ option }, `${problem}. Pass a string: \`stores: url.href\``)
  }
}

/**
 * Returns a check for the stores of actors and adapters, if the program may have written `store` for `stores`.
 *
 * @param first the store that the `store` option has opened
 */
export function checkForMissingDefaults(
  first: Store,
  { stores }: StartOptions,
  logger: Logger,
): StoreCheck | undefined {
  if (stores !== undefined || isInMemory(first)) return undefined

  const warnings = new LogThrottle()
  return (store, options) => {
    const isDeliberate = (options.engine ?? options.loader ?? options.maxEntries ?? options.maxBytes) !== undefined
    if (!isBuiltInStore(options) || isDeliberate || !isInMemory(store) || !warnings.once(store.name)) return

    const problem = `the store ${store.name} is only in memory, because the \`store\` option applies only to ${first.name}`
    const advice =
      'Keep `store`, and set `stores` as well for actors and adapters. If memory is intended, set `stores: {}`'
    logger.warn({ store: store.name }, `${problem}. ${advice}`)
  }
}

function isInMemory({ directory, engine, members }: Store): boolean {
  return engine === 'mesh' && directory === undefined && members.length === 0
}
