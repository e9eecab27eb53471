import { createHash, createHmac, scrypt, timingSafeEqual } from 'node:crypto'

/** A session expires this long after its last use. */
const SESSION_IDLE_MS = 12 * 3_600_000

// Processes share nothing but the token, so the salt is fixed. Changing it or the cost ends all sessions.
const SCRYPT_SALT = 'tsunagi dashboard session'
const SCRYPT_COST = { N: 2 ** 14, r: 8, p: 4 }
const KEY_BYTES = 32
const NAME_BYTES = 6

// A cookie's value, in base64url: ExpiresAt:48 IsSecure:8 Signature:200
const EXPIRY_BYTES = 6
const CLAIM_BYTES = EXPIRY_BYTES + 1
const COOKIE_BYTES = 32

/** A browser's login. */
export interface Session {
  /** Whether the browser logged in over HTTPS. Its later requests may not reveal that. */
  readonly isSecure: boolean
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
 */
export class Credentials {
  readonly #token: string
  readonly #wallClock: () => number
  /** Derived on first use, because many dashboards only serve probes and metrics. */
  #signer: Promise<Signer> | undefined

  constructor(token: string, wallClock: () => number) {
    this.#token = token
    this.#wallClock = wallClock
  }

  isToken(text: string): boolean {
    return isSameSecret(text, this.#token)
  }

  /** Finds a valid session in a `Cookie` header, which can have one cookie of the same name per path. */
  async findSession(header: string | null): Promise<Session | undefined> {
    if (header === null) return undefined
    const { cookieName, key } = await this.#loadSigner()

    for (const pair of header.split(';')) {
      const [name, value = ''] = pair.trim().split('=')
      if (name !== cookieName) continue
      const claim = Buffer.from(value, 'base64url').subarray(0, CLAIM_BYTES)
      const isValid = isSameSecret(value, sign(claim, key)) && claim.readUIntBE(0, EXPIRY_BYTES) > this.#wallClock()
      if (isValid) return { isSecure: claim[EXPIRY_BYTES] === 1 }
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
    claim[EXPIRY_BYTES] = isSecure ? 1 : 0
    return `${cookieName}=${sign(claim, key)}; HttpOnly; SameSite=Strict${isSecure ? '; Secure' : ''}`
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

function sign(claim: Buffer, key: Buffer): string {
  return Buffer.concat([claim, createHmac('sha256', key).update(claim).digest()], COOKIE_BYTES).toString('base64url')
}

/** Compares digests, because `timingSafeEqual` requires values of equal length. */
function isSameSecret(a: string, b: string): boolean {
  const digest = (text: string): Buffer => createHash('sha256').update(text).digest()
  return timingSafeEqual(digest(a), digest(b))
}
