import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../base/layout.ts'
import { Bitstring, type DecodeOptions, type Term } from './term.ts'
import type { TokenReader } from './token-reader.ts'
import type { Token } from './tokenizer.ts'

const TYPES = ['integer', 'float', 'utf8', 'utf16', 'utf32'] as const

/** The part after a segment's value: `Value:Size/Type-Signedness-Endianness-unit:Unit`. */
interface Specification {
  readonly type: (typeof TYPES)[number]
  /** Size in bits. Undefined: the default of the type. */
  readonly size: number | undefined
  readonly little: boolean
}

/**
 * Reads the segments of a binary: integers, floats and strings. Source: "Bit Syntax Expressions" in the Erlang
 * reference.
 */
export class BinaryParser {
  readonly #parser: TokenReader
  readonly #options: DecodeOptions
  /**
   * Remaining bit budget for all binaries in the input. Without a limit, a short input could request any amount of
   * memory.
   */
  #bitsLeft: number

  constructor(parser: TokenReader, options: DecodeOptions, maxBytes: number) {
    this.#parser = parser
    this.#options = options
    this.#bitsLeft = maxBytes * 8
  }

  /** Reads the segments up to `>>`. The `<<` has been read. */
  segments(): Term {
    const parser = this.#parser
    const out = new BitWriter()
    if (parser.skip('>>')) return this.value(new Uint8Array())
    do this.#segment(out)
    while (parser.skip(','))
    parser.expect('>>', '"," or ">>"')
    const { bytes, bits } = out.finish()
    return bits === 0 ? this.value(bytes) : new Bitstring(bytes, bits)
  }

  /** Converts whole bytes according to the `binaries` option. */
  value(bytes: Uint8Array): string | Uint8Array {
    const { binaries = 'auto' } = this.#options
    if (binaries === 'bytes' || (binaries !== 'string' && !isUtf8(bytes))) {
      return binaries === 'buffer' ? Buffer.from(bytes) : new Uint8Array(bytes)
    }
    return asBuffer(bytes).toString('utf8')
  }

  #segment(out: BitWriter): void {
    const parser = this.#parser
    const start = parser.token
    if (start.kind === 'string') {
      parser.take()
      return this.#text(out, start.text, this.#specification(start), start)
    }

    const number = parser.number()
    if (number === undefined) throw parser.unexpected('an integer, a float or a string')
    const specification = this.#specification(start)
    if (specification.type === 'integer') {
      if (number.kind === 'float') throw parser.fail('a float in a binary', start, 'add its type: /float')
      this.#integer(out, number.value, specification, start)
    } else if (specification.type === 'float') {
      this.#float(out, Number(number.value), specification, start)
    } else {
      const code = Number(number.value)
      if (!(code >= 0 && code <= 0x10ffff) || (code >= 0xd800 && code < 0xe000) || number.kind === 'float') {
        throw parser.fail('there is no such character', start)
      }
      this.#text(out, String.fromCodePoint(code), specification, start)
    }
  }

  #specification(start: Token): Specification {
    const parser = this.#parser
    let size: number | undefined
    if (parser.skip(':')) {
      const token = parser.take()
      if (token.kind !== 'integer') throw parser.fail('expected a size in bits', token)
      size = Number(token.value)
    }

    let type: Specification['type'] = 'integer'
    let little = false
    let unit = 1
    if (parser.skip('/')) {
      do {
        const token = parser.take()
        const name = token.kind === 'atom' ? token.name : ''
        const named = TYPES.find((it) => it === name)
        if (named !== undefined) type = named
        else if (name === 'unit') unit = this.#unit()
        else if (name === 'little' || name === 'native') little = true
        else if (!['big', 'signed', 'unsigned'].includes(name)) {
          throw parser.fail('this type of segment is not supported', token, `supported are ${TYPES.join(', ')}`)
        }
      } while (parser.skip('-'))
    }

    if (size !== undefined && type.startsWith('utf')) throw parser.fail(`${type} takes no size`, start)
    return { type, little, size: size === undefined ? undefined : size * unit }
  }

  #unit(): number {
    const parser = this.#parser
    parser.expect(':')
    const token = parser.take()
    if (token.kind !== 'integer' || token.value < 1 || token.value > 256) {
      throw parser.fail('expected a unit from 1 to 256', token)
    }
    return Number(token.value)
  }

  #integer(out: BitWriter, value: number | bigint, { size = 8, little }: Specification, at: Token): void {
    this.#chargeBits(size, at)
    if (size === 8 && typeof value === 'number') out.write([value & 0xff])
    else out.integer(BigInt(value), size, little)
  }

  #float(out: BitWriter, value: number, { size = 64, little }: Specification, at: Token): void {
    if (size !== 64 && size !== 32) throw this.#parser.fail('a float must have 32 or 64 bits', at)
    if (!Number.isFinite(size === 32 ? Math.fround(value) : value))
      throw this.#parser.fail('the float is too large', at)
    this.#chargeBits(size, at)
    out.float(value, size, little)
  }

  #text(out: BitWriter, text: string, { type, size = 8, little }: Specification, at: Token): void {
    if (type === 'float') throw this.#parser.fail('a string cannot have the type float', at)
    if (type === 'utf8' || (type === 'integer' && size === 8)) {
      if (type === 'integer' && /[^\0-\xff]/.test(text)) {
        throw this.#parser.fail('a character does not fit in one byte', at, 'add /utf8 after the string')
      }
      const bytes = Buffer.from(text, type === 'utf8' ? 'utf8' : 'latin1')
      this.#chargeBits(bytes.length * 8, at)
      return out.write(bytes)
    }

    for (const char of text) {
      const code = char.codePointAt(0) as number
      if (type === 'utf16') {
        this.#chargeBits(char.length * 16, at)
        for (let i = 0; i < char.length; i++) out.integer(BigInt(char.charCodeAt(i)), 16, little)
      } else {
        this.#integer(out, code, { type, little, size: type === 'utf32' ? 32 : size }, at)
      }
    }
  }

  #chargeBits(bits: number, at: Token): void {
    this.#bitsLeft -= bits
    if (!(this.#bitsLeft >= 0)) throw this.#parser.fail('the binaries in the input are too large', at)
  }
}

/** Assembles a binary from bits. */
class BitWriter {
  #bytes = Buffer.alloc(64)
  #bitLength = 0

  /** Writes the first `size` bits of `bytes`, at any bit position. The remaining bits must be zero. */
  write(bytes: Uint8Array | readonly number[], size = bytes.length * 8): void {
    const shift = this.#bitLength % 8
    let at = Math.floor(this.#bitLength / 8)
    this.#bitLength += size

    const needed = at + bytes.length + 1
    if (needed > this.#bytes.length)
      this.#bytes = Buffer.concat([this.#bytes], Math.max(needed, 2 * this.#bytes.length))
    if (shift === 0) return this.#bytes.set(bytes, at)
    for (const byte of bytes) {
      this.#bytes[at] = (this.#bytes[at] as number) | (byte >> shift)
      this.#bytes[++at] = byte << (8 - shift)
    }
  }

  /** Writes the lowest `size` bits of an integer. */
  integer(value: bigint, size: number, little: boolean): void {
    if (size === 0) return
    const count = Math.ceil(size / 8)
    const unusedBits = count * 8 - size
    const bits = BigInt.asUintN(size, value) << BigInt(little ? 0 : unusedBits)
    const bytes = Buffer.from(bits.toString(16).padStart(count * 2, '0'), 'hex')
    if (little) {
      // Only the most significant byte can be partial, and it comes last.
      bytes[0] = (bytes[0] as number) << unusedBits
      bytes.reverse()
    }
    this.write(bytes, size)
  }

  float(value: number, size: 32 | 64, little: boolean): void {
    const buffer = Buffer.alloc(size / 8)
    if (size === 64) buffer.writeDoubleBE(value)
    else buffer.writeFloatBE(value)
    this.write(little ? buffer.reverse() : buffer)
  }

  /** Returns a copy of the written bytes, and the number of bits used in the last byte (0 if it is complete). */
  finish(): { bytes: Uint8Array; bits: number } {
    const bytes = new Uint8Array(this.#bytes.subarray(0, Math.ceil(this.#bitLength / 8)))
    return { bytes, bits: this.#bitLength % 8 }
  }
}
