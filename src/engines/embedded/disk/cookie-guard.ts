import { createHmac, randomBytes } from 'node:crypto'

/** `SALT:HMAC`, both in hexadecimal. */
export type CookieHash = string

/**
 * Keeps clusters with the same name but different cookies, such as staging and production on one machine, from sharing a
 * default directory. The directory records a salted hash of the cookie, if that was configured.
 */
export class CookieGuard {
  /** The directory has another cookie's hash, and nothing has shown yet that its store is this cluster's. */
  isRefused = false
  readonly #cookie: () => string
  /** A cookie that was not configured, and so may differ at the next start. */
  readonly #generated: string | undefined

  constructor(cookie: () => string, isConfigured: boolean) {
    this.#cookie = cookie
    this.#generated = isConfigured ? undefined : cookie()
  }

  accepts(hash: CookieHash | undefined): boolean {
    return typeof hash !== 'string' || hash === this.#hash(hash.split(':')[0] as string)
  }

  /** Returns the hash that the directory should have. It is `recorded` itself if that is up to date. */
  update(recorded: CookieHash | undefined): CookieHash | undefined {
    if (this.isRefused || (recorded !== undefined && this.accepts(recorded))) return recorded
    return this.#cookie() === this.#generated ? undefined : this.#hash(randomBytes(16).toString('hex'))
  }

  #hash(salt: string): CookieHash {
    return `${salt}:${createHmac('sha256', salt).update(this.#cookie()).digest('hex')}`
  }
}

export function explainOtherCookie(directory: string): string {
  return (
    `${directory} was written with another cookie. If another cluster uses it, give this one its own cluster name or ` +
    'TSUNAGI_STORE. If the cookie has changed, connect to a node that has the store, or run `tsunagi store recover NODE`'
  )
}
