const MASK = '***'
/** A URL ends at a space, unless the space is in a password: after a colon that starts no port, and before an `@`. */
const URL_IN_TEXT = /:\/\/(?:[\w.%-]{0,128}:(?!\d+\b)[^\s@]{1,256} [^\n@]{0,256}@)?\S+/g
/** The parameters whose values can have an `@`, such as `?user=shop@server`. */
const TEXT_PARAMETER =
  /[?&][\w.-]{0,32}(?:user|name|pass|pwd|secret|token|key|auth|cert|host|path|options)[\w.-]{0,32}=[^&]*/gi
const SECRET_PARAMETER = /([?&][\w.-]{0,32}(?:pass|pwd|secret|token|key|auth)[\w.-]{0,32}=)[^&]*/gi

/**
 * Masks the credentials in a URL, so that it can appear in logs, errors, reports and messages to peers. The user name is
 * masked too, because NATS tokens take its place. The URL does not have to be valid: the usual reason for an invalid
 * one is a password with `@`, `/`, `#` or a space that is not percent-encoded.
 *
 * @example
 * redactUrl('postgres://shop:secret@db:5432/shop') // 'postgres://***@db:5432/shop'
 */
export function redactUrl(url: string): string {
  const separator = url.indexOf('://')
  if (separator === -1) return url

  const start = separator + '://'.length
  const rest = url.slice(start).replace(SECRET_PARAMETER, `$1${MASK}`)
  const at = rest.lastIndexOf('@')

  // A password that contains `&key=` looks like a parameter, and masking that has removed the `@` after it.
  const mayStartWithPassword = /^[^/?]*[:&]/.test(rest) && url.split('@').length > rest.split('@').length
  if (mayStartWithPassword) return url.slice(0, start) + MASK
  return url.slice(0, start) + (at === -1 ? rest : MASK + rest.slice(at))
}

/** Applies {@link redactUrl} to each URL in free text, such as a client library's error message. */
export function redactUrlsIn(text: string): string {
  return text.replace(URL_IN_TEXT, redactUrl)
}

/**
 * Whether a URL has an `@` after its host. The likely cause is a `/`, `?` or `#` in the credentials, in which case a
 * parser takes parts of them for the host, the port and the path.
 */
export function isAmbiguousUrl(url: string): boolean {
  const afterHost = url.replace(/^(?:\w+:\/\/)?[^/?#]*/, '')
  return afterHost.replace(TEXT_PARAMETER, '').includes('@')
}

/** The advice for a URL for which {@link isAmbiguousUrl} is true. */
export const AMBIGUOUS_URL =
  'the URL has an "@" after its host: special characters in credentials must be percent-encoded'

/** Replaces the error of a connection to an ambiguous URL. Only its code is kept, because the rest quotes the URL's parts. */
export function redactConnectError(error: unknown): Error {
  const { code } = (error ?? {}) as NodeJS.ErrnoException
  return Object.assign(new Error(`${code ?? 'cannot connect'} (${AMBIGUOUS_URL})`), { code })
}
