// Handles the accidents that certificates and keys have on their way through shells and secret managers.
import { isDeepStrictEqual } from 'node:util'
import { errorMessage, TsunagiError } from './errors.ts'
import { decodeFile } from './text-file.ts'

/** The end of a block with more on its line, such as the next file's byte order mark. */
const JOINED_END = /(-----END [A-Z\d ]+-----)(?=.)[ \t]*(?:\ufeff|\u00ef\u00bb\u00bf)?/g
const ESCAPED_BEGIN = /-----BEGIN [A-Z\d ]+-----\\+[rn]/
const INTACT_BEGIN = /-----BEGIN [A-Z\d ]+-----[ \t\r]*\n/

/** The options of `tls.connect` that take PEM. */
export const PEM_OPTIONS = ['ca', 'cert', 'key'] as const

/** Decodes a file of certificates or keys. @throws TsunagiError `ERR_TLS_CREDENTIALS` */
export function decodePemFile(bytes: Buffer, path: string): string {
  try {
    return decodeFile(bytes)
  } catch (cause) {
    const text = `${path}: ${errorMessage(cause)}, or convert it to PEM if it is a binary certificate or key`
    throw new TsunagiError('ERR_TLS_CREDENTIALS', text, { cause })
  }
}

/** Restores the line breaks between files that were concatenated. OpenSSL silently stops reading at a missing one. */
export function separatePemBlocks(pem: string): string {
  return pem.replace(JOINED_END, '$1\n')
}

/** Whether a PEM block has a backslash and a letter in place of its line breaks. */
export function hasEscapedLines(pem: string): boolean {
  return ESCAPED_BEGIN.test(pem)
}

/** @param source the option or the file for which {@link hasEscapedLines} is true */
export function escapedLinesError(source: string): TsunagiError {
  const text = `${source} contains a literal \\n in place of each line break: replace them with real line breaks`
  return new TsunagiError('ERR_TLS_CREDENTIALS', text)
}

/**
 * Applies {@link separatePemBlocks} to the options of `tls.connect`. Clients read their options for each reconnect, and
 * must see renewed certificates, so the result is either `tls` itself or reads its PEM from `tls`.
 */
export function withSeparatePemBlocks<T extends object>(tls: T): T {
  const separate = (pem: unknown): unknown => {
    if (Array.isArray(pem)) return pem.map(separate)
    if (Buffer.isBuffer(pem)) return Buffer.from(separatePemBlocks(pem.toString('latin1')), 'latin1')
    return typeof pem === 'string' ? separatePemBlocks(pem) : pem
  }
  const given = PEM_OPTIONS.filter((name) => name in tls)
  if (given.map((name) => Reflect.get(tls, name)).every((pem) => isDeepStrictEqual(separate(pem), pem))) return tls

  const repaired = { ...tls }
  for (const name of given)
    Object.defineProperty(repaired, name, {
      enumerable: true,
      configurable: true,
      get: () => separate(Reflect.get(tls, name)),
    })
  return repaired
}

/**
 * Rejects options of `tls.connect` with which no handshake can succeed, because all blocks that it needs are escaped.
 *
 * @throws TsunagiError `ERR_TLS_CREDENTIALS`
 */
export function rejectEscapedPem(tls: object): void {
  const verifies = Reflect.get(tls, 'rejectUnauthorized') ?? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== '0'
  for (const name of PEM_OPTIONS) {
    const pem = String(Reflect.get(tls, name))
    const isNeeded = name !== 'ca' || verifies
    if (isNeeded && hasEscapedLines(pem) && !INTACT_BEGIN.test(pem)) throw escapedLinesError(`the TLS ${name}`)
  }
}
