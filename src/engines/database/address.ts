import { OptionError } from '../../base/errors.ts'
import { redactUrl } from '../../base/redact.ts'

/**
 * Returns a server's URL without its credentials and parameters, for logs and reports.
 *
 * @throws OptionError if the URL has none of the schemes. The error never contains the URL
 */
export function serverAddress(url: unknown, schemes: readonly string[]): string {
  if (typeof url === 'string' && schemes.some((scheme) => url.startsWith(`${scheme}://`))) {
    return redactUrl(url).replace('***@', '').replace(/\?.*/s, '')
  }
  if (url instanceof URL) {
    throw new OptionError('url', undefined, 'a string', 'url: expected a string, not a URL object: pass url.href')
  }
  const expected = `a URL that starts with ${schemes.map((scheme) => `${scheme}://`).join(' or ')}`
  throw new OptionError('url', undefined, expected, `url: expected ${expected}${url ? '' : ', but it is not set'}`)
}
