import { isUtf8 } from 'node:buffer'

/** Node.js `Buffer` methods that are missing from its type declarations. */
interface NativeBuffer {
  utf8Slice(start: number, end: number): string
  utf8Write(text: string, at: number, maxBytes: number): number
}

/** Up to this size, decoding ASCII in JavaScript is faster than calling native code. */
const MAX_LOOP_BYTES = 12

/** Up to this size, a binary is decoded before it is validated, because little work is wasted if it is not text. */
const MAX_UNVALIDATED_BYTES = 256

/** Returns the text in `bytes[start, end)`, or undefined if it is not valid UTF-8. */
export function readUtf8(bytes: Buffer, start: number, end: number): string | undefined {
  const length = end - start
  const ascii = length <= MAX_LOOP_BYTES ? shortAscii(bytes, start, length) : undefined
  if (ascii !== undefined) return ascii

  const native = bytes as unknown as NativeBuffer
  const text = length <= MAX_UNVALIDATED_BYTES ? native.utf8Slice(start, end) : undefined
  // Invalid bytes are decoded as U+FFFD, but valid text can contain that character too.
  if (text !== undefined && !text.includes('\uFFFD')) return text
  return isUtf8(bytes.subarray(start, end)) ? (text ?? native.utf8Slice(start, end)) : undefined
}

/** Like `bytes.write(text, at)`, without its checks of the arguments. Returns the number of bytes. */
export function writeUtf8(bytes: Buffer, text: string, at: number): number {
  return (bytes as unknown as NativeBuffer).utf8Write(text, at, bytes.length - at)
}

const { fromCharCode } = String

function shortAscii(bytes: Buffer, at: number, length: number): string | undefined {
  if (length === 0) return ''
  let text = ''
  let i = at
  const end = at + length

  while (i + 4 <= end) {
    const a = bytes[i] as number
    const b = bytes[i + 1] as number
    const c = bytes[i + 2] as number
    const d = bytes[i + 3] as number
    if ((a | b | c | d) > 127) return undefined
    text += fromCharCode(a, b, c, d)
    i += 4
  }

  switch (end - i) {
    case 3: {
      const a = bytes[i] as number
      const b = bytes[i + 1] as number
      const c = bytes[i + 2] as number
      return (a | b | c) > 127 ? undefined : text + fromCharCode(a, b, c)
    }
    case 2: {
      const a = bytes[i] as number
      const b = bytes[i + 1] as number
      return (a | b) > 127 ? undefined : text + fromCharCode(a, b)
    }
    case 1: {
      const a = bytes[i] as number
      return a > 127 ? undefined : text + fromCharCode(a)
    }
    default:
      return text
  }
}
