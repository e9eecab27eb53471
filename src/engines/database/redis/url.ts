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
const IS_OFF = /^(false|0|no|none|cert_none|disable)$/i
/** The parameters with which any client configures TLS. */
const TLS_PARAMETER = /ssl|tls|secure|cert|verify|unauthorized/i

/** The parameters with which other clients select a part of a server. */
const FOREIGN_LOCATION = /^(prefix|key_?prefix|namespace|schema)$/i
/** The same for a database or a Sentinel's primary. */
const FOREIGN_DATABASE = /^(database|db_?(name|index)?|master_?name|sentinelMasterId)$/i

/**
 * Rejects a URL with which no connection could ever succeed, or which asks for a place that the data would not go to.
 * Applying such a setting instead would hide the data that earlier releases have stored.
 *
 * @param hasPrefix whether the `prefix` option is set, which settles the question of a prefix
 * @throws OptionError, which never contains the URL
 */
export function checkUrl(text: string, client: RedisClientOptions, hasPrefix: boolean): void {
  const invalid = (problem: string) => new OptionError('url', undefined, '', `url: ${problem}`)
  if (!isWellFormed(text)) throw invalid('expected a valid URL, with a percent-encoded password')
  const { hostname, port, pathname, searchParams } = new URL(text)

  const prefixAdvice = 'Remove it to keep using existing stores, or use the `prefix` option of redis(), or --prefix'
  if (client.keyPrefix && !hasPrefix && !searchParams.has('keyPrefix')) {
    throw new OptionError('client', undefined, '', `client.keyPrefix does not apply to stores. ${prefixAdvice}`)
  }
  for (const [name, value] of searchParams) {
    if (CLIENT_PARAMETERS.test(name) || value === '') continue
    if (TLS_PARAMETER.test(name) && !IS_OFF.test(value) && !isEncrypted(text, client)) {
      throw invalid(`?${name}= does not turn on TLS. Use rediss://, or remove it to connect without encryption`)
    }
    if (FOREIGN_LOCATION.test(name) && !hasPrefix) throw invalid(`?${name}= does not apply to stores. ${prefixAdvice}`)
    if (FOREIGN_DATABASE.test(name))
      throw invalid(`?${name}= is not supported. Remove it to keep using existing stores`)
  }

  const databases = [databaseIn(pathname), ...searchParams.getAll('db'), `${client.db ?? ''}`].filter(Boolean)
  if (!databases.every((it) => /^\d+$/.test(it))) {
    const advice = 'A name has always meant database 0: remove it to keep using existing stores'
    throw invalid(`the database must be a number. ${advice}, or use the \`prefix\` option of redis()`)
  }
  const choices = {
    databases: databases.map(Number),
    hosts: [hostname.replace(/^\[|\]$/g, ''), ...searchParams.getAll('host')].filter(Boolean),
    ports: [port, ...searchParams.getAll('port')].filter(Boolean),
  }
  for (const [name, values] of Object.entries(choices)) {
    if (new Set<unknown>(values).size > 1) throw invalid(`two different ${name} are given: remove one of them`)
  }
}

function isEncrypted(text: string, client: RedisClientOptions): boolean {
  const { protocol, searchParams } = new URL(text)
  const switches = [...searchParams.getAll('ssl'), ...searchParams.getAll('tls')]
  return protocol === 'rediss:' || Boolean(client.tls) || switches.some((value) => value !== '' && !IS_OFF.test(value))
}

function databaseIn(pathname: string): string {
  return pathname.replace(/^\/|\/$/g, '')
}

function isWellFormed(text: string): boolean {
  try {
    const { username, password, pathname, hash } = new URL(text)
    decodeURIComponent(`${username}:${password}`)
    // A slash or a number sign in the password ends the host early, so that a part of the login would be taken for it.
    return !`${pathname}${hash}`.includes('@')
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
  const { hostname, port, pathname, username, password, searchParams } = new URL(text)
  const options: Record<string, unknown> = { ...client, keyPrefix: '' }
  const tls: Record<string, unknown> = typeof client.tls === 'string' ? { profile: client.tls } : { ...client.tls }
  const usesTls = isEncrypted(text, client)

  for (const [name, value] of searchParams) {
    const fileOption = TLS_FILES.get(name)
    if (CLIENT_PARAMETERS.test(name)) options[name] = value
    else if (name === 'family') options.family = Number(value.replace(/^IPv/, ''))
    else if (usesTls && name === 'ssl_cert_reqs') tls.rejectUnauthorized ??= !IS_OFF.test(value)
    else if (usesTls && fileOption !== undefined) tls[fileOption] ??= await readPem(name, value)
    else if (name === 'tls' && value.startsWith('RedisCloud')) tls.profile = value
    else if (usesTls && TLS_PARAMETER.test(name) && name !== 'ssl' && name !== 'tls') {
      warn(`?${name}= in the URL is ignored: use the \`client.tls\` option of redis()`)
    }
  }

  const passwordFile = searchParams.get('password_file')
  const isPassword = isLoginPassword(text, client.password)
  return {
    ...options,
    ...(hostname && { host: hostname.replace(/^\[|\]$/g, '') }),
    ...(port && { port: Number(port) }),
    ...(databaseIn(pathname) && { db: databaseIn(pathname) }),
    ...(username && { [isPassword ? 'password' : 'username']: decodeURIComponent(username) }),
    ...(password && { password: decodeURIComponent(password) }),
    ...(passwordFile !== null && { password: passwordFromFile(passwordFile, '?password_file=') }),
    tls: usesTls ? tls : undefined,
  }
}

/**
 * For redis-cli, a login without a colon is a password. It is a user's name only if the password comes from elsewhere.
 *
 * @param passwordOption the password or function that the options supply, if any
 */
export function isLoginPassword(text: string, passwordOption: unknown): boolean {
  const { password, searchParams } = new URL(text)
  const hasPassword = passwordOption !== undefined || searchParams.has('password') || searchParams.has('password_file')
  return !hasPassword && /^\w+:\/\/[^:/]*@/.test(text) && password === ''
}

function readPem(parameter: string, path: string): Promise<Buffer> {
  return readSecretFile(path).catch((error: unknown) => {
    throw new StoreError('ERR_STORE_REFUSED', `${parameter}: ${errorMessage(error)}`)
  })
}
