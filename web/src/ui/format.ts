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

const SECOND_MS = 1000
const MINUTE_MS = 60 * SECOND_MS
const HOUR_MS = 60 * MINUTE_MS
const DAY_MS = 24 * HOUR_MS

/** Shown instead of unknown values. */
export const UNKNOWN = '–'

/** Formats a time as `12:03:10`, adding the date if it is more than twelve hours away. */
export function formatTime(at: number, now: number): string {
  return Math.abs(now - at) < 12 * HOUR_MS ? clockTime.format(at) : dayTime.format(at)
}

/** Formats a duration with at most two units, such as `3 h 20 min`. */
export function formatDuration(milliseconds: number): string {
  const ms = Math.max(0, milliseconds)
  if (ms < MINUTE_MS) return `${Math.floor(ms / SECOND_MS)} s`
  if (ms < HOUR_MS) return formatTwoUnits(ms, MINUTE_MS, 'min', SECOND_MS, 's', 10)
  if (ms < DAY_MS) return formatTwoUnits(ms, HOUR_MS, 'h', MINUTE_MS, 'min', 10)
  return formatTwoUnits(ms, DAY_MS, 'd', HOUR_MS, 'h', 10)
}

/** Omits the smaller unit if the larger one is at least `coarse`. */
function formatTwoUnits(
  ms: number,
  large: number,
  largeName: string,
  small: number,
  smallName: string,
  coarse: number,
): string {
  const count = Math.floor(ms / large)
  const rest = Math.floor((ms % large) / small)
  return count >= coarse || rest === 0 ? `${count} ${largeName}` : `${count} ${largeName} ${rest} ${smallName}`
}

/** Formats a relative time, such as `3 min ago` or `in 2 s`. */
export function formatRelative(at: number, now: number): string {
  const difference = at - now
  if (Math.abs(difference) < SECOND_MS) return 'now'
  return difference > 0 ? `in ${formatDuration(difference + SECOND_MS - 1)}` : `${formatDuration(-difference)} ago`
}

const BYTE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB']

/** Formats a size in decimal units, such as `1.4 MB`. */
export function formatBytes(bytes: number): string {
  let value = bytes
  let unit = 0
  while (value >= 999.5 && unit < BYTE_UNITS.length - 1) {
    value /= 1000
    unit++
  }
  return `${unit === 0 ? Math.round(value) : toThreeDigits(value)} ${BYTE_UNITS[unit]}`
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
  return ms >= 1000 ? `${toThreeDigits(ms / 1000)} s` : `${toThreeDigits(ms)} ms`
}

/** Formats a fraction as a percentage, such as `12 %`. */
export function formatPercent(fraction: number): string {
  return `${toThreeDigits(fraction * 100)} %`
}

/** Rounds to three significant digits. */
function toThreeDigits(value: number): string {
  if (value >= 100) return String(Math.round(value))
  return value >= 10 ? value.toFixed(1) : value.toFixed(2)
}

/** The formatted value, or a dash if it is unknown. */
export function orUnknown<T>(value: T | null | undefined, format: (value: T) => string): string {
  return value === null || value === undefined ? UNKNOWN : format(value)
}

/** Returns the part of a node name before the `@`: `haru` for `haru@127.0.0.1`. */
export function aliveName(node: string): string {
  const at = node.indexOf('@')
  return at > 0 ? node.slice(0, at) : node
}

/** How many of the known nodes each abbreviation could stand for. */
let abbreviationCounts: ReadonlyMap<string, number> = new Map()

/** Tells {@link shortName} which nodes it must keep apart. */
export function setKnownNodes(nodes: readonly string[]): void {
  const counts = new Map<string, number>()
  for (const short of nodes.flatMap((node) => [...new Set(abbreviations(node))])) {
    counts.set(short, (counts.get(short) ?? 0) + 1)
  }
  abbreviationCounts = counts
}

/** Returns the shortest form of a node's name that no other node shares: `app`, `app@web-1` or `app@10.0.0.5`. */
export function shortName(node: string): string {
  return abbreviations(node).find((short) => (abbreviationCounts.get(short) ?? 0) < 2) ?? node
}

function abbreviations(node: string): string[] {
  // Only a host name can do without its domain. An IP address ends with a digit.
  return [aliveName(node), node.replace(/(@[^.]+)\..*\D$/, '$1')]
}

export function hostOf(node: string): string {
  const at = node.indexOf('@')
  return at > 0 ? node.slice(at + 1) : ''
}

/** Formats a count with its noun, such as `1 node` or `2 nodes`. */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`
}

/** Formats the upper bound of a latency bucket, such as `≤ 2.5 s`. */
export function formatBound(ms: number): string {
  return ms < SECOND_MS ? `≤ ${ms} ms` : `≤ ${ms / SECOND_MS} s`
}
