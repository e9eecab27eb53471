/** Byte order marks and their encodings. Windows editors and shells often write them. */
const BYTE_ORDER_MARKS: readonly (readonly [encoding: string, mark: string])[] = [
  ['utf-8', '\u00ef\u00bb\u00bf'],
  ['utf-16le', '\u00ff\u00fe'],
  ['utf-16be', '\u00fe\u00ff'],
]

/**
 * Decodes a hand-edited text file. A byte order mark overrides `encoding`.
 *
 * @throws TypeError if the file is not valid in the expected encoding
 */
export function decodeFile(bytes: Buffer, encoding: 'utf-8' | 'latin1' = 'utf-8'): string {
  const start = bytes.toString('latin1', 0, 3)
  const marked = BYTE_ORDER_MARKS.find(([, mark]) => start.startsWith(mark))?.[0]
  // `TextDecoder` treats Latin-1 as Windows-1252.
  if (marked === undefined && encoding === 'latin1') return bytes.toString('latin1')
  try {
    return new TextDecoder(marked ?? encoding, { fatal: true }).decode(bytes)
  } catch {
    throw new TypeError(`it is not encoded as ${(marked ?? encoding).toUpperCase()}: save it as UTF-8`)
  }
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
  return decodeFile(bytes, /^latin-1(?:-|$)/i.test(name ?? '') ? 'latin1' : 'utf-8')
}
