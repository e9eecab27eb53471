// Store URLs, as in `TSUNAGI_STORE`. They are resolved here because only the composition root may import every engine.
import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { errorMessage, OptionError } from '../base/errors.ts'
import { redactUrlsIn } from '../base/redact.ts'
import { checkStoreDefaults, inheritDefaults, type StoreDefaults } from '../store/store-defaults.ts'

/** What the `stores` option or `TSUNAGI_STORE` asks for. */
export interface StoreSetting extends StoreDefaults {
  /** Set by `memory:`, which turns off the default directory. */
  readonly inMemory?: boolean
}

type ReadUrl = (url: string) => Promise<StoreSetting> | StoreSetting

/** By URL scheme. Engines are loaded on use. */
const READERS: ReadonlyMap<string, ReadUrl> = new Map<string, ReadUrl>([
  ['postgres', readPostgresUrl],
  ['postgresql', readPostgresUrl],
  ['ecto', readPostgresUrl],
  ['redis', readRedisUrl],
  ['rediss', readRedisUrl],
  ['file', readFileUrl],
  ['memory', readMemoryUrl],
])

const NATS_ADVICE =
  'NATS can no longer hold a store. Save its data with `tsunagi store export nats://HOST FILE --store NAME`, ' +
  'and import that file into PostgreSQL, Redis or a directory'

/** Checks the scheme of a store URL, without loading its engine. @throws OptionError */
export function checkStoreUrl(url: string, option: string): void {
  const scheme = urlScheme(url)
  if (READERS.has(scheme)) return
  if (scheme === 'nats') throw new OptionError(option, undefined, '', `${option}: ${NATS_ADVICE}`)

  // Without a known scheme, the position of a password is unknown, so do not show the value.
  const expected = 'a URL that starts with postgres://, redis:// or file:, or `memory:`'
  throw new OptionError(option, undefined, '', `${option}: expected ${expected}`)
}

/**
 * Converts a store URL into an engine or a directory. Does not connect.
 *
 * @param option the name of the option or variable, for error messages
 * @throws OptionError
 */
export async function readStoreUrl(url: string, option: string): Promise<StoreSetting> {
  checkStoreUrl(url, option)
  try {
    return await (READERS.get(urlScheme(url)) as ReadUrl)(url)
  } catch (error) {
    // The original error is not the cause, because it may contain the password.
    throw new OptionError(option, undefined, '', `${option}: ${redactUrlsIn(errorMessage(error))}`)
  }
}

/**
 * Resolves the `stores` option. `TSUNAGI_STORE` applies unless it names an engine, a directory or `memory:`.
 *
 * @throws OptionError
 */
export async function resolveStoreDefaults(given: StoreDefaults | string | URL = {}): Promise<StoreSetting> {
  const isUrl = typeof given === 'string' || given instanceof URL
  const own: StoreSetting = isUrl ? await readStoreUrl(String(given), 'stores') : checkStoreDefaults(given)
  if (own.engine !== undefined || own.directory !== undefined || own.inMemory) return own

  const url = process.env.TSUNAGI_STORE?.trim()
  if (!url) return own
  const setting = await readStoreUrl(url, 'TSUNAGI_STORE')
  return setting.inMemory ? { ...own, ...setting } : inheritDefaults(own, setting)
}

/** Whether two values of the `stores` option keep data in the same place. @throws OptionError */
export async function isSameStoreSetting(
  first: StoreDefaults | string | URL | undefined,
  second: StoreDefaults | string | URL | undefined,
): Promise<boolean> {
  const locate = ({ engine, directory, members, inMemory }: StoreSetting) => [
    engine?.location,
    directory && resolve(directory),
    members,
    inMemory,
  ]
  return isDeepStrictEqual(locate(await resolveStoreDefaults(first)), locate(await resolveStoreDefaults(second)))
}

function urlScheme(url: string): string {
  return /^([a-z]+):/.exec(url)?.[1] ?? ''
}

async function readPostgresUrl(url: string): Promise<StoreDefaults> {
  const { postgres } = await import('../engines/database/postgres/index.ts')
  return { engine: postgres(url) }
}

async function readRedisUrl(url: string): Promise<StoreDefaults> {
  const { redis } = await import('../engines/database/redis/index.ts')
  return { engine: redis(url) }
}

/** Reads `file:///var/lib/shop`, or `file:` followed by a plain path, which can be relative. */
function readFileUrl(url: string): StoreDefaults {
  const path = url.startsWith('file://') ? fileURLToPath(url) : url.slice('file:'.length)
  if (path === '') throw new Error('expected a directory, as in file:./data')
  return { directory: resolve(path) }
}

function readMemoryUrl(url: string): StoreSetting {
  if (url !== 'memory:') throw new Error('expected nothing after memory:')
  return { inMemory: true }
}
