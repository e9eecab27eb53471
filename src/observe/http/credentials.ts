import { createHash, createHmac, randomBytes, scrypt, timingSafeEqual } from 'node:crypto'
import type { Clock } from '../../base/clock.ts'
import { FailureBudget } from '../../base/failure-budget.ts'
import type { Logger } from '../../base/logger.ts'
import { setLatest } from '../../base/maps.ts'

/** A session expires this long after its last use. */
const SESSION_IDLE_MS = 12 * 3_600_000
/** No clock is this far ahead. A later expiry marks a stale cookie in another format, which is not a guess. */
const MAX_REMAINING_MS = 365 * 24 * 3_600_000

// Processes share nothing but the token, so the salt is fixed. Changing it or the cost ends all sessions.
const SCRYPT_SALT = 'tsunagi dashboard session'
const SCRYPT_COST = { N: 2 ** 14, r: 8, p: 4 }
const KEY_BYTES = 32
const NAME_BYTES = 6

// A cookie's value, in base64url: ExpiresAt:48 Issuer:64 Signature:144
const EXPIRY_BYTES = 6
const ISSUER_BYTES = 8
const CLAIM_BYTES = EXPIRY_BYTES + ISSUER_BYTES
const COOKIE_BYTES = 32
const MAX_KNOWN_ISSUERS = 1000

/** An HTTP page cannot overwrite a `Secure` cookie, so such a cookie has its own name. */
const SECURE_SUFFIX = '_s'
const SESSION_COOKIE = /(?:^|;)\s*(tsunagi_[0-9a-f]{12})(_s)?=([\w-]{43})(?![^;\s])/g

/** A browser's login. */
export interface Session {
  /** Whether the browser logged in over HTTPS. Its later requests may not reveal that. */
  readonly isSecure: boolean
}

/** A cookie whose signature has not been checked. Its `name` has no suffix. */
interface SessionCookie extends Session {
  readonly name: string
  readonly value: string
  readonly claim: Buffer
}

interface Signer {
  /** Differs between tokens, because all dashboards on a host share their cookies, whatever their ports. */
  readonly cookieName: string
  readonly key: Buffer
}

/**
 * The token, and the session cookies that browsers get for it. A cookie is a signed expiry time, so every process with
 * the same token accepts it. A cookie also lets its holder test guesses of the token, so the signing key is derived
 * with scrypt, which makes each guess expensive.
 *
 * A forged cookie is a guess too. Once an address has sent too many, its cookies are accepted only if they have the
 * random id of a known process, which a forger lacks.
 */
export class Credentials {
  readonly #token: string
  readonly #wallClock: () => number
  readonly #guesses: GuessThrottle
  readonly #issuer = randomBytes(ISSUER_BYTES).toString('hex')
  readonly #knownIssuers = new Map<string, true>()
  /** Derived on first use, because many dashboards only serve probes and metrics. */
  #signer: Promise<Signer> | undefined

  constructor(token: string, wallClock: () => number, guesses: GuessThrottle) {
    this.#guesses = guesses
    this.#token = token
    this.#wallClock = wallClock
  }

  /** A token has no spaces, but one that was copied from a terminal often ends with one. */
  isToken(text: string): boolean {
    return isSameSecret(text.trim(), this.#token)
  }

  /** Finds a valid session in a `Cookie` header, which can have one cookie of the same name per path. */
  async findSession(header: string | null, address: string): Promise<Session | undefined> {
    if (header === null) return undefined
    const { cookieName, key } = await this.#loadSigner()

    const cookies = readUnexpired(header, this.#wallClock())
    const otherNames = [...new Set(cookies.map(({ name }) => name))].filter((name) => name !== cookieName)
    const mayGuess = this.#guesses.admit(address, otherNames)

    for (const { claim, isSecure, name, value } of cookies) {
      // This comes first, because the time that a signature takes would show a throttled address the right name.
      const issuer = claim.toString('hex', EXPIRY_BYTES)
      if (!mayGuess && issuer !== this.#issuer && !this.#knownIssuers.has(issuer)) continue
      if (name !== cookieName || !isSameSecret(value, sign(claim, key))) continue

      setLatest(this.#knownIssuers, issuer, true, MAX_KNOWN_ISSUERS)
      return { isSecure }
    }
    return undefined
  }

  /**
   * Builds the `Set-Cookie` value that starts or renews a session. It has no `Path`, so the browser uses the directory
   * of the URL that it sees, which a proxy may rewrite.
   */
  async cookie({ isSecure }: Session): Promise<string> {
    const { cookieName, key } = await this.#loadSigner()
    const claim = Buffer.alloc(CLAIM_BYTES)
    claim.writeUIntBE(this.#wallClock() + SESSION_IDLE_MS, 0, EXPIRY_BYTES)
    claim.write(this.#issuer, EXPIRY_BYTES, 'hex')
    const name = isSecure ? cookieName + SECURE_SUFFIX : cookieName
    return `${name}=${sign(claim, key)}; HttpOnly; SameSite=Strict${isSecure ? '; Secure' : ''}`
  }

  #loadSigner(): Promise<Signer> {
    this.#signer ??= new Promise((resolve, reject) => {
      scrypt(this.#token, SCRYPT_SALT, KEY_BYTES + NAME_BYTES, SCRYPT_COST, (error, bytes) => {
        if (error) reject(error)
        else resolve({ cookieName: `tsunagi_${bytes.toString('hex', KEY_BYTES)}`, key: bytes.subarray(0, KEY_BYTES) })
      })
    })
    return this.#signer
  }
}

function readUnexpired(header: string, now: number): SessionCookie[] {
  return [...header.matchAll(SESSION_COOKIE)].flatMap(([, name = '', suffix, value = '']) => {
    const claim = Buffer.from(value, 'base64url').subarray(0, CLAIM_BYTES)
    const remainingMs = claim.readUIntBE(0, EXPIRY_BYTES) - now
    if (remainingMs <= 0 || remainingMs > MAX_REMAINING_MS) return []
    return [{ name, value, claim, isSecure: suffix === SECURE_SUFFIX }]
  })
}

function sign(claim: Buffer, key: Buffer): string {
  return Buffer.concat([claim, createHmac('sha256', key).update(claim).digest()], COOKIE_BYTES).toString('base64url')
}

/** Compares digests, because `timingSafeEqual` requires values of equal length. */
function isSameSecret(a: string, b: string): boolean {
  const digest = (text: string): Buffer => createHash('sha256').update(text).digest()
  return timingSafeEqual(digest(a), digest(b))
}

const MAX_GUESSES_PER_MINUTE = 10
const MAX_REMEMBERED_NAMES = 1000

/**
 * Limits the guesses of the token that an address can make with forged cookies. A cookie's name depends on the token, so
 * each wrong name is one guess. It counts only once, because browsers keep sending the cookies of other dashboards.
 */
export class GuessThrottle {
  readonly #budget: FailureBudget
  readonly #logger: Logger
  readonly #counted = new Map<string, true>()

  constructor(clock: Clock, logger: Logger) {
    this.#budget = new FailureBudget({ clock, maxFailures: MAX_GUESSES_PER_MINUTE, refillMs: 60_000 })
    this.#logger = logger
  }

  /** Counts a request's wrong names, and returns whether the address may make another guess. */
  admit(address: string, wrongNames: readonly string[]): boolean {
    for (const name of wrongNames) {
      if (this.#counted.has(name)) continue
      if (this.#budget.retryAfterMs(address) > 0) return false

      setLatest(this.#counted, name, true, MAX_REMEMBERED_NAMES)
      if (this.#budget.charge(address) > 0) continue
      this.#logger.warn(
        { address },
        `dashboard: ${address} has sent sessions for many other tokens, and may be guessing`,
      )
    }
    return this.#budget.retryAfterMs(address) === 0
  }
}
