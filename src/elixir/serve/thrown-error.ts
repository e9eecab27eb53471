import { inspect } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import { atom } from '../../erlang/term/atom.ts'
import { encode } from '../../erlang/term/encode.ts'
import { jsonTermWithCollections } from '../../erlang/term/json-values.ts'
import { type Term, tuple } from '../../erlang/term/term.ts'
import { mapStackFrame } from './source-maps.ts'

const ERROR = atom('error')
const VALUE = atom('value')
const MAX_CAUSE_DEPTH = 5
const FRAME = /^\s+at /
/** Matches the stack frame that calls the user's function. */
const CALL = /^\s+at callFunction\b/

/** Whether a stack frame belongs to Tsunagi. */
export type IsInternalFrame = (frame: string) => boolean

/**
 * The reply to a failed call.
 *
 *   {error, Name, Message, Stack, {Code, Cause}}   Cause: such a tuple, {value, Term} or nil
 */
export function errorTerm(error: unknown, isOurs: IsInternalFrame, depth = 0): Term {
  const { name, message, code, cause } = (error ?? {}) as Partial<NodeJS.ErrnoException>
  const text = [
    typeof name === 'string' ? name : 'Error',
    (typeof message === 'string' && message) || errorMessage(error),
    formatStack(error, isOurs),
  ]
  const fields = text.map((it) => it.toWellFormed())
  const hasCode = typeof code === 'string' || typeof code === 'number'
  const causeTerm = cause == null || depth === MAX_CAUSE_DEPTH ? null : encodeCause(cause, isOurs, depth + 1)
  return tuple(ERROR, ...fields, tuple(hasCode ? code : null, causeTerm))
}

function encodeCause(cause: unknown, isOurs: IsInternalFrame, depth: number): Term {
  if (cause instanceof Error) return errorTerm(cause, isOurs, depth)
  try {
    const value = jsonTermWithCollections(cause) ?? null
    encode(value)
    return tuple(VALUE, value)
  } catch {
    return tuple(VALUE, errorMessage(cause))
  }
}

/** The source-mapped stack trace without Node.js and Tsunagi frames, followed by the stack traces of the causes. */
function formatStack(error: unknown, isOurs: IsInternalFrame, depth = 0): string {
  const { stack, cause } = (error ?? {}) as Partial<Error>
  if (typeof stack !== 'string') return depth === 0 ? '' : inspect(error, { breakLength: Number.POSITIVE_INFINITY })

  const lines = stack.split('\n')
  const end = lines.findIndex((line) => CALL.test(line) && isOurs(line))
  const own = lines
    .slice(0, end === -1 ? undefined : end)
    .filter((line) => !FRAME.test(line) || !(/\bnode:/.test(line) || isOurs(line)))
    .map((line) => (FRAME.test(line) ? mapStackFrame(line) : line))
  if (cause !== undefined && depth < MAX_CAUSE_DEPTH) own.push(`[cause]: ${formatStack(cause, isOurs, depth + 1)}`)
  return own.join('\n')
}
