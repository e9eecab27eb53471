import { asBuffer } from '../../base/layout.ts'
import { defaultLimits, type Limits, resolveLimits } from '../../base/limits.ts'
import { amount, type Optional } from '../../base/options.ts'
import { Decoder } from './decoder.ts'
import { DecodeError } from './errors.ts'
import { fromIncomingTerm } from './json-values.ts'
import { checkRestored } from './opaque-value.ts'
import { COMPRESSED, VERSION } from './tags.ts'
import { checkTermOptions, type DecodeOptions, TERM_OPTIONS, type Term } from './term.ts'
import { typesOf } from './type-registry.ts'

/** Options of {@link decode}. */
export interface ExternalDecodeOptions extends DecodeOptions {
  /** Limits on depth, size and decompressed bytes; see `docs/reference/limits.md`. */
  readonly limits?: Optional<Pick<Limits, 'termDepth' | 'termCount' | 'inflatedBytes'>> | undefined
}

const KNOWN_OPTIONS = [...TERM_OPTIONS, 'limits']

/** An internal option for a stored value that goes to a BEAM node, which must get `atom('undefined')` as that atom. */
export const KEEPS_UNDEFINED_ATOMS: unique symbol = Symbol('keeps undefined atoms')

const sharedDecoder = new Decoder()
const EMPTY_BUFFER = Buffer.alloc(0)

/**
 * Decodes one term in the External Term Format, including the version byte, like `binary_to_term/1`. Accepts compressed
 * terms.
 *
 * @throws DecodeError (`ERR_DECODE`) if the bytes are not a valid term, contain more than one term, or exceed a limit.
 *
 * @example
 * decode(Buffer.from('83680277026f6b612a', 'hex')) // {ok,42}
 */
export function decode(bytes: Uint8Array, options: ExternalDecodeOptions = {}): Term {
  checkTermOptions(options, '', KNOWN_OPTIONS)
  const input = asBuffer(bytes)
  if (input[0] !== VERSION)
    throw new DecodeError(`expected the version byte ${VERSION}, got ${input[0] ?? 'nothing'}`, 0)

  // The shared decoder is in use if a registered type's `decode` has called this function.
  let decoder = sharedDecoder
  if (options.limits === undefined && decoder.end === 0) decoder.configure(options)
  else decoder = new Decoder(options, resolveLimits(options.limits ?? {}, amount))
  if (input[1] === COMPRESSED) {
    const inflated = inflate(input, options.limits?.inflatedBytes ?? defaultLimits.inflatedBytes)
    decoder.reset(inflated, 0, inflated.length)
  } else {
    decoder.reset(input, 1, input.length)
  }

  try {
    decoder.types = typesOf(options)
    decoder.keepsUndefinedAtoms = KEEPS_UNDEFINED_ATOMS in options
    const term = decoder.read()
    if (decoder.position !== decoder.end) throw decoder.fail('bytes are left over after the term')
    return fromIncomingTerm(checkRestored(term), options)
  } finally {
    // Releases the input.
    decoder.reset(EMPTY_BUFFER, 0, 0)
    decoder.types = undefined
  }
}

/**
 * COMPRESSED: the decompressed size as u32, then zlib data. The data must decompress to exactly that size, with no
 * bytes left over.
 */
function inflate(input: Buffer, maxBytes: number): Buffer {
  if (input.length < 6) throw new DecodeError('the input ends inside a term', input.length)
  const size = input.readUInt32BE(2)
  if (size > maxBytes) throw new DecodeError(`the term would decompress to ${size} bytes; ${maxBytes} are allowed`, 2)

  // Loaded lazily, because few terms are compressed.
  const { inflateSync } = process.getBuiltinModule('node:zlib')
  let result: { buffer: Buffer; engine: { bytesWritten: number } }
  try {
    result = inflateSync(input.subarray(6), {
      maxOutputLength: Math.max(size, 1),
      info: true,
    }) as unknown as typeof result
  } catch (error) {
    throw new DecodeError(`the compressed data cannot be decompressed: ${(error as Error).message}`, 6)
  }

  if (result.buffer.length !== size) throw new DecodeError('the compressed data does not match its declared size', 2)
  if (result.engine.bytesWritten !== input.length - 6) throw new DecodeError('bytes are left over after the term', 6)
  return result.buffer
}
