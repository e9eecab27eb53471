import { destination, pino } from 'pino'
import type { Logger } from '../base/logger.ts'
import { writeLogLine } from '../base/stderr.ts'
import { printable, printableLines } from '../base/terminal-text.ts'
import type { LOG_LEVELS } from './choices.ts'
import { escapeControls, type Paint, paintFor } from './output.ts'

/** Pino's numeric levels. */
const LEVELS: Readonly<Record<number, { readonly name: string; readonly colour: keyof Paint }>> = {
  20: { name: 'debug', colour: 'dim' },
  30: { name: 'info', colour: 'green' },
  40: { name: 'warn', colour: 'yellow' },
  50: { name: 'error', colour: 'red' },
}

/** Creates a logger that writes to stderr: text on a terminal, JSON Lines otherwise. */
export function loggerFrom(level: (typeof LOG_LEVELS)[number]): Logger {
  const options = { level, base: null }
  if (process.stderr.isTTY !== true) {
    // Unlike `process.stderr`, this destination waits for a slow pipe, so an abrupt exit loses no lines. After a failed
    // write it would buffer without limit, so it is replaced.
    const open = (): ReturnType<typeof destination> =>
      destination({ dest: 2, sync: true }).on('error', () => {
        lines = open()
      })
    let lines = open()
    // Escape control characters, because the log may be viewed on a terminal later.
    return pino(options, { write: (line: string) => void lines.write(escapeControls(line)) })
  }
  const paint = paintFor(process.stderr)
  return pino(options, { write: (line: string) => writeLogLine(formatLine(line, paint)) })
}

/** Formats a pino JSON line as `12:03:04.567 warn  cannot connect to b@host  code=ERR_CONNECT_COOKIE`. */
export function formatLine(line: string, paint: Paint): string {
  const { level, time, msg = '', err, ...data } = JSON.parse(line) as LogLine
  const { name, colour } = LEVELS[level] ?? { name: String(level), colour: 'dim' as const }
  const pairs = Object.entries(data).map(([key, value]) => `${key}=${formatValue(value)}`)
  const why = err?.message ?? (err === undefined ? '' : formatValue(err))
  const text = why === '' || msg.includes(why) ? msg : `${msg} (${why})`
  const rest = pairs.length === 0 ? '' : `  ${paint.dim(printable(pairs.join(' ')))}`
  const stack = process.env.DEBUG && err?.stack !== undefined ? `\n${paint.dim(printableLines(err.stack))}` : ''
  return `${paint.dim(formatTime(time))} ${paint[colour](name.padEnd(5))} ${printable(text)}${rest}${stack}\n`
}

interface LogLine {
  readonly level: number
  readonly time: number
  readonly msg?: string
  readonly err?: { readonly message?: string; readonly stack?: string }
  readonly [key: string]: unknown
}

/**
 * Numbers are rounded to two decimal places. Strings with spaces or special characters, and all other values, are JSON.
 */
function formatValue(value: unknown): string {
  if (typeof value === 'number') return String(Math.round(value * 100) / 100)
  return typeof value === 'string' && /^[\x21-\x7e]+$/.test(value) ? value : JSON.stringify(value)
}

/** Local time, as `12:03:04.567`. */
function formatTime(ms: number): string {
  return `${new Date(ms).toTimeString().slice(0, 8)}.${String(ms % 1000).padStart(3, '0')}`
}
