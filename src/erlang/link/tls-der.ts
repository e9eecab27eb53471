/** The parts of a certificate that its signature check needs. */
export interface SignedCertificate {
  /** The bytes that the issuer signed. */
  readonly content: Buffer
  readonly signature: Buffer
  readonly isVersion3: boolean
}

/** A DER element: a tag byte, a length and a value. */
interface Element {
  readonly whole: Buffer
  readonly value: Buffer
  /** The bytes that follow the element. */
  readonly rest: Buffer
}

const [INTEGER, BIT_STRING, SEQUENCE] = [0x02, 0x03, 0x30]
const VERSION_3 = Buffer.from('a003020102', 'hex')
/** Deno's parser reads no larger certificate. */
const MAX_BYTES = 0xffff

/**
 * Splits a certificate. Returns undefined unless everything outside its signed content has the one valid encoding,
 * because anyone can change those bytes without invalidating the signature. Source: RFC 5280, section 4.1.
 *
 *     Certificate = SEQUENCE { Content, Algorithm, BIT STRING { 0x00, Signature } }
 *     Content     = SEQUENCE { Version?, INTEGER, Algorithm, … }
 */
export function splitCertificate(der: Buffer): SignedCertificate | undefined {
  const certificate = readElement(der, SEQUENCE)
  if (certificate === undefined || certificate.rest.length > 0 || der.length > MAX_BYTES) return undefined
  const content = readElement(certificate.value, SEQUENCE)
  const algorithm = content && readElement(content.rest, SEQUENCE)
  const bits = algorithm && readElement(algorithm.rest, BIT_STRING)
  if (!content || !algorithm || bits?.value[0] !== 0 || bits.rest.length > 0) return undefined

  const isVersion3 = content.value.subarray(0, VERSION_3.length).equals(VERSION_3)
  const serialNumber = readElement(content.value.subarray(isVersion3 ? VERSION_3.length : 0), INTEGER)
  const signedAlgorithm = serialNumber && readElement(serialNumber.rest, SEQUENCE)
  if (!signedAlgorithm?.whole.equals(algorithm.whole)) return undefined
  return { content: content.whole, signature: bits.value.subarray(1), isVersion3 }
}

/** Returns undefined unless the bytes start with a complete element that has this tag, and its length in the shortest form. */
function readElement(bytes: Buffer, tag: number): Element | undefined {
  const [found, first = 0] = bytes
  // A length above 127 is preceded by its size in bytes.
  const size = first < 0x80 ? 0 : first - 0x80
  const start = 2 + size
  if (found !== tag || size > 2 || bytes.length < start) return undefined

  const length = size === 0 ? first : bytes.readUIntBE(2, size)
  const shortest = length < 0x80 ? 0 : length < 0x100 ? 1 : 2
  const end = start + length
  if (size !== shortest || bytes.length < end) return undefined
  return { whole: bytes.subarray(0, end), value: bytes.subarray(start, end), rest: bytes.subarray(end) }
}
