import { processFields, REPORT_LIMITS, reason, roleShape, topicFields } from './report.ts'
import { choice, count, fields, flag, list, maybe, number, type Shaped, text } from './shape.ts'

/** The maximum length of a request, in characters. */
export const MAX_REQUEST_LENGTH = 4 * 1024

/** The optional parts of a report. */
export const PARTS = ['topologies', 'processes', 'pubsubs', 'stores', 'samples', 'calls'] as const
export type Part = (typeof PARTS)[number]

/** A request for a report. */
export const reportRequest = fields({
  parts: list(PARTS.length, choice(...PARTS)),
  /** The previous report's `run` and the revision of its last event. The next report contains only newer events. */
  run: maybe(text(60)),
  revision: count,
  /** Whether the observatory has listeners. If so, round-trip times are measured more often. */
  watched: flag,
})

/** A store key. Values are never exposed. */
export const keyFields = {
  key: text(4096),
  /** The encoded size of the value. */
  bytes: count,
  version: text(400),
  staleAt: maybe(count),
  expiresAt: maybe(count),
}

export const childFields = {
  /** The child's ID or name, or an empty string if it has neither. */
  id: text(255),
  pid: maybe(text(60)),
  type: choice('worker', 'supervisor'),
  state: choice('running', 'restarting', 'stopped'),
  /** The number of crashes, and the reason for the last crash. */
  crashes: count,
  reason: maybe(reason),
}

/** A supervisor and its children. */
export const supervisorFields = {
  /** The pid as printed on its own node. */
  pid: text(60),
  name: maybe(text(255)),
  /** The restart strategy, such as `one_for_one`. This field and the restart fields are null on BEAM nodes. */
  strategy: maybe(text(60)),
  /** Restarts in the last `maxSeconds`. The supervisor gives up when this exceeds `maxRestarts`. */
  restarts: maybe(count),
  maxRestarts: maybe(count),
  maxSeconds: maybe(count),
  childCount: count,
}

export const topicViewFields = {
  ...topicFields,
  /** Subscribers by node, highest first. */
  nodes: list(REPORT_LIMITS.names, fields({ node: text(255), subscribers: count })),
}

/** A search result from one node. */
export const hitFields = {
  kind: choice('process', 'topic', 'key', 'actor'),
  /** For an actor, its id. */
  name: text(4096),
  /** The pub/sub, the store or the actor's class; null for processes. */
  of: maybe(text(255)),
  /** The node that runs an actor; null if it is stopped or its host is unknown, and for other kinds. */
  host: maybe(text(255)),
}

/** A lock, leader or singleton, with all its holders. */
export const heldRoleFields = {
  /** `lock`, `leader` or `singleton`. */
  kind: text(60),
  name: text(255),
  /** The nodes of the holders; at most 100. */
  nodes: list(REPORT_LIMITS.names, text(255)),
  holders: count,
  /** The lowest `concurrency` among the holders. */
  concurrency: count,
  waiting: count,
}

/** One actor. Its state is never exposed. */
export const actorFields = {
  class: text(200),
  id: text(1024),
  /** The actor's host; null while the actor is stopped. */
  node: maybe(text(255)),
  /** When the alarm is due, in milliseconds since 1970. */
  alarm: maybe(number()),
  /** How often the current alarm has failed. */
  alarmFailures: count,
  /** Null if the actor is stopped or its host did not answer. `method` is null between turns. */
  activity: maybe(fields({ mailbox: count, connections: count, method: maybe(text(255)), runningMs: count })),
}

/** The item schema for each paginated list. A node rejects requests for lists that are newer than its release. */
export const LISTS = {
  processes: fields(processFields),
  names: text(255),
  keys: fields(keyFields),
  topics: fields(topicViewFields),
  supervisors: fields({ ...supervisorFields, children: list(REPORT_LIMITS.children, fields(childFields)) }),
  search: fields(hitFields),
  locks: roleShape,
  roles: fields(heldRoleFields),
  actors: fields(actorFields),
}
export const LIST_NAMES = Object.keys(LISTS) as (keyof typeof LISTS)[]

/** A request for one page of a list. */
export const pageRequest = fields({
  list: choice(...LIST_NAMES),
  store: maybe(text(255)),
  pubsub: maybe(text(255)),
  class: maybe(text(200)),
  id: maybe(text(1024)),
  sort: maybe(choice('mailbox', 'name', 'age')),
  order: maybe(text(60)),
  filter: maybe(text(300)),
  after: maybe(text(4096)),
  limit: maybe(number(1, 500)),
})

/** A request to run an action. */
export const actionRequest = fields({
  action: choice('ping', 'connect', 'disconnect', 'reconnect', 'refresh', 'pause', 'resume'),
  peer: maybe(text(255)),
  topology: maybe(text(200)),
  /** The user, for the journal and the log. */
  by: text(300),
})

export const actionResultFields = {
  ok: flag,
  /** The result, such as `b@host answered in 0.8 ms`, or the error message. */
  text: text(500),
  /** The error code, if any. */
  code: maybe(text(60)),
}

export type ReportRequest = Shaped<typeof reportRequest>
export type PageRequest = Shaped<typeof pageRequest>
export type ActionRequest = Shaped<typeof actionRequest>
