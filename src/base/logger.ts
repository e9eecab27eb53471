import { withoutContext } from './async-context.ts'
import { describe, errorMessage, errorMessageWithName, TsunagiError } from './errors.ts'
import { onRejection } from './promise-like.ts'
import { writeLogLine } from './stderr.ts'
import { printableLines } from './terminal-text.ts'

/**
 * The logger interface, which pino and compatible loggers implement. The first argument is structured data, and the
 * second is the message.
 */
export interface Logger {
  debug(data: object, message: string): void
  info(data: object, message: string): void
  warn(data: object, message: string): void
  error(data: object, message: string): void
}

/** The default logger: prints warnings and errors to stderr, with the message and stack of the error in `data.err`. */
export const stderrLogger: Logger = {
  debug() {},
  info() {},
  warn: (data, message) => print(isOperational(errorOf(data)) ? message : withError(message, errorOf(data))),
  error: (data, message) => print(withError(message, errorOf(data))),
}

function errorOf(data: object | undefined): unknown {
  return (data as { readonly err?: unknown } | undefined)?.err
}

/** A warning about the network or the system already explains its error, whose stack shows no application code. */
function isOperational(error: unknown): boolean {
  if (error instanceof AggregateError && Array.isArray(error.errors)) return error.errors.every(isOperational)
  return error instanceof TsunagiError || (error instanceof Error && ('syscall' in error || 'library' in error))
}

/** Appends the parts of an error that the message lacks. */
function withError(message: string, error: unknown): string {
  if (error === undefined) return message
  const text = message.includes(errorMessage(error)) ? message : `${message}: ${errorMessageWithName(error)}`

  const stack = error instanceof Error && typeof error.stack === 'string' ? error.stack : ''
  const start = stack.search(/\n +at /)
  const withStack = start < 0 || text.includes(stack.slice(start)) ? text : text + stack.slice(start)

  const causes = causesOf(error).filter((cause) => !text.includes(errorMessage(cause)))
  return [withStack, ...causes.map((cause) => `  caused by ${errorMessageWithName(cause)}`)].join('\n')
}

const MAX_PRINTED_CAUSES = 8

/** The errors behind `error`, nearest first: its `cause`, the members of an `AggregateError`, and theirs. */
function causesOf(error: unknown): unknown[] {
  const found = new Set([error])
  try {
    for (const each of found) {
      if (found.size > MAX_PRINTED_CAUSES) break
      if (each instanceof Error && each.cause !== undefined) found.add(each.cause)
      if (each instanceof AggregateError)
        for (const member of each.errors.slice(0, MAX_PRINTED_CAUSES)) found.add(member)
    }
  } catch {
    // A getter threw, or `errors` was replaced. The error itself is still printed.
  }
  return [...found].slice(1, MAX_PRINTED_CAUSES + 1)
}

/** Escapes the message, which may contain text from a peer. */
function print(message: string): void {
  writeLogLine(`tsunagi: ${printableLines(message)}\n`)
}

/** A logger that ignores everything. */
export const silentLogger: Logger = { debug() {}, info() {}, warn() {}, error() {} }

/** A logger that calls one function for all levels. */
export function createLogger(log: (level: keyof Logger, data: object, message: string) => void): Logger {
  return {
    debug: (data, message) => log('debug', data, message),
    info: (data, message) => log('info', data, message),
    warn: (data, message) => log('warn', data, message),
    error: (data, message) => log('error', data, message),
  }
}

/** Creates a child logger that adds `data` to each entry and prefixes each message with `name`. */
export function childLogger(logger: Logger, name: string, data: object): Logger {
  return createLogger((level, more, message) => logger[level]({ ...data, ...more }, `${name}: ${message}`))
}

/**
 * Wraps a user's logger, so that its errors do not affect the node. Messages that it fails to log go to the default
 * logger, after a warning with the cause.
 */
export function guardLogger(logger: Logger): Logger {
  if (logger === stderrLogger || logger === silentLogger) return logger
  let failed = false
  return createLogger((level, data, message) => {
    const fail = (error: unknown): void => {
      const why = error instanceof Error ? error.message : describe(error)
      if (!failed) stderrLogger.warn({ err: error }, `the logger of this node failed: ${why}`)
      failed = true
      stderrLogger[level](data, message)
    }
    try {
      // A logger may add the current request's id, but entries come from work that all requests share.
      withoutContext(() => onRejection(logger[level](data, message), fail))
    } catch (error) {
      fail(error)
    }
  })
}
