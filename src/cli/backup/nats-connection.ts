import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { NatsConnection, NodeConnectionOptions } from '@nats-io/transport-node'
import { loadOptional } from '../../base/optional-package.ts'
import { AMBIGUOUS_URL, isAmbiguousUrl } from '../../base/redact.ts'
import { natsError } from '../../engines/nats/connection.ts'
import { withCheckedTls } from '../../engines/nats/tls.ts'
import { backupError } from '../../store/backup/backup-entry.ts'

export const NATS_EXPORT = 'An export from NATS'

/**
 * Connects to the servers in a `nats://` URL.
 *
 * @param optionsFile a module whose default export has further options for the client's `connect`. The URL takes precedence
 * @throws NatsError; TsunagiError `ERR_BACKUP`, `ERR_PACKAGE_MISSING`, `ERR_TLS_CREDENTIALS`
 */
export async function connectToNats(
  url: string,
  optionsFile: string | undefined,
  timeout: number,
): Promise<NatsConnection> {
  const fromUrl = parseUrl(url)
  const { port: _, ...fromFile } = optionsFile === undefined ? {} : await loadOptions(optionsFile)
  const options = await withCheckedTls({ ...fromFile, ...fromUrl, timeout, reconnect: false })

  const { connect } = await loadOptional(
    '@nats-io/transport-node',
    NATS_EXPORT,
    () => import('@nats-io/transport-node'),
  )
  try {
    return await connect(options)
  } catch (error) {
    throw natsError(fromUrl.servers.join(', '), error)
  }
}

/** Reads `nats://user:password@host:port` or `nats://token@host:port`. More servers can follow, after commas. */
function parseUrl(url: string): NodeConnectionOptions & { servers: string[] } {
  const parts = url.split(/,(?![^,/]*@)/).map((it) => (it.includes('://') ? it : `nats://${it}`))
  if (parts.some(isAmbiguousUrl)) throw backupError(AMBIGUOUS_URL)
  if (!parts.every((it) => URL.canParse(it))) throw backupError('expected a URL such as nats://user:password@host:4222')

  const urls = parts.map((it) => new URL(it))
  const [user = '', pass = ''] = [urls[0]?.username ?? '', urls[0]?.password ?? ''].map(decodeURIComponent)
  const credentials = pass !== '' ? { user, pass } : user !== '' ? { token: user } : {}
  return { servers: urls.map(({ host }) => host), ...credentials }
}

async function loadOptions(file: string): Promise<NodeConnectionOptions> {
  const { default: options } = (await import(pathToFileURL(resolve(file)).href)) as { default?: unknown }
  if (typeof options === 'object' && options !== null) return options
  throw backupError(`${file} must export the NATS client's options, as in: export default { token }`)
}
