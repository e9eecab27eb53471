import { inspectActor } from '../../actors/node-actors.ts'
import { errorMessage, OptionError, TsunagiError } from '../../base/errors.ts'
import type { ProcessInfo } from '../../erlang/process/process-info.ts'
import type { Child } from '../../erlang/process/supervisor/children.ts'
import { childKey } from '../../erlang/process/supervisor/options.ts'
import { internalsOf } from '../../node/internals.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { ActionResult, ActorView, ChildView, Page, SupervisorView } from '../schema/observatory.ts'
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
import { toPage } from './page-order.ts'
import { findTopics, getReporter, processReport, type Reporter } from './reporter.ts'
import { type Hit, keyPage, lockPage, rolePage, searchStore } from './store-pages.ts'

/** Topics are scanned without yielding to the event loop. */
const MAX_SCANNED_TOPICS = 100_000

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

  const text = `${by}: ${action} ${peer ?? request.topology ?? ''}`
  journal.add({ kind: 'action', severity: result.ok ? 'info' : 'warning', peer, text, reason: result.text })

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
  switch (request.list) {
    case 'processes':
      return processPage(node, request, times, limit)
    case 'names':
      return namePage(shownNames(node), request)
    case 'keys':
      return keyPage(node, request, limit)
    case 'topics':
      return topicPage(node, request, limit)
    case 'supervisors':
      return supervisorPage(node, limit)
    case 'search':
      return searchPage(node, request.filter ?? '', limit)
    case 'locks':
      return lockPage(node, request, limit)
    case 'roles':
      return rolePage(node, request, limit)
    case 'actors':
      return actorPage(node, request)
  }
}

async function actorPage(node: ObservedNode, request: PageRequest): Promise<Page<ActorView>> {
  const actor = await inspectActor(node, request.class ?? '', request.id ?? '')
  const items = actor === undefined ? [] : [actor]
  return { items, total: items.length, more: false }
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

async function searchPage(node: ObservedNode, wanted: string, limit: number): Promise<Page<Hit>> {
  const text = wanted.toLowerCase()
  const names = shownNames(node).filter((name) => name.toLowerCase().includes(text))
  const hits = names.map((name): Hit => ({ kind: 'process', name, of: null, host: null }))
  const gaps: string[] = []
  for (const pubsub of node.pubsubs()) {
    gaps.push(...topicGaps(node, pubsub))
    for (const { topic } of findTopics(pubsub, MAX_SCANNED_TOPICS, text))
      hits.push({ kind: 'topic', name: topic, of: pubsub.name, host: null })
  }

  const pages = await Promise.all(node.stores().map((store) => searchStore(node, store, wanted, limit)))
  hits.push(...pages.flatMap(({ items }) => items))
  gaps.push(...pages.flatMap((page) => page.gaps ?? []))

  // Move exact matches to the front. The sort is stable, so the remaining order is preserved.
  hits.sort((a, b) => Number(b.name === wanted) - Number(a.name === wanted))
  return { items: hits.slice(0, limit), total: null, more: hits.length > limit || pages.some(({ more }) => more), gaps }
}

/** The `order` that each value of `sort` stands for. A survey is already sorted by mailbox. */
const PROCESS_ORDERS = { mailbox: null, name: 'name', age: 'startedAt' } as const

function processPage(node: ObservedNode, request: PageRequest, times: WallTime, limit: number): Page<ProcessView> {
  const filter = request.filter?.toLowerCase() ?? ''
  const order = request.order ?? PROCESS_ORDERS[request.sort ?? 'mailbox']
  // A survey returns the processes with the longest mailboxes. Any other order or a filter needs them all.
  const internalCount = node.registered().length - shownNames(node).length
  const top = filter === '' && order === null ? limit + internalCount : REPORT_LIMITS.scan
  const survey = node.survey({ top, scan: REPORT_LIMITS.scan })
  const matches = survey.top.filter((info) => !isInternalProcess(info) && searchText(info).includes(filter))

  const gaps = survey.whole ? [] : [scanGap(node, REPORT_LIMITS.scan, 'processes')]
  const views = matches.map((info) => processReport(info, times))
  const page = toPage(views, order, limit, gaps)
  const total = filter === '' ? node.counts.processes - internalCount : page.total
  return { ...page, total, more: page.more || (total ?? 0) > page.items.length }
}

function scanGap(node: ObservedNode, scanned: number, what: string): string {
  return truncateReason(`${node.name} searched only its first ${scanned.toLocaleString('en')} ${what}`)
}

function searchText({ pid, name }: ProcessInfo): string {
  return `${name ?? ''} ${pid}`.toLowerCase()
}

/** @param all the names, already sorted */
export function namePage(all: readonly string[], { filter, limit }: PageRequest): Page<string> {
  const wanted = filter?.toLowerCase() ?? ''
  const names = all.filter((name) => name.toLowerCase().includes(wanted))
  const items = names.slice(0, limit ?? 100)
  return { items, total: names.length, more: names.length > items.length }
}

function topicPage(node: ObservedNode, request: PageRequest, limit: number): Page<TopicView> {
  const pubsub = node.pubsubs().find((it) => it.name === request.pubsub)
  if (pubsub === undefined) {
    throw new OptionError('pubsub', request.pubsub, `the name of a pub/sub open on ${node.name}`)
  }

  const topics = findTopics(pubsub, MAX_SCANNED_TOPICS, request.filter?.toLowerCase())
  const page = toPage(topics, request.order, limit, topicGaps(node, pubsub))
  const items = page.items.map((it) => ({ ...it, nodes: [{ node: node.name, subscribers: it.subscribers }] }))
  return { ...page, items }
}

function topicGaps(node: ObservedNode, { name, stats }: PubSub): string[] {
  return stats.topics > MAX_SCANNED_TOPICS ? [scanGap(node, MAX_SCANNED_TOPICS, `topics of ${name}`)] : []
}
