const MASK = '***'
const URL_IN_TEXT = /:\/\/\S+/g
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
  const mayStartWithPassword = /^[^/?&]*:/.test(rest) && url.split('@').length > rest.split('@').length
  if (mayStartWithPassword) return url.slice(0, start) + MASK
  return url.slice(0, start) + (at === -1 ? rest : MASK + rest.slice(at))
}

/** Applies {@link redactUrl} to each URL in free text, such as a client library's error message. */
export function redactUrlsIn(text: string): string {
  return text.replace(URL_IN_TEXT, redactUrl)
}
