import { groupBy } from '../../base/maps.ts'
import { compareNames, hostOf, isCliNode } from '../../base/node-name.ts'
import { DEPLOY_GRACE_MS } from '../../erlang/peers/node-reports.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import { inferIsRunning } from '../report/absences.ts'
import type { OddPair } from '../schema/view.ts'
import {
  type Finding,
  formatList,
  isCurrent,
  isShellSafe,
  liveMembers,
  type NodeNameFormatter,
  nodeFinding,
} from './finding.ts'
import { findSides, findSilence, type Silence, type SilentLink } from './silent-links.ts'

/** How long a BEAM node that closed its connections is reported. */
const BEAM_DEPARTURE_TTL_MS = 10 * 60_000
/** Nodes that become unresponsive within this time of each other are assumed to share a cause. */
const CORRELATION_WINDOW_MS = 30_000
/** How long a deploy may take to restart a node that others expect by name. */
const RESTART_GRACE_MS = 30_000

/**
 * Finds nodes that are lost, unresponsive, partitioned or rejected.
 *
 * @param alarmed nodes that already have an alarm-level problem
 */
export function findAbsentNodes(
  model: ClusterModel,
  pairs: readonly OddPair[],
  now: number,
  alarmed: ReadonlySet<string>,
  nameOf: NodeNameFormatter,
): Finding[] {
  const found: Finding[] = []
  const silence = findSilence(model)
  const unreachable = Array.from(
    silence.unresponsive,
    ([node, since]): Unreachable => ({ node, since, isConnected: true }),
  )
  for (const departure of model.departures) {
    const { at, heardAt, hidden, left, node, ours, reason } = departure
    // Hidden BEAM nodes are usually short-lived tools, so their disconnects are expected.
    if (left || (hidden && !ours)) continue

    const failure = findConnectFailure(node, model)
    const base = { subject: nameOf(node), nodes: [node], since: at, noted: true }
    if (!ours && reason === 'connection_closed') {
      // Do not downgrade an existing alarm to a warning just because the node has now exited.
      const kind = alarmed.has(node) ? 'lost' : 'gone'
      if (now - at < BEAM_DEPARTURE_TTL_MS)
        found.push({ ...base, kind, reason: null, clearsAt: at + BEAM_DEPARTURE_TTL_MS })
    } else if (failure?.runs === true) {
      found.push({ ...base, ...failure.cure, kind: 'lost', reason: failure.reason })
    } else if (reason === 'net_tick_timeout' && failure?.runs !== false) {
      // Other nodes may still be connected to it, so remove any duplicate entry.
      const silent = unreachable.findIndex((it) => it.node === node)
      if (silent !== -1) unreachable.splice(silent, 1)
      unreachable.push({ node, since: heardAt ?? at, isConnected: false })
    } else {
      found.push({ ...base, kind: 'lost', reason: LOSS_DESCRIPTIONS[reason] ?? reason })
    }
  }

  const outages = classifyUnreachableNodes(unreachable, silence, model, nameOf)
  const explained = new Set(outages.flatMap(({ nodes }) => nodes))
  const isUnexplained = ({ from, to }: Direction): boolean => !explained.has(from) && !explained.has(to)
  found.push(...outages, ...findSilentPairs(silence.cuts.filter(isUnexplained), nameOf))
  found.push(...findDisconnectedPairs(pairs.filter(isUnexplained), model, nameOf))

  // Each absent node is reported once, by the most specific finding.
  const named = new Set(found.flatMap(({ nodes }) => nodes))
  const missing = findMissingNodes(model, now, nameOf)
  for (const [member, finding] of findMissingMembers(model, now, nameOf)) {
    // Prefer the finding about a store's member, which cannot be dismissed, because the quorum would still count it.
    if (!missing.has(member) || missing.get(member)?.dismissible) missing.set(member, finding)
  }
  return [...found, ...[...missing].flatMap(([node, finding]) => (named.has(node) ? [] : finding))]
}

/** A store's fixed members are expected even after a shutdown or a dismissal, because its quorum counts them. */
function findMissingMembers(model: ClusterModel, now: number, nameOf: NodeNameFormatter): Map<string, Finding> {
  const departures = new Map(Array.from(model.departures, (it) => [it.node, it]))
  const found = new Map<string, Finding>()
  for (const { facts, reports } of [...model.nodes].filter(isCurrent)) {
    for (const { members, name } of reports.stores) {
      for (const member of members.filter((it) => !model.isUp(it))) {
        const since = departures.get(member)?.at ?? facts.startedAt ?? now
        if (now - since < RESTART_GRACE_MS && departures.get(member)?.reason !== 'dismissed') continue
        const reason = `it is a member of store ${name}`
        const advice = 'Start it, or change the members option, before you stop another member.'
        const base = { subject: nameOf(member), nodes: [member], since, noted: true }
        found.set(member, { ...base, kind: 'missing', reason, advice })
      }
    }
  }
  return found
}

const LOSS_DESCRIPTIONS: Readonly<Record<string, string>> = {
  connection_closed: 'it was killed or crashed',
  net_tick_timeout: 'it hung and then exited',
  protocol_error: 'it violated the protocol',
}

/** The reason a node cannot connect, and whether it is running (`undefined` if unknown). */
interface ConnectFailure {
  readonly reason: string
  readonly runs: boolean | undefined
  readonly cure: Pick<Finding, 'advice' | 'command'>
}

/** Advice for nodes that are running but cannot connect, by error code. */
const ADVICE_BY_ERROR_CODE: Readonly<Record<string, string>> = {
  ERR_CONNECT_COOKIE: 'It is running. Restart it with the same cookie as the other nodes.',
  ERR_CONNECT_NOT_ALLOWED: 'It is running. Add it to the allow option on the other nodes.',
  ERR_CONNECT_OTHER_CLUSTER: 'Another cluster now uses its address. If it was removed permanently, dismiss the loss.',
  ERR_CONNECT_TLS_EXPIRED: 'It is running. Renew its certificate; it reloads the file automatically.',
}

/** Finds why the last connection to or from a node failed. Checks the local node first, then all other nodes. */
function findConnectFailure(name: string, model: ClusterModel): ConnectFailure | undefined {
  const command = isShellSafe(name) ? `tsunagi doctor ${name}` : null
  const unknown = { advice: 'It is running but cannot connect. Check which step fails.', command }
  for (const { links, name: reporter, reports, sees } of [model.self, ...model.nodes]) {
    const refusal = reports.refusals.find(({ node }) => node === name)
    if (refusal !== undefined)
      return { reason: toProblemReason(refusal.reason, name, reporter), runs: true, cure: unknown }
    const link = sees === undefined ? undefined : links.find(({ to }) => to === name)
    // Until a reconnect fails, `error` holds the disconnect reason rather than a connect error.
    if (link?.state === 'connected' || link?.error?.code.startsWith('ERR_') !== true) continue
    const { code, reason } = link.error
    const advice = ADVICE_BY_ERROR_CODE[code]
    const cure = advice === undefined ? unknown : { advice, command: null }
    return { reason: toProblemReason(reason, name, reporter), runs: inferIsRunning(code), cure }
  }

  return undefined
}

/** Adapts the reporter's error to a problem, which already names `node`, and may be read on any node. */
function toProblemReason(message: string, node: string, reporter: string): string {
  return stripNodeName(message, node).replaceAll("This node's cookie", () => `The cookie of ${reporter}`)
}

/** Many error messages start with the node's name. */
function stripNodeName(reason: string, node: string): string {
  if (reason.startsWith(`${node}: `)) return reason.slice(node.length + 2)
  return reason.startsWith(`${node} `) ? `it ${reason.slice(node.length + 1)}` : reason
}

/** A node that has stopped sending data without closing its connections. */
interface Unreachable {
  readonly node: string
  readonly since: number | undefined
  readonly isConnected: boolean
}

/**
 * Classifies unreachable nodes. A single node is probably hung. If several nodes on other hosts become unreachable at
 * about the same time, a network partition is assumed, and they may well still be connected to each other. Nodes that
 * answer are split if silent links divide them into groups.
 */
function classifyUnreachableNodes(
  all: readonly Unreachable[],
  silence: Silence,
  model: ClusterModel,
  nameOf: NodeNameFormatter,
): Finding[] {
  const names = new Set(all.map(({ node }) => node))
  const here = liveMembers(model).filter((node) => !names.has(node.name) && (node.isSelf || node.sees !== undefined))
  const reachable = new Set([model.self, ...here].map(({ name }) => hostOf(name)))
  const onUnreachableHosts = all.filter(({ node }) => !reachable.has(hostOf(node)))

  const coincide = (a: Unreachable, b: Unreachable): boolean =>
    a !== b && Math.abs((a.since ?? 0) - (b.since ?? 0)) < CORRELATION_WINDOW_MS
  const split = onUnreachableHosts.filter((one) => onUnreachableHosts.some((other) => coincide(one, other)))

  const single = all.filter((one) => !split.includes(one))
  const found = single.map(({ isConnected, node, since }): Finding => {
    const base = { subject: nameOf(node), nodes: [node], since }
    if (isConnected) return { ...base, kind: 'silent', reason: null }
    return { ...base, ...dismissal(node), kind: 'silent', reason: null, noted: true, advice: TIMED_OUT_ADVICE }
  })
  const sides = findSides(model, silence)
  const isDivided = sides.length > 1
  if (split.length === 0 && !isDivided) return found

  const lost = split.map(({ node }) => node).sort(compareNames)
  const short = (names: readonly string[]): string => formatList(names.map(nameOf), 8, ' ')
  const parts = isDivided ? sides.map(short) : [`here: ${short(here.map(({ name }) => name).sort(compareNames))}`]
  if (lost.length > 0) parts.push(`unreachable: ${short(lost)}`)

  const nodes = [...sides.slice(1).flat(), ...lost]
  const times = [...split, ...(isDivided ? silence.cuts : [])].flatMap(({ since }) => since ?? [])
  const since = times.length === 0 ? undefined : times.reduce((a, b) => Math.min(a, b))
  const noted = split.some(({ isConnected }) => !isConnected)
  const finding: Finding = { kind: 'split', subject: '', reason: parts.join(' | '), nodes, since, noted }
  return [isDivided ? { ...finding, dismissible: lost } : finding, ...found]
}

/** Reports the silent links between nodes that answer. A link that only one end finds silent must persist to count. */
function findSilentPairs(cuts: readonly SilentLink[], nameOf: NodeNameFormatter): Finding[] {
  return groupByPair(cuts).map((both) => {
    const since = Math.max(...both.map((link) => link.since))
    return { ...cutFinding(both, nameOf), reason: 'their connection is silent', since, noted: both.length > 1 }
  })
}

function dismissal(node: string): Pick<Finding, 'command' | 'dismissible'> {
  return { command: isShellSafe(node) ? `tsunagi status --dismiss ${node}` : null, dismissible: [node] }
}

/** Advice for a node whose connections have timed out. */
const TIMED_OUT_ADVICE =
  'Its process is hung or its host is unreachable. Restart it. If it was removed permanently, dismiss the loss.'

/** Finds pairs of running nodes that are not connected to each other. */
function findDisconnectedPairs(pairs: readonly OddPair[], model: ClusterModel, nameOf: NodeNameFormatter): Finding[] {
  return groupByPair(pairs.filter(({ from, to }) => !isCliNode(from) && !isCliNode(to))).map((both) => {
    const errors = both.flatMap((pair) => {
      const error = model.find(pair.from)?.links.find((link) => link.to === pair.to)?.error
      return error == null ? [] : [toProblemReason(error.reason, pair.to, pair.from)]
    })

    const times = both.flatMap(({ from, since, to }) => [since, disconnectedSince(from, to, model) ?? since])
    return { ...cutFinding(both, nameOf), reason: errors[0] ?? null, since: Math.min(...times), noted: true }
  })
}

type Direction = Pick<OddPair, 'from' | 'to'>

function groupByPair<T extends Direction>(directions: readonly T[]): T[][] {
  return [...groupBy(directions, ({ from, to }) => [from, to].sort().join(' ')).values()]
}

function cutFinding(both: readonly Direction[], nameOf: NodeNameFormatter): Omit<Finding, 'reason'> {
  const [{ from, to }] = both as [Direction]
  const [first, second] = [nameOf(from), nameOf(to)]
  const subject = both.length > 1 ? `${first} and ${second} do not see each other` : `${first} does not see ${second}`
  return { kind: 'cut', subject, nodes: [from, to], links: both.map(({ from, to }) => ({ from, to })) }
}

/**
 * Returns when `from` lost its connection to `to`, falling back to when both were first running. Undefined if unknown.
 */
function lostAt(from: string, to: string, model: ClusterModel): number | undefined {
  const node = model.find(from)
  const at = node?.links.find((link) => link.to === to)?.error?.at
  const starts = [node?.facts.startedAt, model.find(to)?.facts.startedAt]
  return at ?? (Math.max(...starts.map((start) => start ?? 0)) || undefined)
}

/** Returns the time since which two nodes have been reachable by others but not connected. Undefined if unknown. */
function disconnectedSince(from: string, to: string, model: ClusterModel): number | undefined {
  const lost = lostAt(from, to, model)
  if (lost === undefined) return undefined
  const links = [...model.nodes].flatMap((node) => (isCurrent(node) ? node.links : []))
  // After a partition heals, connections are restored one at a time.
  const reached = [from, to].map((name) => {
    const ups = links.flatMap((link) => (link.from === name || link.to === name ? (link.upSince ?? []) : []))
    return ups.length === 0 ? 0 : Math.min(...ups)
  })
  return Math.max(lost, ...reached)
}

/** How long a node may stay away after it has disconnected. It is unlimited if no configuration expects the node. */
function absenceGraceMs(name: string, model: ClusterModel): number {
  const interests = liveMembers(model)
    .filter(isCurrent)
    .flatMap(({ links }) => links.find(({ to }) => to === name)?.wantedBy ?? [])
  if (interests.includes('connectTo')) return RESTART_GRACE_MS
  return interests.some((it) => it.startsWith('topology:')) ? DEPLOY_GRACE_MS : Number.POSITIVE_INFINITY
}

/** Finds expected nodes that are not connected, and nodes that are rejected, such as for a wrong cookie. */
function findMissingNodes(model: ClusterModel, now: number, nameOf: NodeNameFormatter): Map<string, Finding> {
  const gone = new Map(Array.from(model.departures, (it) => [it.node, it]))
  const found = new Map<string, Finding>()
  for (const node of model.nodes) {
    if (node.state !== 'connecting') continue

    const failure = findConnectFailure(node.name, model)
    const departure = gone.get(node.name)

    const base = nodeFinding(node, 'missing', nameOf, failure?.reason ?? null)
    if (departure !== undefined && failure?.runs !== true) {
      const { at: since, reason } = departure
      if (reason === 'dismissed' || now - since < absenceGraceMs(node.name, model)) continue
      const advice = 'Other nodes still expect it. Start it, or remove it from their configuration and dismiss it.'
      found.set(node.name, { ...base, ...dismissal(node.name), advice, since, noted: true })
      continue
    }

    const cure = failure?.runs === true ? failure.cure : {}
    const times = [...model.nodes].flatMap(({ links, name }) => {
      // Until an attempt fails, the node may have only just been discovered.
      return links.some(({ error, to, wantedBy }) => to === node.name && wantedBy.length > 0 && error !== null)
        ? (lostAt(name, node.name, model) ?? [])
        : []
    })

    found.set(node.name, { ...base, ...cure, since: Math.min(node.since, ...times), noted: true })
  }

  for (const { name: reporter, reports } of model.nodes) {
    for (const { at, node, reason } of reports.refusals) {
      if (found.has(node) || model.isUp(node)) continue
      const base = { subject: nameOf(node), reason: toProblemReason(reason, node, reporter), nodes: [node], since: at }
      found.set(node, { ...base, kind: 'missing', noted: true })
    }
  }

  return found
}
