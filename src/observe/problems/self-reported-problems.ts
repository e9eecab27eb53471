import { formatLocalDate } from '../../base/local-time.ts'
import { isCliNode } from '../../base/node-name.ts'
import { renewalOverdueAt } from '../../erlang/link/tls-certificate.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import { HIGH_LATENCY_MS, MAILBOX_BACKLOG_THRESHOLD } from '../report/condition-start-times.ts'
import type { FailureReport, VitalsReport } from '../schema/report.ts'
import type { CertificateView, ProblemKind } from '../schema/view.ts'
import { diskOf, type Finding, formatSize, isCurrent, type NodeNameFormatter, nodeFinding } from './finding.ts'

/** How long before its expiry a certificate is reported. */
const CERTIFICATE_WARNING_MS = 14 * 24 * 60 * 60_000

/** Finds the problems that nodes report about themselves and their connections. */
export function findSelfReportedProblems(model: ClusterModel, now: number, nameOf: NodeNameFormatter): Finding[] {
  const found: Finding[] = []
  for (const node of model.nodes) {
    if (node.answer.state === 'invalid') found.push(nodeFinding(node, 'invalid', nameOf, node.answer.reason))
    // Skip stale reports, and CLI nodes, whose health is not a cluster problem.
    if (!isCurrent(node) || isCliNode(node.name)) continue
    found.push(...processProblems(node, nameOf), ...linkProblems(node, model, nameOf))
    found.push(...certificateProblems(node, now, nameOf), ...vitalProblems(node, now, nameOf))
  }
  return [...found, ...refusedCertificates(model, now, nameOf)]
}

function* processProblems(node: KnownNode, nameOf: NodeNameFormatter): Iterable<Finding> {
  const { facts, name } = node
  const { failures, mailboxes, topologies } = node.reports
  const at = nameOf(name)
  const on = (kind: ProblemKind, item: string, reason: string, since?: number): Finding => {
    return { kind, subject: `${item} on ${at}`, reason, nodes: [name], item, since }
  }

  for (const failure of failures) {
    const { child, firstAt, gaveUp, lastAt, supervisor } = failure
    if (gaveUp) yield { ...on('gave-up', supervisor, formatCrashes(failure), lastAt), noted: true }
    else if (failure.crashes >= 3) {
      yield { ...on('crashes', child || supervisor, formatCrashes(failure), firstAt), noted: true }
    }
  }

  for (const { grows, messages, process } of mailboxes) {
    if (messages < MAILBOX_BACKLOG_THRESHOLD) continue
    const reason = `${messages.toLocaleString('en')} unread messages${grows ? ', growing' : ''}`
    yield on('mailbox', process, reason, node.reports.conditionStart(`mailbox ${process}`))
  }

  const blocking = node.reports.vitals?.blocking
  if (blocking?.since != null) {
    const { longestMs, share, since } = blocking
    const reason = `blocked ${Math.round(share * 100)}% of the time, for up to ${(longestMs / 1000).toFixed(1)} s`
    yield { ...nodeFinding(node, 'slow', nameOf, reason), since, noted: true }
  }

  for (const topology of topologies) {
    const [reason] = topology.errors
    if (reason !== undefined) {
      const since = topology.refreshedAt ?? facts.startedAt ?? undefined
      yield { ...on('discovery', topology.name, reason, since), subject: `${topology.name} of ${at}` }
    }
  }
}

/** The longest time that a recent ping may have waited for a node's event loop. */
function longestLoopDelayMs(node: KnownNode | undefined): number {
  return Math.max(node?.facts.eventLoop?.max ?? 0, node?.reports.vitals?.blocking.longestMs ?? 0)
}

/** Formats a failure, such as `"no database", 4 crashes in 2 s`. */
function formatCrashes({ crashes, firstAt, lastAt, reason }: FailureReport): string {
  return `"${reason.replace(/^Error: /, '')}", ${formatCrashCount(crashes, firstAt, lastAt)}`
}

function formatCrashCount(times: number, firstAt: number, lastAt: number): string {
  return times === 1 ? '1 crash' : `${times} crashes in ${formatSpan(firstAt, lastAt)}`
}

function formatSpan(firstAt: number, lastAt: number): string {
  return `${Math.max(1, Math.round((lastAt - firstAt) / 1000))} s`
}

function* linkProblems(node: KnownNode, model: ClusterModel, nameOf: NodeNameFormatter): Iterable<Finding> {
  const { links, name } = node
  for (const { full, rtt, state, to } of links) {
    if (isCliNode(to)) continue

    const pair = { nodes: [name, to], links: [{ from: name, to }] }
    if (full) {
      const since = node.reports.conditionStart(`full ${to}`)
      yield { ...pair, kind: 'full', subject: `${nameOf(name)} to ${nameOf(to)}`, reason: null, since }
    }

    const peer = model.find(to)
    // If both ends report on this connection, only the node whose name sorts first reports the latency.
    if (full || state !== 'connected' || (name > to && peer !== undefined && isCurrent(peer) && peer.isTsunagi))
      continue

    // A ping also waits for the event loops at both ends. Only the remainder is attributed to the network.
    const loopDelayMs = longestLoopDelayMs(node) + longestLoopDelayMs(peer)
    if (rtt === null || rtt.last - loopDelayMs < HIGH_LATENCY_MS) continue

    const reason = `round trips take ${(rtt.last / 1000).toPrecision(2)} s`
    const since = node.reports.conditionStart(`distant ${to}`)
    yield { ...pair, kind: 'distant', subject: `${nameOf(name)} and ${nameOf(to)}`, reason, since }
  }
}

function* certificateProblems({ facts, name }: KnownNode, now: number, nameOf: NodeNameFormatter): Iterable<Finding> {
  for (const { expires, of, subject, validFrom } of facts.certificates) {
    const overdueAt = renewalOverdueAt({ expires, validFrom: validFrom ?? Number.NEGATIVE_INFINITY })
    const since = Math.max(overdueAt, expires - CERTIFICATE_WARNING_MS)
    if (of !== 'own' || now <= since) continue
    const shown = `${subject} of ${nameOf(name)}`.trim()
    const found = { subject: shown, nodes: [name], item: subject, reason: formatDay(expires), noted: true }
    yield expires < now ? { ...found, kind: 'expired', since: expires } : { ...found, kind: 'expiring', since }
  }
}

/**
 * Finds nodes that reject new connections because their certificate has expired. An expired certificate on an existing
 * connection is not enough evidence: it dates from the handshake, and the node may have renewed it since.
 */
function* refusedCertificates(model: ClusterModel, now: number, nameOf: NodeNameFormatter): Iterable<Finding> {
  const down = [...model.nodes].flatMap(({ links }) => links.filter(({ state }) => state !== 'connected'))
  for (const name of new Set(down.flatMap(({ error, to }) => (error?.code === 'ERR_CONNECT_TLS_EXPIRED' ? to : [])))) {
    const node = model.find(name)
    if (node === undefined || isCurrent(node)) continue
    const shown = [...model.nodes].flatMap(({ facts }) => facts.certificates.filter(({ of }) => of === name))
    const old = shown.find(({ expires }) => expires < now)
    const found = { kind: 'expired', nodes: [name], noted: true } as const
    yield old === undefined
      ? { ...found, subject: `of ${nameOf(name)}`, reason: null }
      : { ...found, subject: `${old.subject} of ${nameOf(name)}`, item: old.subject, ...describeExpiry(old) }
  }
}

function describeExpiry({ expires }: CertificateView): { readonly reason: string; readonly since: number } {
  return { reason: formatDay(expires), since: expires }
}

function formatDay(at: number): string {
  return `on ${formatLocalDate(at)}`
}

type Shortage = VitalsReport['shortages'][number]

/** Finds problems in the health data that the node collects continuously. */
function* vitalProblems(known: KnownNode, now: number, nameOf: NodeNameFormatter): Iterable<Finding> {
  const { vitals } = known.reports
  if (vitals === undefined) return

  const { name } = known
  const at = nameOf(name)
  for (const shortage of vitals.shortages) yield shortageFinding(shortage, known, at)
  for (const { cause, firstAt, lastAt, messages, pubsub, topic } of vitals.losses) {
    const where = cause === 'slow-subscriber' && topic !== null ? ` of ${JSON.stringify(topic)}` : ''
    const reason = `${messages.toLocaleString('en')} in ${formatSpan(firstAt, lastAt)}, ${cause}${where}`
    const base = { subject: `pub/sub ${pubsub} on ${at}`, nodes: [name], item: pubsub, since: firstAt, noted: true }
    yield { ...base, kind: 'drops', reason, advice: ADVICE_BY_DROP_CAUSE[cause] }
  }

  for (const { firstAt, kind, lastAt, node, subject, times, until } of vitals.relapses) {
    if (now >= until) continue

    const base = { since: firstAt, noted: true, clearsAt: until }
    if (kind === 'restarts') {
      const shown = subject === node ? nameOf(node) : subject
      const reason = formatCrashCount(times, firstAt, lastAt)
      yield { ...base, kind, subject: shown, reason, nodes: [node], item: subject }
    } else if (kind === 'flaps') {
      const [from, to] = [name, node].sort() as [string, string]
      const reason = `${times} times in ${formatSpan(firstAt, lastAt)}`
      const pair = { subject: `${nameOf(from)} and ${nameOf(to)}`, nodes: [from, to], links: [{ from, to }] }
      yield { ...base, ...pair, kind, reason }
    }
  }
}

/** Advice for dropped pub/sub messages, by cause. */
const ADVICE_BY_DROP_CAUSE: Readonly<Record<string, string>> = {
  'slow-subscriber': 'A subscriber is not keeping up. Do less work per message, or increase its buffer.',
  'link-full': 'The receiver or the network cannot keep up with the sender.',
  'too-large': 'Send smaller messages, or raise the size limit on the server. For retained values, set retain.bytes.',
  disconnected: 'The message broker is unreachable.',
}

function shortageFinding(shortage: Shortage, node: KnownNode, at: string): Finding {
  const { full, fullAt, kind, limit, path, since, used } = shortage
  const host = node.facts.os?.host ?? node.name
  const end = fullAt === null ? '' : `, full at ${new Date(fullAt).toTimeString().slice(0, 5)}`
  const base = { since, noted: true, nodes: [node.name] }
  if (kind === 'disk') {
    const reason = `${formatSize(limit - used)} of ${formatSize(limit)} free${full ? '' : end}`
    const disk = { subject: `${path} on ${at}`, item: path, source: diskOf(node, path) }
    return { ...base, ...disk, kind: full ? 'disk-full' : 'disk', reason }
  }

  const reason = `${formatSize(used)} of ${formatSize(limit)} used${end}`
  if (kind === 'heap') return { ...base, kind: 'memory', subject: at, reason, item: kind }

  const [subject, item] = kind === 'container' ? [`the container of ${at}`, kind] : [`the machine ${host}`, host]
  return { ...base, kind: 'memory', subject, reason, item, advice: LOW_MEMORY_ADVICE }
}

const LOW_MEMORY_ADVICE =
  'When memory runs out, the operating system kills a process. Add memory, or move some applications elsewhere.'
