import { errorMessage, OptionError } from '../../../base/errors.ts'
import { passwordFromFile } from '../../../base/password.ts'
import { readSecretFile } from '../../../base/secret-file.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { RedisClientOptions } from './client.ts'

/** The ioredis options that a URL can set. `keyPrefix` is among them because it decides where existing data is. */
const CLIENT_PARAMETERS =
  /^(host|port|path|db|username|password|name|keyPrefix|connectionName|sentinel(Username|Password))$/
/** The parameters with which redis-py names PEM files, and their TLS options. */
const TLS_FILES = new Map(Object.entries({ ssl_ca_certs: 'ca', ssl_certfile: 'cert', ssl_keyfile: 'key' }))
const IS_OFF = /^(false|0|no|none|cert_none)$/i

/** Rejects a URL with which no connection could ever succeed. @throws OptionError, which never contains the URL */
export function checkUrl(text: string): void {
  if (!isWellFormed(text)) {
    throw new OptionError('url', undefined, '', 'url: expected a valid URL, with a percent-encoded password')
  }
}

function isWellFormed(text: string): boolean {
  try {
    const { username, password, pathname, hash } = new URL(text)
    decodeURIComponent(`${username}:${password}`)
    // A slash or a number sign in the password ends the host early, so that the user name would be taken for it.
    return username !== '' || password !== '' || !`${pathname}${hash}`.includes('@')
  } catch {
    return false
  }
}

/**
 * Combines a URL with the `client` option. The URL may have been written for another client, whose pool and timeout
 * settings are ignored. ioredis would let them override its options.
 *
 * @throws StoreError `ERR_STORE_REFUSED` if a file cannot be read
 */
export async function readUrl(
  text: string,
  client: RedisClientOptions,
  warn: (text: string) => void,
): Promise<RedisClientOptions> {
  const { protocol, hostname, port, pathname, username, password, searchParams } = new URL(text)
  const options: Record<string, unknown> = { ...client, keyPrefix: '' }
  const tls: Record<string, unknown> = typeof client.tls === 'string' ? { profile: client.tls } : { ...client.tls }
  let usesTls = protocol === 'rediss:' || Boolean(client.tls)

  for (const [name, value] of searchParams) {
    if (name === 'ssl' || name === 'tls') usesTls ||= value !== '' && !IS_OFF.test(value)
    if (name === 'tls' && value.startsWith('RedisCloud')) tls.profile = value
  }
  for (const [name, value] of searchParams) {
    const fileOption = TLS_FILES.get(name)
    if (CLIENT_PARAMETERS.test(name)) options[name] = value
    else if (name === 'family') options.family = Number(value.replace(/^IPv/, ''))
    else if (usesTls && name === 'ssl_cert_reqs') tls.rejectUnauthorized ??= !IS_OFF.test(value)
    else if (usesTls && fileOption !== undefined) tls[fileOption] ??= await readPem(name, value)
    else if (name === 'prefix') warn('?prefix= in the URL is ignored: use the `prefix` option of redis(), or --prefix')
    else if (/ssl|tls|cert|verify|unauthorized/i.test(name) && name !== 'ssl' && name !== 'tls') {
      warn(
        `?${name}= in the URL is ignored: use ${usesTls ? 'the `client.tls` option of redis()' : 'rediss:// for TLS'}`,
      )
    }
  }

  const passwordFile = searchParams.get('password_file')
  return {
    ...options,
    ...(hostname && { host: hostname.replace(/^\[|\]$/g, '') }),
    ...(port && { port: Number(port) }),
    ...(pathname.length > 1 && { db: pathname.slice(1) }),
    ...(username && { username: decodeURIComponent(username) }),
    ...(password && { password: decodeURIComponent(password) }),
    ...(passwordFile !== null && { password: passwordFromFile(passwordFile, '?password_file=') }),
    tls: usesTls ? tls : undefined,
  }
}

function readPem(parameter: string, path: string): Promise<Buffer> {
  return readSecretFile(path).catch((error: unknown) => {
    throw new StoreError('ERR_STORE_REFUSED', `${parameter}: ${errorMessage(error)}`)
  })
}
