import { isUtf8 } from 'node:buffer'

/**
 * Decodes a text file in UTF-8, with or without a byte order mark.
 *
 * @throws TypeError if the file has another encoding
 */
export function decodeFile(bytes: Buffer): string {
  // ASCII text in UTF-16 without a byte order mark is valid UTF-8, but every other byte is 0.
  if (!isUtf8(bytes) || bytes.includes(0)) throw new TypeError('it is not encoded as UTF-8: save it as UTF-8')
  return new TextDecoder().decode(bytes)
}

/**
 * Decodes a file of Erlang terms. A comment in its first two lines can set the encoding: `%% coding: latin-1`. Source:
 * OTP's `epp:read_encoding/1`.
 *
 * @throws TypeError like {@link decodeFile}
 */
export function decodeErlangFile(bytes: Buffer): string {
  const [first = '', second = ''] = bytes.toString('latin1', 0, 512).split('\n', 2)
  const declared = /%.*?coding *[:=] *([a-zA-Z0-9-]*)/
  const name = (declared.exec(first) ?? declared.exec(second))?.[1]
  // An editor that saves the file as UTF-8 with a byte order mark leaves the comment in place.
  const isLatin1 = /^latin-1(?:-|$)/i.test(name ?? '') && !first.startsWith('\xef\xbb\xbf')
  return isLatin1 ? bytes.toString('latin1') : decodeFile(bytes)
}
