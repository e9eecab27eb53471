// Store URLs, as in `TSUNAGI_STORE`. They are resolved here because only the composition root may import every engine.
import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { errorMessage, OptionError } from '../base/errors.ts'
import { AMBIGUOUS_URL, isAmbiguousUrl, redactUrlsIn } from '../base/redact.ts'
import { checkStoreDefaults, inheritDefaults, type StoreDefaults } from '../store/store-defaults.ts'

type ReadUrl = (url: string) => Promise<StoreDefaults> | StoreDefaults

/** By URL scheme. Engines are loaded on use. */
const READERS: ReadonlyMap<string, ReadUrl> = new Map<string, ReadUrl>([
  ['postgres', readPostgresUrl],
  ['postgresql', readPostgresUrl],
  ['ecto', readPostgresUrl],
  ['redis', readRedisUrl],
  ['rediss', readRedisUrl],
  ['nats', readNatsUrl],
  ['file', readFileUrl],
])

/** Whether a string starts with the scheme of a store URL. */
export function isStoreUrl(text: string): boolean {
  return READERS.has(urlScheme(text))
}

/** Checks the scheme of a store URL, without loading its engine. @throws OptionError */
export function checkStoreUrl(url: string, option: string): void {
  if (isStoreUrl(url)) return
  // Without a known scheme, the position of a password is unknown, so do not show the value.
  const expected = 'a URL that starts with postgres://, redis://, nats:// or file:'
  throw new OptionError(option, undefined, '', `${option}: expected ${expected}`)
}

/**
 * Converts a store URL into an engine or a directory. Does not connect.
 *
 * @param option the name of the option or variable, for error messages
 * @throws OptionError
 */
export async function readStoreUrl(url: string, option: string): Promise<StoreDefaults> {
  checkStoreUrl(url, option)
  try {
    return await (READERS.get(urlScheme(url)) as ReadUrl)(url)
  } catch (error) {
    // The original error is not the cause, because it may contain the password.
    throw new OptionError(option, undefined, '', `${option}: ${redactUrlsIn(errorMessage(error))}`)
  }
}

/**
 * Resolves the `stores` option. `TSUNAGI_STORE` applies unless it names an engine or a directory.
 *
 * @throws OptionError
 */
export async function resolveStoreDefaults(given: StoreDefaults | string = {}): Promise<StoreDefaults> {
  const own = typeof given === 'string' ? await readStoreUrl(given, 'stores') : checkStoreDefaults(given)
  if (own.engine !== undefined || own.directory !== undefined) return own

  const url = process.env.TSUNAGI_STORE?.trim()
  return url ? inheritDefaults(own, await readStoreUrl(url, 'TSUNAGI_STORE')) : own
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

/** Reads `nats://user:password@host:port` or `nats://token@host:port`. More servers can follow, after commas. */
async function readNatsUrl(url: string): Promise<StoreDefaults> {
  const parts = url.split(/,(?![^,/]*@)/).map((it) => (it.includes('://') ? it : `nats://${it}`))
  // After an evident host, an `@` in a parameter is harmless. But `nats://a?b=c@d` could also have the token `a?b=c`.
  const doubtful = parts.filter((it) => isAmbiguousUrl(it.replace(/(?<=(?::\d+|\.\w+|localhost)\/?)\?\w+=.*/, '')))
  if (doubtful.some((it) => !URL.canParse(it) || isAmbiguousUrl(it.replace(/\?[\w.-]+=.*/, ''))))
    throw new Error(AMBIGUOUS_URL)

  const urls = parts.map((it) => new URL(it))
  // The client ignores a server's query, and the engine's messages show only what follows an `@`.
  const servers = urls.map(({ host }) => (doubtful.length > 0 ? `${host}?@***` : host))
  const [user, pass] = [urls[0]?.username ?? '', urls[0]?.password ?? ''].map(decodeURIComponent) as [string, string]
  const credentials = pass !== '' ? { user, pass } : user !== '' ? { token: user } : {}

  const { nats } = await import('../engines/nats/store/index.ts')
  const { replicas = 1, ...others } = Object.fromEntries(urls.flatMap(({ searchParams }) => [...searchParams]))
  const engine = nats({ servers, ...credentials, replicas: Number(replicas) as 1 | 3 | 5 })

  // Earlier releases ignored all parameters, so applying `bucket` would hide an existing store's data.
  const ignored = Object.keys(others)
    .map((name) => (doubtful.length > 0 ? '***' : name))
    .join(', ')
  const open: typeof engine.open = (context) => {
    context.logger.warn(
      { store: context.name },
      `a NATS URL takes only ?replicas=. Pass these options to nats(): ${ignored}`,
    )
    return engine.open(context)
  }
  return { engine: ignored === '' ? engine : { ...engine, open } }
}

/** Reads `file:///var/lib/shop`, or `file:` followed by a plain path, which can be relative. */
function readFileUrl(url: string): StoreDefaults {
  const path = url.startsWith('file://') ? fileURLToPath(url) : url.slice('file:'.length)
  if (path === '') throw new Error('expected a directory, as in file:./data')
  return { directory: resolve(path) }
}
