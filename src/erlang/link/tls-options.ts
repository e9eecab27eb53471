import { OptionError } from '../../base/errors.ts'
import {
  boolean,
  type Check,
  durationFrom,
  fn,
  oneOf,
  plainObject,
  type Resolved,
  rejectUnknownOptions,
  resolveOptions,
  string,
  withoutNulls,
} from '../../base/options.ts'
import { secretPath } from '../../base/secret-file.ts'
import type { Certificate } from './tls-certificate.ts'
import { checkCiphers } from './tls-runtime.ts'

const VERSIONS = ['TLSv1.2', 'TLSv1.3'] as const

/** A TLS version that links may use. */
export type TlsVersion = (typeof VERSIONS)[number]

/** The TLS settings for one role: the server accepts connections, the client dials. */
export interface TlsRoleOptions {
  /** The node's certificate in PEM, followed by any intermediate CA certificates. */
  readonly cert?: string | Uint8Array | undefined
  /**
   * Path to a file to use instead of `cert`. It is reloaded when it changes: new links use the new certificate, and
   * existing links stay open.
   */
  readonly certFile?: string | undefined
  /** The private key of the certificate in PEM. By default, the key is read from `cert`. */
  readonly key?: string | Uint8Array | undefined
  /** Path to a file to use instead of `key`. Reloaded like `certFile`. */
  readonly keyFile?: string | undefined
  /** The password of an encrypted key. It is never logged. */
  readonly passphrase?: string | undefined
  /** The CA certificates used to verify peers, in PEM. The system's root CAs are never trusted. */
  readonly ca?: string | Uint8Array | undefined
  /** Path to a file to use instead of `ca`. Reloaded like `certFile`. */
  readonly caFile?: string | undefined
  /**
   * `'peer'` (default): a peer's certificate must be valid and issued by a trusted CA. `'none'`: any certificate is
   * accepted. That protects against eavesdropping, but not against a man-in-the-middle attack.
   */
  readonly verify?: 'peer' | 'none' | undefined
  /** Default `'TLSv1.2'`, which OTP uses unless configured otherwise. */
  readonly minVersion?: TlsVersion | undefined
  /** Default `'TLSv1.3'`. */
  readonly maxVersion?: TlsVersion | undefined
  /** Colon-separated OpenSSL cipher names, including TLS 1.3 suites. Defaults to the Node.js cipher list. */
  readonly ciphers?: string | undefined
}

/** How a node's links are encrypted. Settings outside `server` and `client` apply to both roles. */
export interface TlsOptions extends TlsRoleOptions {
  /** Overrides for incoming connections. */
  readonly server?: TlsRoleOptions | undefined
  /** Overrides for outgoing connections. */
  readonly client?: TlsRoleOptions | undefined
  /**
   * Whether a dialing node must present a certificate (OTP's `fail_if_no_peer_cert`). Default true if `verify` is
   * `'peer'`.
   */
  readonly requireCertificate?: boolean | undefined
  /**
   * Whether the certificate of a dialed node must match its host, the part of its name after the `@`, as in OTP.
   * Default true if `verify` is `'peer'`. If set to a string, certificates must match that name instead, and the name
   * is also sent as the server name (OTP's `server_name_indication`).
   */
  readonly checkHost?: boolean | string | undefined
  /**
   * Whether a peer's certificate must match its node name, whichever side dials. `true`: a subject alternative name
   * must be `URI:erlang://name@host`; in both parts, `*` stands for any characters. `'host'`: the certificate must
   * match the host of the name. A function: a custom check that must return `true` to accept the peer; throwing rejects
   * it. Default false: a node with a valid certificate and the cookie can use any name.
   */
  readonly requireName?: boolean | 'host' | ((certificate: Certificate, name: string) => boolean) | undefined
  /**
   * Accepts only certificates with one of these names: `DNS:*.workers.example.com`, `URI:spiffe://example.com/prod/*`,
   * or `CN:` and the common name. `*` stands for any characters. By default, any certificate from a trusted CA is
   * accepted.
   */
  readonly allowedNames?: readonly string[] | undefined
  /**
   * Interval in ms at which files are reloaded or the `tls` function is called. Default 10000; `Infinity` disables
   * reloading.
   */
  readonly reloadInterval?: number | undefined
}

/** {@link TlsOptions}, or a function that returns them. It is called at startup and every `reloadInterval`. */
export type TlsSource = TlsOptions | (() => TlsOptions | Promise<TlsOptions>)

/** Validates PEM data. The error omits the invalid value, because it might be a private key. */
const pem: Check<string | Uint8Array> = (value, option) => {
  const text =
    typeof value === 'string' ? value : value instanceof Uint8Array ? Buffer.from(value).toString('latin1') : ''
  if (text.includes('-----BEGIN ')) return value as string | Uint8Array
  const hint = typeof value === 'string' && !value.includes('\n') ? `; use ${option}File for a file` : ''
  throw redactedError(option, `expected PEM (the value is not shown)${hint}`)
}

const path: Check<string> = (value, option) => {
  if (!String(value).includes('-----BEGIN ')) return secretPath(value, option)
  throw redactedError(option, 'expected a path, but got PEM (the value is not shown)')
}

const passphrase: Check<string> = (value, option) => {
  if (typeof value === 'string') return value
  throw redactedError(option, 'expected a string (the value is not shown)')
}

const ROLE_RULES = {
  cert: [pem],
  certFile: [path],
  key: [pem],
  keyFile: [path],
  passphrase: [passphrase],
  ca: [pem],
  caFile: [path],
  verify: [oneOf('peer', 'none'), 'peer'],
  minVersion: [oneOf(...VERSIONS), 'TLSv1.2'],
  maxVersion: [oneOf(...VERSIONS), 'TLSv1.3'],
  ciphers: [checkCiphers],
} as const

const ROLE_OPTIONS = Object.keys(ROLE_RULES) as (keyof TlsRoleOptions)[]

const checkHost: Check<boolean | string> = (value, option) =>
  typeof value === 'string' ? string(value, option) : boolean(value, option)

const requireName: Check<NonNullable<TlsOptions['requireName']>> = (value, option) => {
  if (typeof value === 'boolean' || value === 'host') return value
  if (typeof value === 'function') return fn(value, option)
  throw new OptionError(option, value, 'true, false, "host", or a function')
}

const allowedNames: Check<readonly string[]> = (value, option) => {
  const expected = 'a list of names with their kinds, such as "DNS:*.example.com"'
  if (!Array.isArray(value) || value.length === 0) throw new OptionError(option, value, expected)
  return value.map((pattern: unknown, i) => {
    if (typeof pattern === 'string' && /^[A-Za-z][A-Za-z0-9 ]*:./.test(pattern)) return pattern
    throw new OptionError(`${option}[${i}]`, pattern, expected)
  })
}

const RULES = {
  requireCertificate: [boolean],
  checkHost: [checkHost, true],
  requireName: [requireName, false],
  allowedNames: [allowedNames],
  reloadInterval: [durationFrom(100), 10_000],
} as const

/** {@link TlsRoleOptions} after validation. */
export type ResolvedTlsRole = Resolved<typeof ROLE_RULES>

/** {@link TlsOptions} after validation, with defaults. */
export interface ResolvedTls extends Resolved<typeof RULES> {
  /** Undefined for a node that accepts no connections. */
  readonly server: ResolvedTlsRole | undefined
  readonly client: ResolvedTlsRole
  readonly requireCertificate: boolean
}

/**
 * @throws OptionError unless `source` is a valid object of TLS options or a function, whose result is validated later
 */
export function checkTlsSource(source: unknown, listens: boolean): TlsSource {
  if (typeof source !== 'function') resolveTls(source, listens)
  return source as TlsSource
}

const EXPECTED_TYPE = 'an object of TLS options'

/**
 * @param listens whether the node accepts connections, which requires a certificate
 * @throws OptionError naming the invalid option, without any key, certificate or passphrase
 */
export function resolveTls(given: unknown, listens: boolean): ResolvedTls {
  const options = withoutNulls(given as TlsOptions)
  const resolved = resolveOptions(options, EXPECTED_TYPE, RULES, 'tls.', ['server', 'client', ...ROLE_OPTIONS])

  const server = listens ? resolveRole(options, options.server, 'tls.server') : undefined
  const client = resolveRole(options, options.client, 'tls.client')
  if (server !== undefined && server.cert === undefined && server.certFile === undefined) {
    throw redactedError('tls.cert', 'a node that accepts connections needs a certificate (tls.cert or tls.certFile)')
  }

  const { requireCertificate = server?.verify !== 'none' } = resolved
  if (resolved.requireName !== false || resolved.allowedNames !== undefined) {
    if (client.verify === 'none' || server?.verify === 'none') {
      const option = resolved.requireName === false ? 'tls.allowedNames' : 'tls.requireName'
      throw redactedError(option, 'requires verify: "peer", since names in unverified certificates prove nothing')
    }
    if (!requireCertificate) {
      throw redactedError('tls.requireCertificate', 'must be true, because names in certificates are required')
    }
  }

  return { ...resolved, server, client, requireCertificate }
}

function resolveRole(shared: TlsRoleOptions, given: TlsRoleOptions | undefined, name: string): ResolvedTlsRole {
  const path = given === undefined ? 'tls.' : `${name}.`
  const own = withoutNulls(plainObject<TlsRoleOptions>(given ?? {}, name, EXPECTED_TYPE))
  rejectUnknownOptions(own, ROLE_OPTIONS, path)
  const role = resolveOptions(mergeRoleOptions(shared, own), EXPECTED_TYPE, ROLE_RULES, path)

  for (const kind of ['cert', 'key', 'ca'] as const) {
    if (role[kind] === undefined || role[`${kind}File`] === undefined) continue
    throw redactedError(`${path}${kind}`, `cannot be combined with ${kind}File`)
  }

  const { ca, caFile, maxVersion, minVersion, verify } = role
  if (minVersion > maxVersion) throw new OptionError(`${path}minVersion`, minVersion, `at most ${maxVersion}`)
  if (verify === 'peer' && ca === undefined && caFile === undefined) {
    throw redactedError(`${path}ca`, 'needed to verify the certificates of peers (ca or caFile)')
  }
  return role
}

/** Merges the settings. A role's own `cert` also overrides the shared `certFile`, and vice versa. */
function mergeRoleOptions(shared: TlsRoleOptions, own: TlsRoleOptions): TlsRoleOptions {
  const all: Record<string, unknown> = {}
  for (const option of ROLE_OPTIONS) {
    const counterpart = (option.endsWith('File') ? option.slice(0, -4) : `${option}File`) as keyof TlsRoleOptions
    all[option] = own[option] ?? (own[counterpart] === undefined ? shared[option] : undefined)
  }
  return all
}

/** Creates an option error that omits the value, which may be a secret. */
function redactedError(option: string, reason: string): OptionError {
  return new OptionError(option, undefined, '', `${option}: ${reason}`)
}
