import { SLOW_EVENT_LOOP_MS } from '../../src/observe/report/condition-start-times.ts'
import type { LinkReport, Report } from '../../src/observe/schema/report.ts'

/** Fields of a link that differ from the defaults. */
export type LinkOverrides = Partial<LinkReport> & { readonly to: string }

/** Creates a valid report. */
export function makeReport(
  name: string,
  links: readonly LinkOverrides[],
  { at = 0, loopDelay = 0, listening = true, startedAt = 0, expires, ...more }: MadeOf = {},
): Report {
  return {
    version: 1,
    at,
    run: 'run',
    node: {
      name,
      versions: { tsunagi: '1.2.3' },
      visible: false,
      startedAt,
      creation: 1,
      cpuTime: 0,
      busyTime: 0,
      idleTime: 0,
      loopDelay: { p50: loopDelay, p99: loopDelay, max: loopDelay },
      memory: { rss: 1, heapUsed: 1, heapTotal: 1, external: 1 },
      processes: { count: 1, names: 1, mailbox: 0 },
      os: { host: 'h', platform: 'linux', release: '1', arch: 'x64', cpus: 1, pid: 1 },
      listening: listening ? { host: '127.0.0.1', port: 1, tls: false } : null,
      servesEpmd: false,
      certificates: expires === undefined ? [] : [{ subject: `CN=${name}`, validFrom: null, expires, use: 'both' }],
      actions: false,
    },
    links: links.map(makeLink),
    linkCount: links.length,
    topologies: null,
    processes: null,
    pubsubs: null,
    stores: null,
    events: [],
    departures: [],
    refusals: [],
    failures: [],
    mailboxes: [],
    servers: [],
    topicRates: [],
    samples: null,
    vitals: makeVitals(loopDelay, startedAt),
    actors: { classes: [], slowest: [] },
    calls: null,
    responses: { seconds: 1, targets: [] },
    ...more,
  }
}

interface MadeOf
  extends Partial<
    Pick<Report, 'actors' | 'calls' | 'departures' | 'refusals' | 'failures' | 'mailboxes' | 'stores' | 'vitals'>
  > {
  readonly at?: number
  readonly loopDelay?: number
  readonly startedAt?: number
  readonly listening?: boolean
  readonly expires?: number
}

function makeVitals(longestMs: number, startedAt: number): Report['vitals'] {
  const lists = { supplies: [], shortages: [], losses: [], relapses: [], conditions: [], notices: [] }
  const blocking =
    longestMs > SLOW_EVENT_LOOP_MS ? { longestMs, share: 0.5, since: 1 } : { longestMs: 0, share: 0, since: null }
  return { ...lists, clockSetAt: startedAt, onsets: {}, blocking }
}

function makeLink(link: LinkOverrides): LinkReport {
  return {
    state: 'connected',
    ours: true,
    hidden: true,
    dialled: true,
    upSince: 0,
    address: null,
    wantedBy: [],
    ups: 1,
    retryAt: null,
    error: null,
    totals: null,
    queuedBytes: 0,
    full: false,
    rtt: null,
    silentSince: null,
    isLocal: true,
    verifiedAt: null,
    tls: null,
    ...link,
  }
}
