const clockTime = new Intl.DateTimeFormat(undefined, {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
})
const dayTime = new Intl.DateTimeFormat(undefined, {
  month: 'short',
  day: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
})

const SECOND = 1000
const MINUTE = 60 * SECOND
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR

/** Shown instead of unknown values. */
export const UNKNOWN = '–'

/** Formats a time as `12:03:10`, adding the date if it is more than twelve hours away. */
export function formatTime(at: number, now: number): string {
  return Math.abs(now - at) < 12 * HOUR ? clockTime.format(at) : dayTime.format(at)
}

/** Formats a duration with at most two units, such as `3 h 20 min`. */
export function formatDuration(milliseconds: number): string {
  const ms = Math.max(0, milliseconds)
  if (ms < MINUTE) return `${Math.floor(ms / SECOND)} s`
  if (ms < HOUR) return join(ms, MINUTE, 'min', SECOND, 's', 10)
  if (ms < DAY) return join(ms, HOUR, 'h', MINUTE, 'min', 10)
  return join(ms, DAY, 'd', HOUR, 'h', 10)
}

/** Omits the smaller unit if the larger one is at least `coarse`. */
function join(ms: number, large: number, largeName: string, small: number, smallName: string, coarse: number): string {
  const count = Math.floor(ms / large)
  const rest = Math.floor((ms % large) / small)
  return count >= coarse || rest === 0 ? `${count} ${largeName}` : `${count} ${largeName} ${rest} ${smallName}`
}

/** Formats a relative time, such as `3 min ago` or `in 2 s`. */
export function formatRelative(at: number, now: number): string {
  const difference = at - now
  if (Math.abs(difference) < SECOND) return 'now'
  return difference > 0 ? `in ${formatDuration(difference + SECOND - 1)}` : `${formatDuration(-difference)} ago`
}

const BYTES = ['B', 'kB', 'MB', 'GB', 'TB']

/** Formats a size in decimal units, such as `1.4 MB`. */
export function formatBytes(bytes: number): string {
  let value = bytes
  let unit = 0
  while (value >= 999.5 && unit < BYTES.length - 1) {
    value /= 1000
    unit++
  }
  return `${unit === 0 ? Math.round(value) : three(value)} ${BYTES[unit]}`
}

/** Formats a data rate, such as `1.4 kB/s`. */
export function formatByteRate(rate: number): string {
  return `${formatBytes(rate)}/s`
}

/** Formats a number, such as `1,204` or `3.2`. */
export function formatCount(count: number): string {
  return count.toLocaleString('en', { maximumFractionDigits: count < 10 ? 1 : 0 })
}

/** Formats a latency, such as `0.42 ms` or `1.3 s`. */
export function formatMs(ms: number): string {
  return ms >= 1000 ? `${three(ms / 1000)} s` : `${three(ms)} ms`
}

/** Formats a fraction as a percentage, such as `12 %`. */
export function formatShare(share: number): string {
  return `${three(share * 100)} %`
}

/** Rounds to three significant digits. */
function three(value: number): string {
  if (value >= 100) return String(Math.round(value))
  return value >= 10 ? value.toFixed(1) : value.toFixed(2)
}

/** The formatted value, or a dash if it is unknown. */
export function orUnknown<T>(value: T | null | undefined, format: (value: T) => string): string {
  return value === null || value === undefined ? UNKNOWN : format(value)
}

/** Returns the part of a node name before the `@`: `haru` for `haru@127.0.0.1`. */
export function shortName(node: string): string {
  const at = node.indexOf('@')
  return at > 0 ? node.slice(0, at) : node
}

export function hostOf(node: string): string {
  const at = node.indexOf('@')
  return at > 0 ? node.slice(at + 1) : ''
}

/** Formats a count with its noun, such as `1 node` or `2 nodes`. */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`
}
