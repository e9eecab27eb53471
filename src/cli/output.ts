import { styleText } from 'node:util'
import { printable, printableWithColors } from '../base/terminal-text.ts'

/** Options for all commands. */
export interface OutputOptions {
  readonly json?: boolean
  /** The syntax of values in arguments and output. Default: Erlang's. */
  readonly values?: 'erlang' | 'json'
}

/**
 * Prints a result to stdout: `text`, or `data` as one JSON line with `--json`. Replaces control characters other than
 * line breaks and color codes. Text from other nodes must first go through `printable`, which replaces those too.
 */
export function report({ json }: OutputOptions, data: object, text: string): void {
  process.stdout.write(`${json === true ? jsonLine(data) : printableWithColors(text)}\n`)
}

/** Prints a warning to stderr. It may contain untrusted text. */
export function warn({ json }: OutputOptions, warning: string): void {
  process.stderr.write(`${json === true ? jsonLine({ warning }) : `tsunagi: ${printable(warning)}`}\n`)
}

/** Data as a line of JSON without control characters. */
export function jsonLine(data: object): string {
  return escapeControls(JSON.stringify(data))
}

/** Escapes the control characters that JSON allows in strings, because a terminal would interpret them. */
export function escapeControls(json: string): string {
  return json.replace(/[\u007f-\u009f\u2028-\u202e\u2066-\u2069]/g, (char) => {
    return `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`
  })
}

/** Aligns rows in columns, two spaces apart. Cells may contain untrusted text. */
export function columns(texts: readonly (readonly string[])[]): string {
  const rows = texts.map((row) => row.map(printable))
  const width = (column: number): number => Math.max(...rows.map((row) => row[column]?.length ?? 0))
  const widths = (rows[0] ?? []).map((_cell, column) => width(column))
  const line = (row: readonly string[]): string =>
    row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join('  ')
  return rows.map((row) => line(row).trimEnd()).join('\n')
}

/** Truncates text to a width, with an ellipsis. */
export function truncateToWidth(text: string, width: number): string {
  if (text.length <= width) return text
  return width <= 0 ? '' : `${text.slice(0, width - 1)}…`
}

/** Breaks text between words into lines of at most this width. Longer words are truncated. */
export function wrap(text: string, width: number): string[] {
  const lines: string[] = []
  for (const word of text.split(' ')) {
    const last = lines.at(-1)
    if (last === undefined || last.length + 1 + word.length > width) lines.push(truncateToWidth(word, width))
    else lines[lines.length - 1] = `${last} ${word}`
  }
  return lines
}

const STYLES = ['bold', 'dim', 'green', 'yellow', 'red', 'cyan', 'inverse'] as const

export type Paint = Readonly<Record<(typeof STYLES)[number], (text: string) => string>>

/** Returns functions that color text. They return it unchanged if the stream should not use colors. */
export function paintFor(stream: NodeJS.WritableStream): Paint {
  return Object.fromEntries(STYLES.map((how) => [how, (text: string) => styleText(how, text, { stream })])) as Paint
}

/** Formats a number with its noun, such as `1 key` or `1,000 keys`. */
export function count(number: number, noun: string): string {
  return `${number.toLocaleString('en-US')} ${noun}${number === 1 ? '' : 's'}`
}
