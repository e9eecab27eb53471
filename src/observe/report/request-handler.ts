import { inspectActor } from '../../actors/node-actors.ts'
import { errorMessage, OptionError, TsunagiError } from '../../base/errors.ts'
import type { ProcessInfo } from '../../erlang/process/process-info.ts'
import type { Child } from '../../erlang/process/supervisor/children.ts'
import { childKey } from '../../erlang/process/supervisor/options.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Store } from '../../store/store.ts'
import type {
  ActionResult,
  ActorView,
  ChildView,
  KeyView,
  LockView,
  Page,
  SearchHit,
  SupervisorView,
} from '../schema/observatory.ts'
import { MAX_RESPONSE_LENGTH, REPORT_LIMITS, truncateReason } from '../schema/report.ts'
import {
  type ActionRequest,
  actionRequest,
  MAX_REQUEST_LENGTH,
  type PageRequest,
  pageRequest,
  reportRequest,
} from '../schema/requests.ts'
import { type ReportShape, truncate } from '../schema/shape.ts'
import type { ProcessView, TopicView } from '../schema/view.ts'
import { formatPid, isInternalProcess, shownNames } from './backlogs.ts'
import type { WallTime } from './meters.ts'
import type { ObservedNode } from './observed-node.ts'
import { getReporter, processReport, type Reporter, topTopics } from './reporter.ts'

/**
 * Handles a request from a peer. Both the request and the response are JSON strings.
 *
 * @throws TypeError, SyntaxError for an invalid request; TsunagiError `ERR_LIMIT` if the response is too long
 */
export async function handleRequest(
  node: ObservedNode,
  actions: boolean,
  kind: string,
  json: string,
  peer: string,
): Promise<string> {
  if (json.length > MAX_REQUEST_LENGTH * 2) throw new TypeError('the request is too long')
  const reporter = getReporter(node)
  reporter.actions = actions
  const answer = JSON.stringify(await dispatchRequest(reporter, kind, json, peer))
  if (answer.length > MAX_RESPONSE_LENGTH) throw new TsunagiError('ERR_LIMIT', 'the response is too long')
  return answer
}

function dispatchRequest(reporter: Reporter, kind: string, json: string, peer: string): unknown {
  const read = <T>(shape: ReportShape<T>): T => shape(JSON.parse(json), '')
  if (kind === 'report') return reporter.report(read(reportRequest))
  if (kind === 'page') return getPage(reporter.node, read(pageRequest), reporter.times)
  const request = read(actionRequest)
  return runAction(reporter, { ...request, by: `${request.by} at ${peer}` })
}

/** Runs an action on this node, and records it in the journal and the log. */
export async function runAction(reporter: Reporter, request: ActionRequest): Promise<ActionResult> {
  const { action, by, peer } = request
  const { journal, node } = reporter
  let result: ActionResult
  try {
    result = { ok: true, text: await executeAction(node, request), code: null }
  } catch (error) {
    const code = error instanceof TsunagiError ? error.code : null
    result = { ok: false, text: truncateReason(errorMessage(error)), code }
  }

  journal.add({
    kind: 'action',
    severity: result.ok ? 'info' : 'warning',
    peer,
    text: `${by}: ${action} ${peer ?? request.topology ?? ''}`,
    reason: result.text,
  })

  internalsOf(node).logger.info({ ...request, ok: result.ok }, `${by}: ${action}: ${result.text}`)
  return result
}

async function executeAction(node: ObservedNode, { action, peer, topology: name }: ActionRequest): Promise<string> {
  if (action === 'refresh' || action === 'pause' || action === 'resume') {
    const topology = node.topologies().find((it) => it.name === name)
    if (topology === undefined) {
      throw new TsunagiError('ERR_INVALID_OPTION', `${node.name} has no topology ${JSON.stringify(name)}`)
    }
    if (action === 'refresh') {
      const { connected, found } = await topology.refresh({ timeout: 10_000 })
      return `found ${found.length}, connected ${connected.length}`
    }
    topology[action]()
    return `${topology.name} is ${topology.state}`
  }

  if (peer === null) throw new TsunagiError('ERR_INVALID_OPTION', 'peer: expected the name of a node')
  if (action === 'ping') {
    const { clock } = internalsOf(node)
    const startedAt = clock.now()
    if ((await node.ping(peer)) === 'pong') return `${peer} answered in ${(clock.now() - startedAt).toFixed(1)} ms`
    throw node.lastError(peer) ?? new TsunagiError('ERR_TIMEOUT', `${peer} did not answer`)
  }

  if (action !== 'connect') await node.disconnect(peer)
  if (action === 'disconnect') return `${peer} is disconnected and will not be reconnected automatically`
  await node.connect(peer)
  return `${peer} is connected`
}

/** Returns one page of a list on this node. @throws OptionError if the store or pub/sub is not open on this node */
export async function getPage(node: ObservedNode, request: PageRequest, times: WallTime): Promise<Page<unknown>> {
  const limit = request.limit ?? 100
  const filter = request.filter?.toLowerCase()
  switch (request.list) {
    case 'processes':
      return processPage(node, times, limit, filter, request.sort ?? 'mailbox')
    case 'names':
      return namePage(shownNames(node), request)
    case 'keys':
      return keyPage(node, request, limit)
    case 'topics':
      return topicPage(node, request, limit, filter)
    case 'supervisors':
      return supervisorPage(node, limit)
    case 'search':
      return searchPage(node, request.filter ?? '', limit)
    case 'locks':
      return lockPage(node, request, limit)
    case 'actors':
      return actorPage(node, request)
  }
}

function lockPage(node: ObservedNode, { store, filter }: PageRequest, limit: number): Page<LockView> {
  const all = findStore(node, store).roles.filter(({ name }) => name.startsWith(filter ?? ''))
  const items = all.sort((a, b) => b.waiting - a.waiting).slice(0, limit)
  return { items, total: all.length, more: all.length > limit }
}

async function actorPage(node: ObservedNode, request: PageRequest): Promise<Page<ActorView>> {
  const actor = await inspectActor(node, request.class ?? '', request.id ?? '')
  const items = actor === undefined ? [] : [actor]
  return { items, total: items.length, more: false }
}

function findStore(node: ObservedNode, name: string | null): Store {
  const store = node.stores().find((it) => it.name === name)
  if (store !== undefined) return store
  throw new OptionError('store', name, `the name of a store open on ${node.name}`)
}

function supervisorPage(node: ObservedNode, limit: number): Page<SupervisorView> {
  const all = [...internalsOf(node).processes.supervisors(REPORT_LIMITS.scan)]
  const items = all.slice(0, Math.min(limit, REPORT_LIMITS.supervisors)).map((info): SupervisorView => {
    const { maxRestarts, maxSeconds, name = null, pid, restarts, strategy } = info
    const children = [...info.children]
    return {
      pid: formatPid(pid),
      name,
      strategy,
      restarts,
      maxRestarts,
      maxSeconds,
      children: children.slice(0, REPORT_LIMITS.children).map(childView),
      childCount: children.length,
    }
  })

  return { items, total: all.length, more: all.length > items.length }
}

function childView({ crashes, lastReason, pid, process, restarting, spec: { id, spawn, type } }: Child): ChildView {
  return {
    id: truncate(id === undefined ? (spawn.name ?? '') : childKey(id), 255),
    pid: pid === undefined ? null : formatPid(pid),
    type,
    state: restarting ? 'restarting' : process?.ended === false ? 'running' : 'stopped',
    crashes,
    reason: lastReason === undefined ? null : truncateReason(lastReason),
  }
}

/** The maximum number of keys that one search scans in each store. */
const MAX_SCANNED_KEYS = 20_000

async function searchPage(node: ObservedNode, wanted: string, limit: number): Promise<Page<Omit<SearchHit, 'node'>>> {
  const text = wanted.toLowerCase()
  const hits: Omit<SearchHit, 'node'>[] = []
  const has = (name: string): boolean => name.toLowerCase().includes(text)
  for (const name of shownNames(node)) if (has(name)) hits.push({ kind: 'process', name, of: null })
  for (const pubsub of node.pubsubs()) {
    for (const { topic } of topTopics(pubsub, limit, text)) hits.push({ kind: 'topic', name: topic, of: pubsub.name })
  }

  for (const store of node.stores()) {
    const { keys } = await store.findKeys({ filter: wanted, limit, scan: MAX_SCANNED_KEYS })
    for (const { key } of keys) hits.push({ kind: 'key', name: key, of: store.name })
  }

  // Move exact matches to the front. The sort is stable, so the remaining order is preserved.
  hits.sort((a, b) => Number(b.name === wanted) - Number(a.name === wanted))
  return { items: hits.slice(0, limit), total: null, more: hits.length > limit }
}

function processPage(
  node: ObservedNode,
  times: WallTime,
  limit: number,
  filter: string | undefined,
  sort: 'mailbox' | 'name' | 'age',
): Page<ProcessView> {
  // A survey returns the processes with the longest mailboxes. Any other order or a filter needs more candidates.
  const internalCount = node.registered().length - shownNames(node).length
  const top = filter === undefined && sort === 'mailbox' ? limit + internalCount : 5000
  const survey = node.survey({ top, scan: REPORT_LIMITS.scan })
  const matches = survey.top.filter((info) => !isInternalProcess(info) && searchText(info).includes(filter ?? ''))
  if (sort === 'name') matches.sort((a, b) => compare(a.name ?? '\uffff', b.name ?? '\uffff'))
  if (sort === 'age') matches.sort((a, b) => b.age - a.age)
  const total = filter === undefined ? node.counts.processes - internalCount : survey.whole ? matches.length : null
  const items = matches.slice(0, limit).map((info) => processReport(info, times))
  return { items, total, more: total === null || total > items.length }
}

function searchText({ pid, name }: ProcessInfo): string {
  return `${name ?? ''} ${pid}`.toLowerCase()
}

function compare(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

/** @param all the names, already sorted */
export function namePage(all: readonly string[], { filter, limit }: PageRequest): Page<string> {
  const wanted = filter?.toLowerCase() ?? ''
  const names = all.filter((name) => name.toLowerCase().includes(wanted))
  const items = names.slice(0, limit ?? 100)
  return { items, total: names.length, more: names.length > items.length }
}

async function keyPage(
  node: ObservedNode,
  { store: name, after, filter }: PageRequest,
  limit: number,
): Promise<Page<KeyView>> {
  const store = findStore(node, name)

  // An unfiltered first page is only a preview, so a bounded scan is enough.
  const scan = filter === null && after === null ? MAX_SCANNED_KEYS : undefined
  const page = await store.findKeys({ limit, after: after ?? undefined, filter: filter ?? undefined, scan })
  const items = page.keys.map(({ key, bytes, version, staleAt, expiresAt }) => ({
    key,
    bytes,
    version: version.toString(),
    staleAt: staleAt ?? null,
    expiresAt: expiresAt ?? null,
  }))

  const total = page.whole && after === null ? items.length + page.more : null
  return { items, total, more: page.more > 0 || !page.whole }
}

function topicPage(
  node: ObservedNode,
  { pubsub: name }: PageRequest,
  limit: number,
  filter: string | undefined,
): Page<TopicView> {
  const pubsub = node.pubsubs().find((it) => it.name === name)
  if (pubsub === undefined) throw new OptionError('pubsub', name, `the name of a pub/sub open on ${node.name}`)
  const topics = topTopics(pubsub, REPORT_LIMITS.scan, filter)
  const items = topics.slice(0, limit).map((it) => {
    return { ...it, nodes: [{ node: node.name, subscribers: it.subscribers }] }
  })
  return { items, total: topics.length, more: topics.length > limit }
}
