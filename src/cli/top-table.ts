import { printable } from '../base/terminal-text.ts'
import type { Observatory } from '../observe/schema/observatory.ts'
import type { Busiest, LinkView, NodeView, ResponseView } from '../observe/schema/view.ts'
import type { SORT_COLUMNS } from './choices.ts'
import { type Paint, truncateToWidth, wrap } from './output.ts'

export type SortColumn = (typeof SORT_COLUMNS)[number]

interface TableOptions {
  readonly sort: SortColumn
  readonly reverse: boolean
  /** Mark the column that the table is sorted by. */
  readonly marked: boolean
  /** Add a column for the node that reports the link. */
  readonly from: boolean
  /** Truncate lines to this width. */
  readonly width: number
  /** Current Unix time in ms, used to compute the time until the next retry. */
  readonly now: number
  readonly paint: Paint
}

interface Column {
  readonly title: string
  readonly cell: (link: LinkView, now: number) => string
  /** Align to the right. */
  readonly right?: boolean
  readonly sort?: SortColumn
}

const COLUMNS: readonly Column[] = [
  { title: 'NODE', cell: ({ to }) => to, sort: 'node' },
  { title: 'STATE', cell: ({ state }) => state, sort: 'state' },
  { title: 'RTT', cell: ({ rtt }) => (rtt === null ? '–' : `${rtt.last.toFixed(2)} ms`), right: true, sort: 'rtt' },
  { title: 'IN', cell: ({ traffic }) => bytes(traffic?.bytesIn), right: true, sort: 'in' },
  { title: 'OUT', cell: ({ traffic }) => bytes(traffic?.bytesOut), right: true, sort: 'out' },
  { title: 'MSG IN', cell: ({ traffic }) => count(traffic?.messagesIn), right: true },
  { title: 'MSG OUT', cell: ({ traffic }) => count(traffic?.messagesOut), right: true },
  {
    title: 'QUEUE',
    cell: ({ queuedBytes, full }) => `${bytes(queuedBytes, '')}${full ? '!' : ''}`,
    right: true,
    sort: 'queue',
  },
  { title: 'RECONN', cell: ({ reconnects }) => String(reconnects), right: true, sort: 'reconnects' },
  { title: 'RETRY', cell: ({ retryAt }, now) => (retryAt === null ? '' : until(retryAt - now)), right: true },
  { title: 'ERROR', cell: errorText },
]
const FROM: Column = { title: 'FROM', cell: ({ from }) => from }

/** Sort keys. Numbers are sorted from highest to lowest, unknown values last. */
const KEYS: { readonly [column in SortColumn]: (link: LinkView) => string | number } = {
  node: ({ from, to }) => `${from} ${to}`,
  state: ({ state, to }) => `${state} ${to}`,
  rtt: ({ rtt }) => -(rtt?.last ?? -1),
  in: ({ traffic }) => -(traffic?.bytesIn ?? -1),
  out: ({ traffic }) => -(traffic?.bytesOut ?? -1),
  queue: ({ queuedBytes }) => -(queuedBytes ?? -1),
  reconnects: ({ reconnects }) => -reconnects,
}

const STATE_COLORS: { readonly [state in LinkView['state']]: keyof Paint } = {
  connected: 'green',
  connecting: 'yellow',
  waiting: 'yellow',
  barred: 'red',
  idle: 'dim',
}

/** Formats links as lines: the column titles, and then one line for each link. */
export function table(links: readonly LinkView[], options: TableOptions): readonly string[] {
  const columns = options.from ? [FROM, ...COLUMNS] : COLUMNS
  const sorted = sortLinks(links, options)
  const rows = sorted.map((link) => columns.map(({ cell }) => printable(cell(link, options.now))))
  const titles = columns.map(
    ({ title, sort }) => `${title}${options.marked && sort === options.sort ? (options.reverse ? '↑' : '↓') : ''}`,
  )

  const widths = titles.map((title, at) => Math.max(title.length, ...rows.map((row) => (row[at] as string).length)))
  const width = widths.reduce((sum, column) => sum + column + 2, -2)

  const line = (row: readonly string[], style: (cell: string, at: number) => string = (cell) => cell): string => {
    let left = options.width
    const cells: string[] = []
    for (const [at, text] of row.entries()) {
      const width = widths[at] as number
      const padded = columns[at]?.right ? text.padStart(width) : text.padEnd(at === row.length - 1 ? 0 : width)
      const shown = truncateToWidth(padded, left)
      if (shown !== '') cells.push(style(shown, at))
      left -= shown.length + 2
      if (left <= 0) break
    }
    return cells.join('  ').trimEnd()
  }

  const stateAt = columns.findIndex(({ title }) => title === 'STATE')
  return [
    line(titles),
    ...rows.flatMap((row, at) => {
      const color = STATE_COLORS[(sorted[at] as LinkView).state] ?? 'dim'
      const style = (cell: string, column: number): string => (column === stateAt ? options.paint[color](cell) : cell)
      const error = row.at(-1) as string
      if (error === '' || width <= options.width) return [line(row, style)]
      // The error is too important to truncate, so wrap it onto separate lines.
      return [line([...row.slice(0, -1), ''], style), ...wrap(error, options.width - 2).map((text) => `  ${text}`)]
    }),
  ]
}

function sortLinks(links: readonly LinkView[], { sort, reverse }: TableOptions): readonly LinkView[] {
  const key = KEYS[sort]
  const compare = (a: LinkView, b: LinkView): number => {
    const [x, y] = [key(a), key(b)]
    return x < y ? -1 : x > y ? 1 : KEYS.node(a) < KEYS.node(b) ? -1 : 1
  }
  const sorted = links.toSorted(compare)
  return reverse ? sorted.reverse() : sorted
}

/** `1.2 kB/s`, or a dash if unknown. */
export function bytes(value: number | null | undefined, per = '/s'): string {
  if (value === null || value === undefined) return '–'
  return `${scaled(value, ['B', 'kB', 'MB', 'GB'])}${per}`
}

function count(value: number | undefined): string {
  return value === undefined ? '–' : `${scaled(value, ['', 'k', 'M', 'G']).trimEnd()}/s`
}

function scaled(value: number, units: readonly string[]): string {
  let step = 0
  while (value >= 999.5 && step < units.length - 1) {
    value /= 1000
    step++
  }
  const digits = step > 0 && value < 9.95 ? 1 : 0
  return `${value.toFixed(value > 0 && value < 1 ? 1 : digits)} ${units[step]}`
}

/** `2.1 s`, or `now` if the time has passed. */
function until(ms: number): string {
  return ms <= 0 ? 'now' : `${(ms / 1000).toFixed(1)} s`
}

/** The error without the name of the node, which has its own column. */
function errorText({ error, to }: LinkView): string {
  if (error === null) return ''
  const text = error.reason || error.code
  return text.startsWith(`${to}: `) ? text.slice(to.length + 2) : text
}

/** Formats one line each for the busiest mailboxes, calls, servers, topics and queues, as on the dashboard. */
export function busiestLines({ calls, mailboxes, queues, servers, topics }: Busiest, width: number): readonly string[] {
  const unmeasured = servers.filter(({ hasResponseTime }) => !hasResponseTime)
  const lists: readonly (readonly [title: string, items: readonly string[]])[] = [
    ['UNREAD', mailboxes.map(({ messages, node, process }) => `${process} on ${node} ${messages}`)],
    ['RESPONSE TIME', calls.map(describeResponses)],
    ['SLOWEST, P99', unmeasured.map(({ node, p99, server }) => `${server} on ${node} ${p99} ms`)],
    ['TOP TOPICS', topics.map(({ node, rate, topic }) => `${topic} from ${node} ${rate}/s`)],
    ['QUEUES', queues.map((queue) => `${queue.from} to ${queue.to} ${bytes(queue.bytes, '')}`)],
  ]
  const shown = lists.filter(([, items]) => items.length > 0)
  return shown.map(([title, items]) => truncateToWidth(`${title.padEnd(14)}${items.map(printable).join(', ')}`, width))
}

/** Such as `pricing.quote 12 ms (p99 ≤ 50 ms, 3% timeouts)`. */
function describeResponses({ errors, meanMs, name, p99Ms, timeouts }: ResponseView): string {
  const time = (ms: number): string =>
    ms < 1000 ? `${Number(ms.toPrecision(3))} ms` : `${Number((ms / 1000).toPrecision(3))} s`
  const failures = Object.entries({ errors, timeouts })
    .filter(([, share]) => share > 0)
    .map(([title, share]) => `, ${Number((share * 100).toPrecision(2))}% ${title}`)
  return `${name} ${time(meanMs)} (p99 ≤ ${time(p99Ms)}${failures.join('')})`
}

/** The data of one update. */
export interface TopSample {
  /** Unix time in milliseconds. */
  readonly at: number
  readonly node: string
  readonly answer: NodeView['answer'] | null
  readonly links: readonly LinkView[]
  readonly busiest: Busiest
}

/**
 * Reads a node's links, excluding links to and from the CLI node.
 *
 * @param all include the links of all other nodes
 */
export function takeSample(observatory: Observatory, node: string, all: boolean): TopSample {
  const { self } = observatory
  const seen = observatory.section('nodes').nodes.find(({ name }) => name === node)
  const isShown = ({ from, to }: LinkView): boolean => from !== self && to !== self && (all || from === node)
  const links = observatory.section('links').links.filter(isShown)
  return { at: Date.now(), node, answer: seen?.answer ?? null, links, busiest: observatory.section('overview').busiest }
}

/** Returns a summary such as `app@127.0.0.1: 2 of 3 connections are up`, or the reason why there is no data. */
export function summary({ node, answer, links }: TopSample): string {
  const up = links.filter(({ state }) => state === 'connected').length
  const count = `${up} of ${links.length} ${links.length === 1 ? 'connection is' : 'connections are'} up`
  if (answer === null || answer.state === 'answers') return `${node}: ${count}`
  const why = answer.reason === null ? '' : ` (${printable(answer.reason)})`
  return `${node}: ${answer.state === 'waiting' ? 'no answer yet' : 'no report'}${why}`
}
