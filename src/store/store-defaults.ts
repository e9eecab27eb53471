import { join } from 'node:path'
import { engine, plainObject, resolveOptions, string, withoutNulls, withoutUndefined } from '../base/options.ts'
import type { EngineFactory } from './engine/engine.ts'
import { storeFolderName } from './engine/folder-name.ts'
import { unsupported } from './engine/store-error.ts'
import { EMBEDDED_OPTIONS, nodeNames, type StoreOptions, storeName } from './store-options.ts'

/** Where a node keeps its stores, including the adapters' stores. A store's own options take precedence. */
export interface StoreDefaults {
  /**
   * The engine, such as `postgres(url)`. A store stays on `mesh()` if it sets an option that this engine does not
   * support: `directory`, `members`, `loader`, `maxEntries` or `maxBytes`.
   */
  readonly engine?: EngineFactory | undefined
  /** A directory in which each store gets its own subdirectory, named after the store. */
  readonly directory?: string | undefined
  /** The voting nodes of each store. See {@link StoreOptions.members}. */
  readonly members?: readonly string[] | undefined
}

const RULES = { engine: [engine<EngineFactory>], directory: [string], members: [nodeNames] } as const

const PLACEMENT_OPTIONS = ['engine', 'directory', 'members', 'loader', 'maxEntries', 'maxBytes'] as const

/** Validates the `stores` option. @throws OptionError; TsunagiError `ERR_UNSUPPORTED` */
export function checkStoreDefaults(given: StoreDefaults): StoreDefaults {
  const expected = 'a URL, or an object such as { engine } or { directory }'
  const defaults = withoutUndefined(resolveOptions(withoutNulls(given), expected, RULES, 'stores.'))
  if (defaults.engine === undefined || defaults.engine.isEmbedded) return defaults

  const { name } = defaults.engine
  if (defaults.directory !== undefined) throw unsupported(name, 'stores.directory')
  if (defaults.members !== undefined) throw unsupported(name, 'stores.members')
  return defaults
}

/** Adds the defaults that are compatible with `own`, which takes precedence. */
export function inheritDefaults(own: StoreOptions, defaults: StoreDefaults): StoreOptions {
  const inheritsEngine = defaults.engine !== undefined && supportsPlacement(defaults.engine, own)
  const engine = own.engine ?? (inheritsEngine ? defaults.engine : undefined)
  const isEmbedded = engine?.isEmbedded ?? true

  return {
    ...own,
    ...withoutUndefined({
      engine,
      directory: own.directory ?? (isEmbedded && own.keep !== 'used' ? defaults.directory : undefined),
      members: own.members ?? (isEmbedded ? defaults.members : undefined),
    }),
  }
}

/** Applies a node's defaults to the options of one store. @throws OptionError */
export function applyDefaults(given: StoreOptions, defaults: StoreDefaults): StoreOptions {
  const own = withoutNulls(plainObject<StoreOptions>(given, 'options', 'an object of store options'))
  if (own.engine !== undefined) engine(own.engine, 'engine')

  const directory = defaults.directory && join(defaults.directory, storeFolderName(storeName(own)))
  return inheritDefaults(own, { ...defaults, ...withoutUndefined({ directory }) })
}

/**
 * The names of a store's own options that decide where it is kept. An adapter may have applied the defaults itself, so
 * an option that repeats them does not count.
 */
export function placementOptions(own: StoreOptions, defaults: StoreDefaults): string[] {
  const inherited = applyDefaults({ name: storeName(own) }, defaults)
  return PLACEMENT_OPTIONS.filter((option) => {
    const value = own[option] ?? undefined
    return value !== undefined && (option === 'engine' || value !== inherited[option])
  })
}

/** Where a node's defaults would put a store that sets the given {@link placementOptions}, whatever their values. */
export function assumePlacement(
  name: string,
  options: readonly string[],
  defaults: StoreDefaults,
): Pick<StoreOptions, 'engine' | 'directory'> {
  const own = Object.fromEntries(PLACEMENT_OPTIONS.filter((it) => options.includes(it)).map((it) => [it, true]))
  const inheritsEngine = !own.engine && defaults.engine !== undefined && supportsPlacement(defaults.engine, own)
  const directory = own.directory ? undefined : defaults.directory && join(defaults.directory, storeFolderName(name))
  return withoutUndefined({ engine: inheritsEngine ? defaults.engine : undefined, directory })
}

function supportsPlacement({ isEmbedded }: EngineFactory, options: StoreOptions): boolean {
  return isEmbedded || EMBEDDED_OPTIONS.every((option) => options[option] === undefined)
}
