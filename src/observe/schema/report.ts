import { LATENCY_BOUNDS_MS } from '../../base/latency-histogram.ts'
import { MAX_MEASURED_METHODS } from '../../calls/protocol/call-stats.ts'
import {
  byName,
  choice,
  count,
  date,
  type Fields,
  fields,
  flag,
  list,
  maybe,
  number,
  type ReportShape,
  type Shaped,
  text,
  time,
  truncate,
} from './shape.ts'

/**
 * The protocol version of the requests and responses in this file. Adding a field does not change the version, but
 * changing the meaning of a field does.
 */
export const REPORT_VERSION = 1

/** The maximum length of a response, in characters. */
export const MAX_RESPONSE_LENGTH = 2 * 1024 * 1024
/** The maximum number of entries in each part of a report. The shapes drop the rest. */
export const REPORT_LIMITS = {
  links: 1000,
  topologies: 20,
  names: 100,
  registered: 50,
  processes: 20,
  pubsubs: 20,
  topics: 100,
  stores: 20,
  functions: 100,
  roles: 100,
  queues: 100,
  events: 200,
  samples: 120,
  departures: 200,
  refusals: 20,
  failures: 50,
  mailboxes: 10,
  busiest: 5,
  supplies: 20,
  losses: 20,
  relapses: 50,
  conditions: 50,
  actorClasses: 100,
  slowActors: 10,
  callTargets: 500,
  supervisors: 200,
  children: 100,
  /** The number of processes or topics scanned to find the top entries. */
  scan: 20_000,
} as const

/** The maximum length of a reason, in characters. */
const MAX_REASON_LENGTH = 300
/** The maximum length of a reason with its remedy, which may name several directories. */
export const MAX_EXPLANATION_LENGTH = 1500

/** Truncates a reason to the maximum length allowed in a report. */
export function truncateReason(given: string): string {
  return truncate(given, MAX_REASON_LENGTH)
}

const nodeName = text(255)
export const reason = text(MAX_REASON_LENGTH)

// The exported field tables also define the public types in `view.ts`.

export const trafficFields = { bytesIn: count, bytesOut: count, messagesIn: count, messagesOut: count }

export const rttFields = { last: count, p50: count, p99: count }

export const linkErrorFields = {
  /** `ERR_CONNECT_…`, or the reason a link was lost: `net_tick_timeout`. */
  code: text(60),
  reason,
  at: maybe(time),
}

export const linkTlsFields = {
  protocol: text(30),
  cipher: maybe(text(60)),
  /** The names in the peer's certificate; empty if it presented none. */
  names: list(20, text(200)),
  expires: maybe(date),
}

export const linkFields = {
  to: nodeName,
  /**
   * `connected`: established. `connecting`: an attempt is in progress. `waiting`: backing off before the next attempt.
   * `barred`: disconnected manually. `idle`: the node is known, but nothing requires a connection to it.
   */
  state: choice('connected', 'connecting', 'waiting', 'barred', 'idle'),
  /** When the connection was established; null if it is down. */
  upSince: maybe(time),
  address: maybe(text(100)),
  /** The reasons for keeping the connection open, such as `connectTo`, `mesh` or `topology:app`. At most 20. */
  wantedBy: list(20, text(100)),
  /** When the next connection attempt is due. */
  retryAt: maybe(time),
  /** Bytes waiting to be sent. */
  queuedBytes: maybe(count),
  /** Whether the queue is above its high-water mark: `send` returns false. */
  full: flag,
  /** When `to` stopped answering pings; null if it is responding. */
  silentSince: maybe(time),
}

const link = fields({
  ...linkFields,
  ours: flag,
  /** Whether the other end of the connection is on the same machine; null if it is down, or if that is unknown. */
  isLocal: maybe(flag),
  hidden: maybe(flag),
  dialled: maybe(flag),
  ups: count,
  error: maybe(fields(linkErrorFields)),
  totals: maybe(fields(trafficFields)),
  rtt: maybe(fields(rttFields)),
  /** When the connection last proved to work. Null if it is not pinged. */
  verifiedAt: maybe(time),
  tls: maybe(fields({ ...linkTlsFields, subject: maybe(text(200)) })),
})

export const loopDelayFields = {
  /** Timer delay in milliseconds over the last few seconds. */
  p50: count,
  p99: count,
  max: count,
}

export const osFields = {
  host: text(255),
  platform: text(30),
  release: text(100),
  arch: text(30),
  cpus: count,
  pid: count,
}

const node = fields({
  name: nodeName,
  versions: byName(10, 30, text(60)),
  visible: flag,
  startedAt: time,
  creation: count,
  /** Totals since the process started, in milliseconds. */
  cpuTime: count,
  busyTime: count,
  idleTime: count,
  loopDelay: maybe(fields(loopDelayFields)),
  memory: fields({ rss: count, heapUsed: count, heapTotal: count, external: count }),
  processes: fields({ count, names: count, mailbox: maybe(count) }),
  os: fields(osFields),
  listening: maybe(fields({ host: text(255), port: number(0, 65535), tls: flag })),
  servesEpmd: flag,
  certificates: list(10, fields({ subject: text(200), validFrom: maybe(date), expires: date, use: text(20) })),
  actions: flag,
})

export const topologyFields = {
  name: text(200),
  /** The strategy name, such as `dns`. */
  strategy: text(100),
  /** `pull`: the strategy is queried at each interval. `push`: it reports changes itself. */
  mode: choice('pull', 'push'),
  state: choice('running', 'paused'),
  /** The lookup interval in milliseconds; null if the topology looks up nodes only on request. */
  interval: maybe(count),
  /** When the last successful lookup finished. */
  refreshedAt: maybe(time),
  /** When the next lookup is due; null if the topology is paused or its strategy pushes. */
  nextAt: maybe(time),
  /** `found`, `connected` and `missing` list at most 100 nodes each; `counts` has the full numbers. */
  found: list(REPORT_LIMITS.names, nodeName),
  connected: list(REPORT_LIMITS.names, nodeName),
  /** Found but not connected. */
  missing: list(REPORT_LIMITS.names, fields({ node: nodeName, reason: maybe(reason) })),
  counts: fields({ found: count, connected: count, missing: count }),
  /** Errors from the last lookup, if it failed fully or partially; at most 10. */
  errors: list(10, reason),
  /** Results that are not valid node names; at most 10. */
  rejected: list(10, fields({ value: text(200), reason })),
}

export const processFields = {
  /** The pid as printed on its own node, such as `<0.12.0>`. */
  pid: text(60),
  name: maybe(text(255)),
  /** `service`: an internal process of the node. */
  kind: choice('process', 'server', 'supervisor', 'service'),
  mailboxLength: count,
  mailboxBytes: count,
  /** Messages dropped because the mailbox was full. */
  dropped: count,
  /** Linked processes. */
  links: count,
  /** The number of processes that this process monitors, and the number that monitor it. */
  monitors: count,
  monitoredBy: count,
  startedAt: time,
  trapExit: flag,
}

export const processesFields = {
  /** Running processes. */
  count,
  /** Registered names in alphabetical order; at most 50. */
  names: list(REPORT_LIMITS.registered, text(255)),
  nameCount: count,
}

const processes = fields({ ...processesFields, top: list(REPORT_LIMITS.processes, fields(processFields)) })

export const topicFields = {
  topic: text(300),
  /** Whether the topic is a pattern, such as `sensor:*`. */
  pattern: flag,
  subscribers: count,
}

const pubsub = fields({
  name: text(255),
  engine: text(60),
  subscriptions: count,
  topics: count,
  /** Totals since the pub/sub was opened. */
  published: count,
  received: count,
  delivered: count,
  droppedBy: byName(20, 60, count),
  retained: fields({ topics: count, bytes: count }),
  top: list(REPORT_LIMITS.topics, fields(topicFields)),
})

/** A lock, leader or singleton that a node holds. */
export const roleFields = {
  /** `lock`, `leader` or `singleton`. */
  kind: text(60),
  name: text(255),
  node: nodeName,
  /** The number of candidates waiting to take over. */
  waiting: count,
  /** The fencing token, which increases with each new holder. */
  fence: count,
}

export const roleShape = fields({ ...roleFields, concurrency: maybe(count) })

export const storeStatusFields = {
  role: choice('loader', 'follower', 'recovering', 'joining', 'closed'),
  loader: maybe(nodeName),
  epoch: count,
  /** The last write applied on this node. */
  sequence: count,
  size: count,
}

export const storeCountFields = {
  /** Totals since the store was opened on this node. */
  hits: count,
  misses: count,
  stale: count,
  computed: count,
  failed: count,
}

/** A BullMQ queue and the number of its jobs in each state. */
export const queueFields = {
  name: text(255),
  isPaused: flag,
  waiting: count,
  active: count,
  delayed: count,
  completed: count,
  failed: count,
}

const store = fields({
  name: text(255),
  engine: text(60),
  /** The server that holds the data, without credentials. Null for the mesh. */
  server: maybe(reason),
  /** The `keep` option. With `none`, `size` is 0. */
  keep: maybe(text(10)),
  ...storeStatusFields,
  /** The keys that hold the state of services, such as queues. `size` leaves them out. */
  serviceKeys: maybe(count),
  members: list(REPORT_LIMITS.names, nodeName),
  /** See `EngineStatus.voters`. */
  voters: maybe(list(REPORT_LIMITS.names, fields({ node: nodeName, machine: text(60), isConnected: flag }))),
  counts: fields(storeCountFields),
  functions: list(
    REPORT_LIMITS.functions,
    fields({
      name: text(255),
      version: text(60),
      hash: text(100),
      state: choice('loading', 'ready', 'refused'),
      error: maybe(reason),
    }),
  ),
  functionCount: count,
  /** Why the store rejects writes, which the embedded engine follows with the remedy. Null if it accepts them. */
  missing: maybe(text(MAX_EXPLANATION_LENGTH)),
  /** Set if this node's copy has failed with `ERR_STORE_SPLIT`. */
  isSplit: maybe(flag),
  /** Set while the store cannot write to its directory. `code` is the system's, such as `ENOSPC`. */
  diskError: maybe(fields({ directory: reason, code: text(30) })),
  roles: list(REPORT_LIMITS.roles, roleShape),
  roleCount: count,
  /** Null unless this node serves the store's queues. */
  queues: maybe(list(REPORT_LIMITS.queues, fields(queueFields))),
  /** Connected nodes that have an incompatible store with the same name. */
  excluded: maybe(list(10, fields({ node: nodeName, reason }))),
})

export const eventFields = {
  /** When the event first occurred. */
  at: time,
  /** When the event last occurred. */
  lastAt: time,
  /** The number of occurrences. */
  count,
  kind: choice(
    'node-up',
    'node-down',
    'dial-failed',
    'accept-failed',
    'send-failed',
    'topology',
    'discovery-failed',
    'pubsub',
    'store',
    'certificate',
    'standstill',
    'action',
    'observe',
  ),
  severity: choice('info', 'good', 'warning', 'error'),
  /** The first node the event is about, if any. */
  peer: maybe(nodeName),
  /** A description, such as `b@host is down`. */
  text: text(300),
  /** The cause, such as `net_tick_timeout` or an error message. */
  reason: maybe(reason),
}

const event = fields({
  ...eventFields,
  /** Unique within one run of the node. */
  id: count,
  /** Increases with each new or changed event. */
  revision: count,
})

/** Describes how the last connection to a now disconnected node closed. */
const departure = fields({
  node: nodeName,
  at: time,
  /**
   * Whether the disconnect was intentional: the peer shut down gracefully, this node disconnected it, or an operator
   * dismissed the loss.
   */
  left: flag,
  /** The disconnect reason, such as `connection_closed` or `net_tick_timeout`. */
  reason,
  /** Whether the peer was a Tsunagi node. BEAM nodes do not announce a graceful shutdown. */
  ours: flag,
  hidden: flag,
  /** When data was last received from the node. */
  heardAt: maybe(time),
})

/** A node whose connection attempts this node rejects. */
const refusal = fields({ node: nodeName, at: time, reason })

/** See `ChildFailure` in `supervisor/failures.ts`. */
const failure = fields({
  supervisor: text(255),
  child: text(255),
  reason,
  crashes: count,
  firstAt: time,
  lastAt: time,
  gaveUp: flag,
})

/** A process with unread messages. */
const mailbox = fields({ process: text(255), messages: count })

/** A server and the 99th percentile latency of its recent calls, in milliseconds. */
const server = fields({ server: text(300), p99: count, calls: count })

/** The number of broadcasts per second from this node to a topic. */
const topicRate = fields({ pubsub: text(255), topic: text(300), rate: count })

export const supplyFields = {
  /** `heap`: the V8 heap. `container`: the cgroup's memory. `machine`: system memory. `disk`: disk space. */
  kind: text(30),
  /** The disk's mount point; empty for memory. */
  path: text(300),
  used: count,
  limit: count,
}

const condition = fields({
  kind: reason,
  subject: reason,
  message: reason,
  reason: maybe(reason),
  advice: reason,
  level: text(30),
  peer: maybe(reason),
  /** See `BuiltInCondition`. */
  about: maybe(list(10, reason)),
  since: time,
})

/** Health data that the node collects continuously about itself and its connections. See `report/vitals.ts`. */
const vitals = fields({
  /** When the node's wall clock was last reset, or when the node started if it never was. */
  clockSetAt: time,
  /** The start time of each ongoing condition: `slow`, `mailbox PROCESS`, `full NODE`, `distant NODE`, `store NAME`. */
  onsets: byName(50, 320, time),
  supplies: list(REPORT_LIMITS.supplies, fields(supplyFields)),
  shortages: list(REPORT_LIMITS.supplies, fields({ ...supplyFields, full: flag, since: time, fullAt: maybe(time) })),
  losses: list(
    REPORT_LIMITS.losses,
    fields({ pubsub: text(255), cause: text(60), topic: maybe(reason), messages: count, firstAt: time, lastAt: time }),
  ),
  relapses: list(
    REPORT_LIMITS.relapses,
    fields({
      kind: text(30),
      subject: text(300),
      node: nodeName,
      times: count,
      firstAt: time,
      lastAt: time,
      until: time,
    }),
  ),
  /** See `node.conditions`. */
  conditions: list(REPORT_LIMITS.conditions, condition),
  /** The conditions that are not problems. */
  notices: list(REPORT_LIMITS.conditions, condition),
  /** See `Blocking`. `since` is null while the event loop is healthy. */
  blocking: fields({ longestMs: count, share: number(0, 1), since: maybe(time) }),
})

/** The values in a sample that the charts show. */
export const METRICS = [
  'bytesIn',
  'bytesOut',
  'messagesIn',
  'messagesOut',
  'loopDelay',
  'utilisation',
  'cpu',
  'memory',
  'heap',
  'processes',
  'mailbox',
  'queued',
  'rtt',
] as const

/** The metrics of the last few seconds before `at`. */
const sample = fields({ at: time, values: byName(20, 20, number()) })

const origin = {
  version: number(REPORT_VERSION, REPORT_VERSION),
  /** On the sender's clock. All other timestamps are converted to the receiver's clock when the report is parsed. */
  at: date,
  /** A random ID that changes each time the node starts. */
  run: text(60),
}

/** The load on an actor class. A turn is one run of a method, a hook or an exclusive function. */
export const actorLoadFields = {
  /** Live actors. */
  actors: count,
  /** A total in a report, and turns per second in a view. */
  turns: count,
  /** Calls waiting in mailboxes. */
  queued: count,
  /** Tasks that are running. */
  runningTasks: count,
  /** Tasks whose last attempt has failed. */
  failingTasks: count,
}

export const slowActorFields = { class: text(200), id: text(200), method: text(200), durationMs: count }

const actors = fields({
  classes: list(REPORT_LIMITS.actorClasses, fields({ name: text(200), ...actorLoadFields })),
  slowest: list(REPORT_LIMITS.slowActors, fields(slowActorFields)),
})

/** The calls to each target during the last `seconds`. See `RecentCalls`. */
function recentCalls<const Own extends Record<string, ReportShape<unknown>>>(max: number, own: Own) {
  const outcomes = { ok: count, expected: count, error: count, canceled: count }
  const latencies = { latency: list(LATENCY_BOUNDS_MS.length + 1, count), totalMs: count }
  const target = fields({ module: text(255), method: text(255), ...outcomes, ...latencies, ...own })
  return fields({ seconds: count, targets: list(max, target) })
}

/** The report header. It is parsed first, because the clock offset is needed to parse the rest. */
export const reportOrigin = fields(origin)

/**
 * A node's report about itself. Parts that were not requested are null.
 *
 * Nodes of different minor versions exchange reports, and reject a report that contains an unknown value. To stay
 * compatible, add new information as a new `maybe` field, which older nodes omit and ignore. Never add a value to a
 * `choice`.
 */
export const reportShape = fields({
  ...origin,
  node,
  links: list(REPORT_LIMITS.links, link),
  linkCount: count,
  topologies: maybe(list(REPORT_LIMITS.topologies, fields(topologyFields))),
  processes: maybe(processes),
  pubsubs: maybe(list(REPORT_LIMITS.pubsubs, pubsub)),
  stores: maybe(list(REPORT_LIMITS.stores, store)),
  events: list(REPORT_LIMITS.events, event),
  departures: list(REPORT_LIMITS.departures, departure),
  refusals: list(REPORT_LIMITS.refusals, refusal),
  failures: list(REPORT_LIMITS.failures, failure),
  mailboxes: list(REPORT_LIMITS.mailboxes, mailbox),
  servers: list(REPORT_LIMITS.busiest, server),
  topicRates: list(REPORT_LIMITS.busiest, topicRate),
  samples: maybe(list(REPORT_LIMITS.samples, sample)),
  vitals,
  actors,
  /** See `MethodCounts` and `ResponseCounts`. */
  calls: maybe(recentCalls(MAX_MEASURED_METHODS + 1, { isActor: flag, rejected: count })),
  responses: recentCalls(REPORT_LIMITS.callTargets, { kind: text(30), timeout: count }),
})

export type Report = Shaped<typeof reportShape>
export type NodeReport = Shaped<typeof node>
export type LinkReport = Shaped<typeof link>
export type TopologyReport = Fields<typeof topologyFields>
export type ProcessesReport = Shaped<typeof processes>
export type PubSubReport = Shaped<typeof pubsub>
export type StoreReport = Shaped<typeof store>
export type EventReport = Shaped<typeof event>
export type Sample = Shaped<typeof sample>
export type DepartureReport = Shaped<typeof departure>
export type RefusalReport = Shaped<typeof refusal>
export type FailureReport = Shaped<typeof failure>
export type MailboxReport = Shaped<typeof mailbox>
export type ServerReport = Shaped<typeof server>
export type VitalsReport = Shaped<typeof vitals>
export type TopicRateReport = Shaped<typeof topicRate>
export type ConditionReport = Shaped<typeof condition>
