import { systemClock } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import { formatLocalTime } from '../base/local-time.ts'
import { openObservatory } from '../observe/index.ts'
import type { Observatory } from '../observe/schema/observatory.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { SORT_COLUMNS } from './choices.ts'
import { type CliNodeOptions, withCliNode } from './cli-node.ts'
import { paintFor, report, truncateToWidth } from './output.ts'
import { Screen } from './screen.ts'
import { busiestLines, type SortColumn, summary, type TopSample, table, takeSample } from './top-table.ts'
import { interruptible, pause, waitForObservation } from './wait.ts'

interface TopOptions extends CliNodeOptions {
  readonly all?: boolean
  readonly interval: number
  readonly sort: SortColumn
  readonly once?: boolean
}

/** Implements `tsunagi top`. */
export async function top(target: string, options: TopOptions): Promise<void> {
  await interruptible((signal) => {
    const show = async (cliNode: TsunagiNode, node: string): Promise<void> => {
      await using observatory = openObservatory(cliNode)
      const sample = (): TopSample => takeSample(observatory, node, options.all === true)
      await waitForFirstReport(observatory, node, options, signal)
      if (process.stdout.isTTY === true && options.json !== true && options.once !== true) {
        await showOnScreen(cliNode, target, sample, options, signal)
      } else {
        await print(cliNode, node, sample, options, signal)
      }
    }
    return withCliNode(target, options, show, { mesh: options.all === true, signal })
  })
}

/**
 * Resolves when the node has sent two reports, which are needed to compute rates, when it refuses to report, or after
 * the timeout. In the last two cases, the table shows why data is missing.
 */
async function waitForFirstReport(
  observatory: Observatory,
  node: string,
  { timeout }: TopOptions,
  signal: AbortSignal,
): Promise<void> {
  const sections = ['overview', 'nodes', 'links'] as const
  // Stay subscribed until the command exits, so that the observatory keeps polling every second.
  observatory.follow(() => {}, sections)

  const hasAnswered = (): boolean => {
    const seen = observatory.section('nodes').nodes.find(({ name }) => name === node)
    const links = observatory.section('links').links.filter(({ from }) => from === node)
    // BEAM nodes never report traffic.
    const hasRates =
      seen?.runtime !== 'typescript' || links.every(({ state, traffic }) => state !== 'connected' || traffic !== null)
    const state = seen?.answer.state
    return state === 'refused' || state === 'invalid' || (state === 'answers' && hasRates)
  }

  await waitForObservation(observatory, sections, hasAnswered, { timeout, signal })
}

/** Prints a table, or a line of JSON, at each interval until the connection is lost. */
async function print(
  cliNode: TsunagiNode,
  node: string,
  sample: () => TopSample,
  options: TopOptions,
  signal: AbortSignal,
): Promise<void> {
  for (;;) {
    const seen = sample()
    if (!cliNode.nodes().includes(node)) {
      throw new TsunagiError('ERR_NOCONNECTION', `${node}: the connection was lost`)
    }
    report(options, seen, asText(seen, options))
    if (options.once === true) return
    await pause(options.interval, signal)
  }
}

function asText(seen: TopSample, { sort, all = false }: TopOptions): string {
  const paint = paintFor(process.stdout)
  const width = process.stdout.isTTY === true ? process.stdout.columns : Number.POSITIVE_INFINITY
  const lines = table(seen.links, { sort, reverse: false, marked: false, from: all, width, now: seen.at, paint })
  const busiest = busiestLines(seen.busiest, width)
  return [`${formatLocalTime(seen.at)}  ${summary(seen)}`, ...lines, ...busiest, ''].join('\n')
}

const HELP = 'q quit  p pause  s sort  r reverse  ↑↓ scroll'

/** Shows the table full screen until `q` or Ctrl-C. Reconnects to `target`, which may have a port, if necessary. */
async function showOnScreen(
  cliNode: TsunagiNode,
  target: string,
  sample: () => TopSample,
  options: TopOptions,
  signal: AbortSignal,
): Promise<void> {
  const paint = paintFor(process.stdout)
  const layout = { sort: options.sort, reverse: false, marked: true, from: options.all === true, paint }
  let paused = false
  let seen = sample()

  const draw = (): void => {
    const { width } = screen
    const now = paused ? seen.at : Date.now()
    const [titles = '', ...rows] = table(seen.links, { ...layout, width, now })
    const lost = cliNode.nodes().includes(seen.node) ? '' : ' – disconnected, reconnecting'
    const title = `${summary(seen)}${lost}${paused ? ' – paused' : `, every ${options.interval / 1000} s`}`
    screen.draw({
      head: [paint.bold(truncateToWidth(title, width)), '', paint.inverse(titles.padEnd(width))],
      body: rows.length === 0 ? [paint.dim('no connections')] : rows,
      foot: ['', ...busiestLines(seen.busiest, width), paint.dim(truncateToWidth(HELP, width))],
    })
  }

  using screen = new Screen(draw, {
    p: () => {
      paused = !paused
    },
    s: () => {
      layout.sort = SORT_COLUMNS[(SORT_COLUMNS.indexOf(layout.sort) + 1) % SORT_COLUMNS.length] as SortColumn
    },
    r: () => {
      layout.reverse = !layout.reverse
    },
    up: () => screen.scroll(-1),
    down: () => screen.scroll(1),
  })

  const ended = AbortSignal.any([signal, screen.quit])
  let lastAttemptAt = systemClock.now()
  while (!ended.aborted) {
    if (!paused) seen = sample()
    draw()
    await pause(options.interval, ended).catch(() => {})
    if (ended.aborted || cliNode.nodes().includes(seen.node) || systemClock.now() - lastAttemptAt < 1000) continue
    lastAttemptAt = systemClock.now()
    cliNode.connect(target, { timeout: options.timeout }).catch(() => {})
  }
}
