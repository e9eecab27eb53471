import { createHash } from 'node:crypto'
import { type ErrorCode, type ErrorInit, TsunagiError } from '../../base/errors.ts'
import { type Term, tuple } from '../../erlang/term/index.ts'

/** A function, as the store replicates it. */
export interface FunctionDefinition {
  readonly name: string
  /** The SHA-256 of the source, in hexadecimal. Definitions with the same hash are the same function. */
  readonly hash: string
  /** A function expression, as returned by `SourceChecker.check`. */
  readonly source: string
  /** A lower version never replaces a higher one. Without versions, the last definition wins. */
  readonly version: number | undefined
  /** The node that defined it. */
  readonly submitter: string
}

const MAX_NAME_LENGTH = 1024

/** Hashes a checked source. The prefix must change if the meaning of an existing source ever changes. */
export function hashSource(source: string): string {
  return createHash('sha256').update('tsunagi function 1\0').update(source).digest('hex')
}

/** Whether this is a valid name for a function. */
export function isFunctionName(name: unknown): name is string {
  return typeof name === 'string' && name !== '' && name.length <= MAX_NAME_LENGTH && name.isWellFormed()
}

/** Converts a definition to a value for the store: a tuple, because `values: 'json'` replaces `undefined` in lists. */
export function definitionTerm({ name, hash, source, version, submitter }: FunctionDefinition): Term {
  return tuple(name, hash, source, version, submitter)
}

/**
 * Reads the result of {@link definitionTerm}. Returns undefined for any other value. Checks only the types of the
 * fields.
 */
export function readDefinition(term: unknown): FunctionDefinition | undefined {
  if (!Array.isArray(term) || term.length !== 5) return undefined
  const [name, hash, source, version, submitter] = [
    ...term.slice(0, 3).map(bytesToString),
    term[3],
    bytesToString(term[4]),
  ]
  if (!isFunctionName(name) || typeof hash !== 'string' || typeof source !== 'string') return undefined
  if (typeof submitter !== 'string' || !(version === undefined || isVersion(version))) return undefined
  return { name, hash, source, version, submitter }
}

/** Converts bytes to a string, because strings are decoded as bytes under `binaries: 'bytes'`. */
function bytesToString(value: unknown): unknown {
  return value instanceof Uint8Array ? Buffer.from(value).toString() : value
}

/** Whether this is a valid version of a definition. */
export function isVersion(version: unknown): version is number {
  return Number.isSafeInteger(version) && (version as number) >= 0
}

/**
 * Returns an error if a definition must not replace the current one, because it has a lower version, or the same
 * version with a different source. Only the loader checks this, so that all nodes agree.
 */
export function staleVersionError(
  current: FunctionDefinition | undefined,
  next: FunctionDefinition,
): FunctionError | undefined {
  if (current?.version === undefined || next.version === undefined || next.version > current.version) return undefined
  if (next.version === current.version && next.hash === current.hash) return undefined
  const why =
    next.version < current.version
      ? `version ${next.version} is older than the current version ${current.version}`
      : `version ${next.version} already exists with a different source`
  return new FunctionError('ERR_FUNCTION_REFUSED', `${describeFunction(next.name)}: ${why}`, { function: next.name })
}

/** A reason why a source cannot be distributed. */
export interface SourceProblem {
  /** The reason, without the position. */
  readonly message: string
  /** The 1-based line number within the function's source. */
  readonly line: number
  /** The 1-based column number. */
  readonly column: number
  /** The variable that causes the problem, if there is one. */
  readonly variable?: string
}

/** Codes of a {@link FunctionError}. */
export type FunctionErrorCode = Extract<ErrorCode, `ERR_FUNCTION_${string}`>

/** Options of a {@link FunctionError}. */
export interface FunctionErrorInit extends ErrorInit {
  /** The name of the function, if it has one. */
  readonly function?: string | undefined
  readonly problems?: readonly SourceProblem[]
}

/**
 * A distributed function cannot be defined, found or run. Errors that the function itself throws are not
 * FunctionErrors.
 */
export class FunctionError extends TsunagiError {
  declare readonly code: FunctionErrorCode
  /** The name of the function, if it has one. */
  readonly function: string | undefined
  /** With `ERR_FUNCTION_SOURCE`, every problem found in the source. */
  readonly problems: readonly SourceProblem[]

  constructor(code: FunctionErrorCode, message: string, init: FunctionErrorInit = {}) {
    super(code, message, init)
    this.function = init.function
    this.problems = init.problems ?? []
  }

  static {
    FunctionError.prototype.name = 'FunctionError'
  }
}

const MAX_SHOWN_PROBLEMS = 5

/** Creates the error for an invalid source. Its message lists the first few problems. */
export function sourceError(
  name: string | undefined,
  problems: readonly SourceProblem[],
  cause?: unknown,
): FunctionError {
  const shown = problems
    .slice(0, MAX_SHOWN_PROBLEMS)
    .map(({ message, line, column }) => `${message} (line ${line}, column ${column})`)
  if (problems.length > MAX_SHOWN_PROBLEMS) shown.push(`and ${problems.length - MAX_SHOWN_PROBLEMS} more`)
  const message = `${describeFunction(name)} cannot be distributed: ${shown.join('; ')}`
  return new FunctionError('ERR_FUNCTION_SOURCE', message, { function: name, problems, cause })
}

/** Formats a function's name for error messages. */
export function describeFunction(name: string | undefined): string {
  return name === undefined ? 'the function' : `the function ${JSON.stringify(name)}`
}
