import { TsunagiError } from '../../base/errors.ts'

/** Bytes that are not a valid term, exceed a limit, or hold a type that cannot be restored. `code` is `ERR_DECODE`. */
export class DecodeError extends TsunagiError {
  /** The position in the input, in bytes. 0 if a registered type is at fault. */
  readonly offset: number

  constructor(message: string, offset?: number) {
    super('ERR_DECODE', offset === undefined ? message : `${message} (at byte ${offset})`)
    this.offset = offset ?? 0
  }

  static {
    DecodeError.prototype.name = 'DecodeError'
  }
}

/** A term that may well be valid, but exceeds a limit of the decoder. */
export class TermLimitError extends DecodeError {
  /** Says which limit, without the position. */
  readonly reason: string

  constructor(message: string, offset: number, limit: 'termDepth' | 'termCount') {
    super(message, offset)
    this.reason = `${message} (limits.${limit})`
  }
}

/** A value that cannot be encoded as an Erlang term. `code` is `ERR_ENCODE`. */
export class EncodeError extends TsunagiError {
  /** The path to the value, such as `.rows[3].createdAt`. Empty for the value itself. */
  readonly path: string

  constructor(message: string, path = '') {
    super('ERR_ENCODE', path === '' ? message : `${message}, at ${path}`)
    this.path = path
  }

  /**
   * Rebases an error's path onto one element of the enclosing tuple, so that the path starts at the user's value rather
   * than at the message envelope.
   */
  static of(error: unknown, element: number): unknown {
    const prefix = `[${element}]`
    if (!(error instanceof EncodeError) || !error.path.startsWith(prefix)) return error
    const message = error.message.slice(0, -`, at ${error.path}`.length)
    return new EncodeError(message, error.path.slice(prefix.length))
  }

  static {
    EncodeError.prototype.name = 'EncodeError'
  }
}

/** Maximum nesting depth. A deeper value probably contains itself. */
export const MAX_ENCODE_DEPTH = 2000

export const TOO_DEEP = `a value and its envelope are nested deeper than ${MAX_ENCODE_DEPTH} levels, or the value contains itself`

export function tooDeep(): EncodeError {
  return new EncodeError(TOO_DEEP)
}

/** Number of characters shown on each side of the error's position. */
const CONTEXT_CHARS = 40

/**
 * Text that is not a valid Erlang term. `code` is `ERR_PARSE`. The message ends with the line of the error and a caret
 * below the position.
 *
 *     expected "," or "]", found 2 (line 1, column 4)
 *       [1 2]
 *          ^
 */
export class ParseError extends TsunagiError {
  /** The position in the text, as an index (`text[offset]`). */
  readonly offset: number
  /** Line number, starting at 1. */
  readonly line: number
  /** Column in characters (code points), starting at 1. */
  readonly column: number
  /** A suggestion, if the error is a common mistake. */
  readonly hint: string | undefined

  constructor(problem: string, text: string, offset: number, hint?: string) {
    const start = offset === 0 ? 0 : text.lastIndexOf('\n', offset - 1) + 1
    const end = text.indexOf('\n', offset)
    const line = text.slice(0, start).split('\n').length
    const column = [...text.slice(start, offset)].length + 1
    const advice = hint === undefined ? '' : `: ${hint}`
    const excerpt = formatExcerpt(text.slice(start, end === -1 ? text.length : end), offset - start)
    super('ERR_PARSE', `${problem} (line ${line}, column ${column})${advice}\n${excerpt}`)
    this.offset = offset
    this.line = line
    this.column = column
    this.hint = hint
  }

  static {
    ParseError.prototype.name = 'ParseError'
  }
}

function formatExcerpt(line: string, at: number): string {
  const from = Math.max(0, at - CONTEXT_CHARS)
  const before = `${from > 0 ? '…' : ''}${sanitize(line.slice(from, at))}`
  const after = `${sanitize(line.slice(at, at + CONTEXT_CHARS))}${at + CONTEXT_CHARS < line.length ? '…' : ''}`
  return `  ${before}${after}\n  ${' '.repeat([...before].length)}^`
}

/** Replaces control characters, which would misalign the caret or be interpreted by the terminal. */
function sanitize(text: string): string {
  return text.toWellFormed().replace(/\p{Cc}/gu, ' ')
}
