import { withoutUndefined } from '../base/options.ts'
import { isAtom, isTuple, tuple } from '../erlang/term/index.ts'
import type { StartOptions } from '../start/tsunagi-node.ts'
import { ConfigError } from './config-error.ts'
import { charlistToString, Setting, Settings } from './setting.ts'
import { readTerm } from './sys-config.ts'

type TlsSource = NonNullable<StartOptions['tls']>
type TlsOptions = Exclude<TlsSource, () => unknown>
type TlsRoleOptions = NonNullable<TlsOptions['server']>
type TlsVersion = NonNullable<TlsRoleOptions['minVersion']>

export interface SslDistOptfile {
  readonly options: TlsOptions
  /** Options that are not supported. */
  readonly ignored: readonly string[]
}

/** Options that are ignored silently. They control renegotiation, sessions, logging and memory, but not access. */
const HARMLESS_OPTIONS = new Set([
  'beast_mitigation',
  'client_renegotiation',
  'dhfile',
  'hibernate_after',
  'honor_cipher_order',
  'honor_ecc_order',
  'key_update_at',
  'keep_secrets',
  'ktls',
  'log_level',
  'max_handshake_size',
  'nodelay',
  'padding_check',
  'receiver_spawn_opts',
  'renegotiate_at',
  'reuse_session',
  'reuse_sessions',
  'secure_renegotiate',
  'sender_spawn_opts',
  'session_tickets',
])

/** Options that control access and are not supported, with the reason. Ignoring them could let the wrong peers in. */
const UNSUPPORTED: Readonly<Record<string, string>> = {
  verify_fun: 'it is an Erlang function; use `tls.requireName` with a JavaScript function instead',
  partial_chain: 'it is an Erlang function',
  customize_hostname_check: 'it is an Erlang function; DNS wildcards work without it',
  crl_check: 'revocation lists are not checked',
  cert: 'use `certfile`',
  key: 'use `keyfile`',
  cacerts: 'use `cacertfile`',
  certs_keys: 'use `certfile` and `keyfile`',
  user_lookup_fun: 'pre-shared keys are not available',
  psk_identity: 'pre-shared keys are not available',
}

const VERSIONS: Readonly<Record<string, TlsVersion>> = { 'tlsv1.2': 'TLSv1.2', 'tlsv1.3': 'TLSv1.3' }

/**
 * Reads a file for `erl -ssl_dist_optfile`: `[{server, [{certfile, "…"}, …]}, {client, […]}].` OTP's defaults apply:
 * the server verifies client certificates only with `{verify, verify_peer}`, and the client always verifies the
 * server's, as in OTP 26 and later. Both TLS 1.2 and 1.3 are enabled.
 *
 * @param path paths inside the file are relative to the working directory, as in OTP
 * @throws ConfigError, including for unsupported options that control access
 */
export async function readSslDistOptfile(path: string): Promise<SslDistOptfile> {
  const whole = new Setting(path, '', await readTerm(path, '[{server, […]}, {client, […]}]'))
  const roles = whole.properties()
  const [server, client] = [readRole(roles.take('server')), readRole(roles.take('client'))]
  const own = { server: toRoleOptions(server, 'none'), client: toRoleOptions(client, 'peer') }

  const required = server.take('fail_if_no_peer_cert')?.boolean()
  const serverName = client.take('server_name_indication')
  const isDisabled = isAtom(serverName?.term) && serverName.oneOf('disable') === 'disable'
  const checkHost = isDisabled ? false : (serverName?.text() ?? true)
  const options = { ...own, checkHost, requireCertificate: required ?? own.server.verify === 'peer' }

  const ignored = [...roles, ...server, ...client].filter(([key]) => !HARMLESS_OPTIONS.has(key))
  return { options, ignored: ignored.map(([, { path }]) => path) }
}

/**
 * Returns the `tls` option for such a file. When the node reloads its certificates, it also reads this file again.
 *
 * @throws ConfigError
 */
export async function loadOptfileTls(
  path: string,
): Promise<{ readonly tls: TlsSource; readonly ignored: readonly string[] }> {
  const { ignored } = await readSslDistOptfile(path)
  return { tls: async () => (await readSslDistOptfile(path)).options, ignored }
}

/** The settings of a role. @throws ConfigError for unsupported settings that control access */
function readRole(setting: Setting | undefined): Settings {
  const settings = setting === undefined ? new Settings() : readProplist(setting)
  for (const [key, { source, path, term }] of settings) {
    const reason = UNSUPPORTED[key]
    if (reason !== undefined && !(key === 'crl_check' && term === false)) {
      throw new ConfigError(source, `${path}: not supported: ${reason}`, { option: path })
    }
  }
  return settings
}

function toRoleOptions(role: Settings, defaultVerify: 'peer' | 'none'): TlsRoleOptions {
  const verify = role.take('verify')?.oneOf('verify_peer', 'verify_none')
  return withoutUndefined({
    verify: verify === undefined ? defaultVerify : verify === 'verify_peer' ? 'peer' : 'none',
    certFile: role.take('certfile')?.text(),
    keyFile: role.take('keyfile')?.text(),
    caFile: role.take('cacertfile')?.text(),
    passphrase: role.take('password')?.text(),
    ciphers: readCiphers(role.take('ciphers')),
    ...readVersions(role.take('versions')),
  })
}

/** Follows OTP's `proplists`: an atom is short for `{Atom, true}`, and the first value of a key wins. */
function readProplist(setting: Setting): Settings {
  const whole = setting.list('a list of {Key, Value}').map((entry) => (isAtom(entry) ? tuple(entry, true) : entry))
  const pairs = whole.filter((entry) => isTuple(entry) && entry.length === 2).reverse()
  return new Setting(setting.source, setting.path, pairs).properties()
}

function readVersions(setting: Setting | undefined): { minVersion?: TlsVersion; maxVersion?: TlsVersion } {
  if (setting === undefined) return {}
  const found = setting.list("a list such as ['tlsv1.3', 'tlsv1.2']").flatMap((term) => {
    const version = isAtom(term) ? VERSIONS[term.name] : undefined
    return version === undefined ? [] : [version]
  })
  found.sort()
  const [minVersion, maxVersion] = [found[0], found.at(-1)]
  if (minVersion === undefined || maxVersion === undefined) throw setting.invalid("'tlsv1.2', 'tlsv1.3' or both")
  return { minVersion, maxVersion }
}

/** OTP accepts both OpenSSL cipher names and standard TLS names. */
function readCiphers(setting: Setting | undefined): string | undefined {
  if (setting === undefined) return undefined
  const text = charlistToString(setting.term)
  if (text !== undefined) return text
  const names = setting.list('a list of cipher names').map((term) => {
    const name = typeof term === 'string' ? term : charlistToString(term)
    if (name === undefined) throw setting.invalid('a list of cipher names')
    return opensslName(name)
  })
  return names.join(':')
}

/**
 * Converts `TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384` to `ECDHE-RSA-AES256-GCM-SHA384`. TLS 1.3 ciphers have only one
 * name.
 */
function opensslName(name: string): string {
  if (!name.includes('_WITH_')) return name
  const short = name
    .replace(/^TLS_/, '')
    .replace('_WITH_', '_')
    .replace(/_SHA256$/, name.includes('CHACHA20') ? '' : '_SHA256')
  return short.replace(/AES_(\d+)/, 'AES$1').replaceAll('_', '-')
}
