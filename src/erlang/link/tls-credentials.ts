import { constants, createHash, createPrivateKey, randomBytes, type X509Certificate } from 'node:crypto'
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls'
import { withoutContext } from '../../base/async-context.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { decodePemFile, escapedLinesError, hasEscapedLines, separatePemBlocks } from '../../base/pem.ts'
import { isPrintablePath, readSecretFile } from '../../base/secret-file.ts'
import { wallClock } from '../../base/timers.ts'
import { withTimeout } from '../../base/wait.ts'
import { type Certificate, describeCertificate, parseCertificates, renewalOverdueAt } from './tls-certificate.ts'
import { type ResolvedTls, type ResolvedTlsRole, resolveTls, type TlsSource } from './tls-options.ts'
import { checkTlsRuntime } from './tls-runtime.ts'

/** One of the node's own certificates and the role it is used for, or the certificate of an issuing CA. */
export interface OwnCertificate extends Certificate {
  readonly use: 'server' | 'client' | 'both' | 'authority'
}

const HOUR_MS = 3_600_000
/** Reloads run one at a time, so one that hangs must not stop the later ones. */
const RELOAD_TIMEOUT_MS = 30_000

/** The settings for new links. */
export interface TlsSettings extends ResolvedTls {
  /** Undefined for a node that accepts no connections. */
  readonly serverContext: SecureContext | undefined
  readonly clientContext: SecureContext
  /** What `clientContext` was built from, because a context cannot be passed to another thread. */
  readonly clientOptions: SecureContextOptions
  readonly certificates: readonly OwnCertificate[]
}

/** Options of {@link TlsCredentials}. */
export interface CredentialsOptions {
  readonly source: TlsSource
  /** Whether the node accepts connections. */
  readonly listens: boolean
  readonly clock: Clock
  readonly logger: Logger
  /** Returns the time in ms since the Unix epoch. Default `Date.now`. */
  readonly wallClock?: () => number
}

/** The PEM data for one role (client or server). */
interface PemData {
  readonly cert: string | undefined
  readonly key: string | undefined
  readonly ca: string | undefined
}

/**
 * Keeps a node's certificates up to date. Every `reloadInterval`, it rereads the files or calls the `tls` function
 * again, and compares the contents. File events and modification times are unreliable when a directory is swapped
 * behind a symlink, as Kubernetes does. If the new certificates are unusable, it logs one warning and keeps the old
 * ones.
 */
export class TlsCredentials implements Disposable {
  readonly #options: CredentialsOptions
  readonly #expiry: ExpiryWatch
  #settings!: TlsSettings
  /** Hash of the last settings that were loaded. */
  #digest = ''
  /** Why the last reload failed, if it did. The previous certificates remain in use. */
  #failure: string | undefined
  #timer: Timer | undefined
  #reloading: Promise<boolean> | undefined
  #closed = false

  /**
   * @throws OptionError; TsunagiError `ERR_TLS_CREDENTIALS` if a file cannot be read or its content cannot be used, or
   *   `ERR_UNSUPPORTED` if the runtime does not verify certificates
   */
  static async open(options: CredentialsOptions): Promise<TlsCredentials> {
    checkTlsRuntime()
    const credentials = new TlsCredentials(options)
    await credentials.#load()
    return credentials
  }

  private constructor(options: CredentialsOptions) {
    this.#options = options
    this.#expiry = new ExpiryWatch(options.logger, options.wallClock ?? wallClock)
  }

  /** The current settings, for new links. */
  get settings(): TlsSettings {
    return this.#settings
  }

  /**
   * Starts checking files and expiry dates. `onExpiring` is called for each warning that is logged about an expiring
   * certificate.
   */
  watch(onExpiring: (certificate: OwnCertificate, daysLeft: number) => void): void {
    const check = (): void => {
      if (this.#closed) return
      this.#expiry.check(this.#settings.certificates, onExpiring)
      const { reloadInterval } = this.#settings
      // Checks expiry dates hourly even if files are checked less often.
      this.#timer = this.#options.clock.after(Math.min(reloadInterval, HOUR_MS), () => {
        if (Number.isFinite(reloadInterval)) void this.reload().then(check)
        else check()
      })
    }
    this.#timer = this.#options.clock.after(0, check)
  }

  /** Reloads the certificates now. Resolves to true if they have changed. Errors are logged, not thrown. */
  async reload(): Promise<boolean> {
    // A reload that is already running may have read the files before the caller replaced them.
    const changed = this.#reloading !== undefined && (await this.#reloading)
    this.#reloading ??= this.#reload().finally(() => {
      this.#reloading = undefined
    })
    return (await this.#reloading) || changed
  }

  [Symbol.dispose](): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  async #reload(): Promise<boolean> {
    const { clock, logger } = this.#options
    const hadRoot = hasRoot(this.#settings)
    try {
      const changed = await withTimeout({ clock, timeout: RELOAD_TIMEOUT_MS }, 'they did not load', (signal) =>
        this.#load(signal),
      )
      this.#failure = undefined
      if (changed) logger.info({ certificates: this.#settings.certificates }, 'loaded new certificates for new links')
      if (hadRoot && !hasRoot(this.#settings)) {
        logger.warn(
          {},
          "this node's certificate no longer chains to a root in tls.ca, so peers with the same CAs will reject it",
        )
      }
      return changed
    } catch (error) {
      const reason = errorMessage(error)
      if (this.#failure !== reason)
        logger.warn({ err: error }, `cannot use the new certificates, keeping the old ones: ${reason}`)
      this.#failure = reason
      return false
    }
  }

  async #load(signal?: AbortSignal): Promise<boolean> {
    const { source, listens } = this.#options
    const resolved = resolveTls(typeof source === 'function' ? await withoutContext(source) : source, listens)
    const client = await readPemData(resolved.client)
    const server = resolved.server === undefined ? undefined : await readPemData(resolved.server)
    signal?.throwIfAborted()

    const digest = hashSettings(resolved, client, server)
    if (digest === this.#digest) {
      // A digest cannot detect a change in what a function has captured, such as a list of denied peers.
      this.#settings = { ...this.#settings, ...resolved }
      return false
    }

    const settings = {
      ...resolved,
      clientContext: buildSecureContext(resolved.client, client, 'client'),
      clientOptions: contextOptions(resolved.client, client),
      serverContext: resolved.server && server && buildSecureContext(resolved.server, server, 'server'),
      certificates: ownCertificates(client, server),
    }

    if (this.#digest !== '' && this.#isCurrent(this.#settings) && !this.#isCurrent(settings)) {
      throw credentialsError('the certificate has expired, or is not valid yet')
    }

    this.#digest = digest
    this.#settings = settings
    return true
  }

  #isCurrent({ certificates }: TlsSettings): boolean {
    const now = (this.#options.wallClock ?? wallClock)()
    return certificates.every(
      ({ expires, use, validFrom }) => use === 'authority' || (validFrom <= now && now < expires),
    )
  }
}

function hasRoot({ certificates }: TlsSettings): boolean {
  return certificates.some(({ issuer, subject }) => issuer === subject)
}

async function readPemData(role: ResolvedTlsRole): Promise<PemData> {
  const [cert, key, ca] = await Promise.all([readPem(role, 'cert'), readPem(role, 'key'), readPem(role, 'ca')])
  return { cert, key: key ?? cert, ca }
}

/** Returns the given PEM data, or reads its file. */
async function readPem(role: ResolvedTlsRole, kind: keyof PemData): Promise<string | undefined> {
  const [given, file] = [role[kind], role[`${kind}File`]]
  if (given !== undefined) return separatePemBlocks(typeof given === 'string' ? given : Buffer.from(given).toString())
  if (file === undefined) return undefined
  const bytes = await readSecretFile(file).catch((cause: NodeJS.ErrnoException) => {
    const { code, message } = cause
    throw credentialsError(
      isPrintablePath(file) ? `${file} cannot be read: ${code}` : `tls.${kind}File: ${message}`,
      cause,
    )
  })
  return separatePemBlocks(decodePemFile(bytes, file))
}

/** @throws TsunagiError `ERR_TLS_CREDENTIALS`, without the content of the files */
function buildSecureContext(role: ResolvedTlsRole, data: PemData, name: 'server' | 'client'): SecureContext {
  const { cert, key, ca } = data
  const { passphrase, verify } = role
  const what = `tls, as ${name}`
  if (cert !== undefined) checkKey(cert, key, passphrase, `${what}: ${role.certFile ?? 'cert'}`, role.keyFile ?? 'key')
  const authorities = parseCertificatesOrThrow(ca ?? '', `${what}: ${role.caFile ?? 'ca'}`)
  if (verify === 'peer' && authorities.length === 0) {
    throw credentialsError(`${what}: ${role.caFile ?? 'ca'} contains no certificate`)
  }

  try {
    return createSecureContext(contextOptions(role, data))
  } catch (cause) {
    throw credentialsError(`${what}: ${(cause as { reason?: string }).reason ?? (cause as Error).message}`, cause)
  }
}

function contextOptions(role: ResolvedTlsRole, { cert, key, ca }: PemData): SecureContextOptions {
  const { passphrase, minVersion, maxVersion, ciphers } = role
  return {
    ...(cert === undefined ? {} : { cert, key, passphrase }),
    // Without `ca`, Node.js would trust the system's root CAs.
    ca: ca ?? [],
    ...(ciphers === undefined ? {} : { ciphers }),
    minVersion,
    maxVersion,
    honorCipherOrder: true,
    // Links are long-lived, so resuming a session gains nothing. It would also bring back an old certificate.
    secureOptions: constants.SSL_OP_NO_TICKET,
    sessionIdContext: randomBytes(16).toString('hex'),
  }
}

/** Gives more specific errors than OpenSSL: an invalid certificate, an invalid key, or a mismatch between the two. */
function checkKey(
  cert: string,
  key: string | undefined,
  passphrase: string | undefined,
  label: string,
  file: string,
): void {
  const [own] = parseCertificatesOrThrow(cert, label)
  if (own === undefined) throw credentialsError(`${label} contains no certificate`)

  let keyMatches: boolean
  try {
    keyMatches = own.checkPrivateKey(
      createPrivateKey({ key: key ?? '', ...(passphrase === undefined ? {} : { passphrase }) }),
    )
  } catch (cause) {
    if (hasEscapedLines(key ?? '')) throw escapedLinesError(`${label}: its key (${file})`)
    const hint = passphrase === undefined && key?.includes('ENCRYPTED') ? ': it needs a passphrase' : ''
    throw credentialsError(`${label}: its key (${file}) cannot be read${hint}`, cause)
  }
  if (!keyMatches) throw credentialsError(`${label}: its key (${file}) belongs to another certificate`)
}

function parseCertificatesOrThrow(text: string, label: string): X509Certificate[] {
  try {
    return parseCertificates(text)
  } catch (cause) {
    if (hasEscapedLines(text)) throw escapedLinesError(label)
    throw credentialsError(`${label} contains an invalid certificate`, cause)
  }
}

function credentialsError(reason: string, cause?: unknown): TsunagiError {
  return new TsunagiError('ERR_TLS_CREDENTIALS', reason, { cause })
}

/** Lists the node's own certificates and the CAs that issued them. A certificate used for both roles is listed once. */
function ownCertificates(client: PemData, server: PemData | undefined): OwnCertificate[] {
  const found = new Map<string, OwnCertificate>()
  // Peers verify a certificate in the opposite role, so its issuer can be in either bundle.
  const trusted = [client, server].flatMap((material) => parseCertificates(material?.ca ?? ''))
  for (const [use, material] of [['server', server] as const, ['client', client] as const]) {
    const [own, ...intermediates] = parseCertificates(material?.cert ?? '')
    if (own === undefined) continue
    const same = found.get(own.fingerprint256)
    found.set(own.fingerprint256, { ...describeCertificate(own), use: same === undefined ? use : 'both' })

    const authorities = [...intermediates, ...trusted]
    // A bundle may still have the old copy of a CA that was renewed with the same key.
    authorities.sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))
    const issuerOf = (child: X509Certificate) => authorities.find((each) => child.checkIssued(each))
    for (let x509 = issuerOf(own); x509 !== undefined && !found.has(x509.fingerprint256); x509 = issuerOf(x509)) {
      found.set(x509.fingerprint256, { ...describeCertificate(x509), use: 'authority' })
    }
  }
  return [...found.values()]
}

/** A hash of everything that affects new links. */
function hashSettings(resolved: ResolvedTls, ...materials: readonly (PemData | undefined)[]): string {
  const { requireName, ...rest } = resolved
  const plain = (_: string, value: unknown): unknown =>
    value instanceof Uint8Array ? Buffer.from(value).toString('hex') : value
  const text = JSON.stringify([rest, String(requireName), materials], plain)
  return createHash('sha256').update(text).digest('base64')
}

const DAY_MS = 86_400_000
/** Days before expiry at which a warning is logged. 0 is the expiry itself. */
const WARNING_DAYS = [0, 1, 7, 30] as const

/** Logs a warning 30 days, 7 days and 1 day before an overdue certificate expires, and when it has expired. */
export class ExpiryWatch {
  readonly #logger: Logger
  readonly #wallClock: () => number
  /** The stage of the last warning, by fingerprint. */
  readonly #stages = new Map<string, number>()

  constructor(logger: Logger, wallClock: () => number) {
    this.#logger = logger
    this.#wallClock = wallClock
  }

  check(
    certificates: readonly OwnCertificate[],
    onExpiring: (certificate: OwnCertificate, daysLeft: number) => void,
  ): void {
    const known = new Set(certificates.map(({ fingerprint }) => fingerprint))
    for (const fingerprint of this.#stages.keys()) if (!known.has(fingerprint)) this.#stages.delete(fingerprint)

    for (const certificate of certificates) {
      const now = this.#wallClock()
      if (now < renewalOverdueAt(certificate)) continue
      const daysLeft = (certificate.expires - now) / DAY_MS
      const stage = WARNING_DAYS.find((days) => daysLeft <= days)
      if (stage === undefined || stage >= (this.#stages.get(certificate.fingerprint) ?? Number.POSITIVE_INFINITY))
        continue

      this.#stages.set(certificate.fingerprint, stage)
      this.#logger.warn({ certificate, daysLeft: Math.floor(daysLeft) }, expiryMessage(certificate, daysLeft))
      onExpiring(certificate, daysLeft)
    }
  }
}

function expiryMessage({ names, subject, use, expires }: OwnCertificate, daysLeft: number): string {
  const whose =
    use === 'authority'
      ? `the CA ${subject} that issued this node's certificate`
      : `this node's certificate ${subject || names.join(', ')}`
  const when = new Date(expires).toISOString()
  if (daysLeft <= 0) return `${whose} expired on ${when}: peers no longer accept it, but existing links stay open`
  const days = Math.ceil(daysLeft)
  return `${whose} expires ${days === 1 ? 'within a day' : `in ${days} days`}, on ${when}`
}
