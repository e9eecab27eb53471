import { withoutUndefined } from '../base/options.ts'
import type { TlsOptions, TlsRoleOptions, TlsSource, TlsVersion } from '../erlang/link/tls-options.ts'
import { isAtom, isTuple, tuple } from '../erlang/term/index.ts'
import { charlistToString, Setting, Settings } from './setting.ts'
import { readTerm } from './sys-config.ts'

/** The only options that are ignored. They control renegotiation, sessions, logging and buffers, but not access. */
const HARMLESS_OPTIONS = new Set([
  'beast_mitigation',
  'client_renegotiation',
  'dhfile',
  'hibernate_after',
  'honor_cipher_order',
  'honor_ecc_order',
  'key_update_at',
  'keepalive',
  'keep_secrets',
  'ktls',
  'log_alert',
  'log_level',
  'max_handshake_size',
  'nodelay',
  'padding_check',
  'recbuf',
  'receiver_spawn_opts',
  'renegotiate_at',
  'reuse_session',
  'reuse_sessions',
  'secure_renegotiate',
  'sender_spawn_opts',
  'session_tickets',
  'sndbuf',
])

/** Why some options are not supported. Any leftover option is refused, because ignoring it could let the wrong peers in. */
const UNSUPPORTED: Readonly<Record<string, string>> = {
  verify_fun: 'it is an Erlang function; use `tls.requireName` with a JavaScript function instead',
  partial_chain: 'it is an Erlang function',
  customize_hostname_check: 'it is an Erlang function; DNS wildcards work without it',
  crl_check: 'revocation lists are not checked',
  depth: 'the length of a certificate chain cannot be limited here, so remove it',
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
 * @throws ConfigError, including for unknown and unsupported options
 */
export async function readSslDistOptfile(path: string): Promise<TlsOptions> {
  const whole = new Setting(path, '', await readTerm(path, '[{server, […]}, {client, […]}]'))
  const roles = whole.properties()
  const [server, client] = [readProplist(roles.take('server')), readProplist(roles.take('client'))]
  const own = { server: toRoleOptions(server, 'none'), client: toRoleOptions(client, 'peer') }

  const required = server.take('fail_if_no_peer_cert')?.boolean()
  const serverName = client.take('server_name_indication')
  const isDisabled = isAtom(serverName?.term) && serverName.oneOf('disable') === 'disable'
  const checkHost = isDisabled ? false : (serverName?.text() ?? true)

  for (const [key, setting] of [...roles, ...server, ...client]) rejectLeftover(key, setting)
  return { ...own, checkHost, requireCertificate: required ?? own.server.verify === 'peer' }
}

/**
 * Returns the `tls` option for such a file. When the node reloads its certificates, it also reads this file again.
 *
 * @throws ConfigError
 */
export async function loadOptfileTls(path: string): Promise<TlsSource> {
  await readSslDistOptfile(path)
  return () => readSslDistOptfile(path)
}

/** @throws ConfigError unless the setting makes no difference to who can connect, or how */
function rejectLeftover(key: string, setting: Setting): void {
  if (HARMLESS_OPTIONS.has(key) || (key === 'crl_check' && setting.term === false)) return
  throw setting.refused(`not supported: ${UNSUPPORTED[key] ?? 'correct its name, or remove it'}`)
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
function readProplist(setting: Setting | undefined): Settings {
  if (setting === undefined) return new Settings()
  const whole = setting.list('a list of {Key, Value}').map((entry) => (isAtom(entry) ? tuple(entry, true) : entry))
  const pairs = whole.filter((entry) => isTuple(entry) && entry.length === 2).reverse()
  return setting.with(pairs).properties()
}

function readVersions(setting: Setting | undefined): { minVersion?: TlsVersion; maxVersion?: TlsVersion } {
  if (setting === undefined) return {}
  const listed = setting.list("a list such as ['tlsv1.3', 'tlsv1.2']").filter(isAtom)
  const found = listed.flatMap(({ name }) => VERSIONS[name] ?? []).sort()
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
