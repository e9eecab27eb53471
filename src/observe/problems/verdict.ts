import { formatLocalTime } from '../../base/local-time.ts'
import { groupBy } from '../../base/maps.ts'
import { compareNames, isCliNode } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import { PROBLEM_DEFINITIONS } from '../schema/problem-kinds.ts'
import type { OddPair, Problem, ProblemKind, Verdict } from '../schema/view.ts'
import { explains } from './causes.ts'
import { type Finding, formatList, isShellSafe, liveMembers } from './finding.ts'
import { findProblems } from './problems.ts'
import { findThinMargins } from './quorum-margin.ts'
import { findNotices } from './raised-conditions.ts'

const MAX_PROBLEMS = 20
const MAX_NOTICES = 10
/** If more problems than this have the same kind, they are collapsed into a single entry. */
const MAX_LISTED_PER_KIND = 2
const MAX_NAMED_MEMBERS = 3
/** A sampled problem is resolved once it has not been seen for this long. */
const RESOLVE_AFTER_MS = 5000

const SEVERITY_ORDER = Object.keys(PROBLEM_DEFINITIONS)
/** Problem kinds whose identity does not depend on the affected nodes, because that set can vary between reports. */
const CLUSTER_WIDE_KINDS: ReadonlySet<ProblemKind> = new Set([
  'split',
  'divided',
  'store',
  'restarts',
  'stalled',
  'at-risk',
])

interface TrackedFinding {
  found: Finding
  /** When the problem was first and last seen. */
  readonly firstAt: number
  lastAt: number
  /** Whether the problem has persisted long enough to be reported. */
  counts: boolean
}

/** A new or resolved problem, for the timeline. */
export interface VerdictChange {
  readonly problem: Problem
  readonly at: number
  readonly isOver: boolean
}

/**
 * Summarizes the state of the cluster in one sentence. It applies hysteresis so that one outlier changes nothing: a
 * sampled problem is reported only after it has persisted, and is resolved only after it has been absent for a while.
 */
export class VerdictWriter {
  readonly #tracked = new Map<string, TrackedFinding>()
  /** The nodes that currently have an alarm-level problem. */
  #alarmed: ReadonlySet<string> = new Set()
  #changes: VerdictChange[] = []
  #state = ''
  #stateSince = 0
  #upCount = 0
  #hadProblem = false

  write(model: ClusterModel, pairs: readonly OddPair[], now: number): Verdict {
    this.#track(findProblems(model, pairs, now, this.#alarmed), now)
    const confirmed = [...this.#tracked.values()].filter(({ counts }) => counts)
    const alarms = confirmed.filter(({ found }) => PROBLEM_DEFINITIONS[found.kind].level === 'alarm')
    this.#alarmed = new Set(alarms.flatMap(({ found }) => found.nodes))

    const problems = groupProblems(confirmed).slice(0, MAX_PROBLEMS)
    const [worst] = problems
    const members = liveMembers(model)
    const up = members.length === 0 ? [model.self] : members
    const text = worst?.text ?? connectionText(up, model)
    const state = JSON.stringify([worst?.kind, worst?.nodes, worst?.item, up.map((node) => node.name).sort()])

    if (this.#state !== state) {
      // At startup, or if nodes have only joined, the state dates from when the newest connection was established.
      const hasGrown = worst === undefined && !this.#hadProblem && up.length > this.#upCount
      this.#stateSince = hasGrown ? Math.min(now, Math.max(0, ...linkTimes(up))) || model.self.since : now
    }

    this.#state = state
    this.#upCount = up.length
    this.#hadProblem = worst !== undefined

    const since = worst?.since ?? this.#stateSince
    // Causes are listed before their symptoms, so the first problem is not always the most severe.
    const level = problems.some((it) => it.level === 'alarm') ? 'alarm' : (worst?.level ?? 'good')
    const settled = confirmed.length === this.#tracked.size
    const notices = [...findThinMargins(model), ...findNotices(model)].slice(0, MAX_NOTICES)
    notices.sort((a, b) => a.since - b.since)
    return { level, text, since, sentence: formatSentence(level, text, since, now), problems, notices, settled }
  }

  /** Returns the problems that started or were resolved since the last call. */
  takeChanges(): VerdictChange[] {
    return this.#changes.splice(0)
  }

  #track(problems: readonly Finding[], now: number): void {
    const present = new Set<string>()
    for (const found of problems) {
      const key = findingId(found)
      present.add(key)
      const tracked = this.#tracked.get(key) ?? { found, firstAt: now, lastAt: now, counts: false }
      this.#tracked.set(key, tracked)
      // If several nodes report the same problem, use the earliest start time.
      const since = tracked.lastAt === now ? earliest(tracked.found.since, found.since) : found.since
      Object.assign(tracked, { found: { ...found, since }, lastAt: now })
      const begin = (found.noted ? found.since : undefined) ?? tracked.firstAt
      const { steady = 0 } = PROBLEM_DEFINITIONS[found.kind]
      if (tracked.counts || (found.shownAt ?? now) - begin < steady) continue
      tracked.counts = true
      this.#changes.push({ problem: toProblem([tracked]), at: found.since ?? tracked.firstAt, isOver: false })
    }

    const pending = new Set([...this.#tracked.values()].flatMap(({ counts, found }) => (counts ? [] : found.nodes)))
    for (const [key, tracked] of this.#tracked) {
      const { counts, found, lastAt } = tracked
      if (present.has(key) || (counts && found.noted !== true && now - lastAt < RESOLVE_AFTER_MS)) continue
      // Another problem on the same node is about to be confirmed. Keep this problem so that the cluster does not
      // briefly appear healthy.
      if (counts && found.nodes.some((node) => pending.has(node))) continue
      this.#tracked.delete(key)
      if (counts) this.#changes.push({ problem: toProblem([tracked]), at: now, isOver: true })
    }
  }
}

function earliest(a: number | undefined, b: number | undefined): number | undefined {
  return a === undefined || b === undefined ? (a ?? b) : Math.min(a, b)
}

/** Builds a stable ID for a finding, which stays the same even if its reason or the reporting nodes change. */
function findingId({ item, kind, nodes }: Finding): string {
  const isShared = CLUSTER_WIDE_KINDS.has(kind)
  return [kind, ...(isShared ? [] : nodes), ...(item === undefined ? [] : [item])].join(' ')
}

/**
 * Collapses the findings about one disk or server, and many similar findings, into single problems. Sorts them by
 * severity and then newest first, except that a lost quorum comes first, and a cause before its symptoms.
 */
function groupProblems(confirmed: readonly TrackedFinding[]): Problem[] {
  const groups = groupBy(confirmed, ({ found }) => groupId(found))
  const isCollapsed = (group: TrackedFinding[]): boolean =>
    group.length > MAX_LISTED_PER_KIND || !!group[0]?.found.source
  const entries = [...groups.values()]
    .flatMap((group) => (isCollapsed(group) ? [group] : group.map((tracked) => [tracked])))
    .map((group) => ({ findings: group.map(({ found }) => found), problem: toProblem(group) }))
    .sort((a, b) => rank(a.findings) - rank(b.findings) || b.problem.since - a.problem.since)

  const unlisted = new Set(entries)
  const list = (entry: (typeof entries)[number]): Problem[] => {
    if (!unlisted.delete(entry)) return []
    const causes = [...unlisted].filter(({ findings }) =>
      findings.some((it) => it.cause && entry.findings.some((symptom) => explains(it, symptom))),
    )
    return [...causes.flatMap(list), entry.problem]
  }
  return entries.flatMap(list)
}

function rank(findings: readonly Finding[]): number {
  const [{ isHeadline, kind }] = findings as [Finding]
  return isHeadline ? -1 : SEVERITY_ORDER.indexOf(kind)
}

function groupId({ group = '*', kind, source }: Finding): string {
  return source === undefined ? `${kind} ${group}` : `${kind} ${group} ${source}`
}

function toProblem(group: readonly TrackedFinding[]): Problem {
  const [{ found }] = group as [TrackedFinding]
  const { clearsAt = null, item = null, kind, links = [] } = found
  const { advice, clears, dismissible = false, level } = PROBLEM_DEFINITIONS[kind]
  const isSingle = group.length === 1
  const advices = new Set(group.map((it) => it.found.advice ?? advice))
  const { reason, what } = describe(group.map((it) => it.found))
  const nodes = [...new Set(group.flatMap((it) => it.found.nodes))]
  const sharesCommand = isSingle || found.group !== undefined || found.isHeadline

  return {
    id: isSingle ? findingId(found) : groupId(found),
    kind,
    level,
    text: reason === null ? what : `${what}: ${reason}`,
    what,
    reason,
    advice: found.group === undefined ? (found.advice ?? advice) : [...advices].slice(0, MAX_NAMED_MEMBERS).join(' '),
    command: sharesCommand ? suggestCommand(found) : suggestGroupCommand(kind),
    since: Math.min(...group.map((it) => it.found.since ?? it.firstAt)),
    clears: found.clears ?? clears,
    clearsAt: isSingle ? clearsAt : null,
    nodes,
    links: isSingle ? links : group.flatMap((it) => it.found.links ?? []),
    item: isSingle ? item : null,
    count: group.length,
    dismissible: [...new Set(group.flatMap(({ found }) => found.dismissible ?? (dismissible ? found.nodes : [])))],
  }
}

/** Returns the headline and the reason for one or more findings. Grouping never drops a finding's reason. */
function describe(findings: readonly Finding[]): Pick<Problem, 'what' | 'reason'> {
  const [{ group, kind, reason, source, subject }] = findings as [Finding]
  const { many, one } = PROBLEM_DEFINITIONS[kind]
  if (findings.length === 1) return { what: one(subject), reason }

  const listOf = (texts: string[]): string => formatList([...new Set(texts)].sort(compareNames), MAX_NAMED_MEMBERS)
  if (source !== undefined && kind !== 'store') {
    if (group !== undefined) return { what: `${subject} (and ${findings.length - 1} more on its server)`, reason }
    return { what: one(source), reason: `${reason}; it affects ${listOf(findings.flatMap(({ nodes }) => nodes))}` }
  }

  const isShared = findings.every((it) => it.reason === reason)
  const members = listOf(
    findings.map((it) => (isShared || it.reason === null ? it.subject : `${it.subject} (${it.reason})`)),
  )
  return { what: many(findings.length), reason: isShared && reason !== null ? `${members} (${reason})` : members }
}

function suggestCommand({ command: own, kind, nodes }: Finding): string | null {
  if (own !== undefined) return own
  const { command } = PROBLEM_DEFINITIONS[kind]
  return command !== undefined && nodes.every(isShellSafe) ? command(...nodes) : null
}

function suggestGroupCommand(kind: ProblemKind): string | null {
  return kind === 'lost' || kind === 'gone' ? 'tsunagi status --dismiss all' : null
}

function connectionText(up: readonly KnownNode[], model: ClusterModel): string {
  if (up.length === 1) return '1 node, no peers'
  const reporting = up.filter((node) => node.sees !== undefined)
  const isMesh = reporting.every((node) => up.every((other) => other === node || node.sees?.has(other.name) === true))
  const areAllSeen = up.every((node) => node.sees !== undefined || model.seenBy(node.name).length > 0)
  return `${up.length} nodes, ${isMesh && areAllSeen ? 'fully connected' : 'partially connected'}`
}

/** When the links between these nodes were established. */
function linkTimes(nodes: readonly KnownNode[]): number[] {
  return nodes.flatMap(({ links }) =>
    links.flatMap(({ to, upSince }) => (upSince === null || isCliNode(to) ? [] : [upSince])),
  )
}

function formatSentence(level: Verdict['level'], text: string, since: number, now: number): string {
  if (level === 'good') return `${text}, stable for ${formatElapsed(now - since)}`
  return `${text} since ${formatLocalTime(since, now)}`
}

/** Formats a duration with a single unit, such as `3 h`. */
export function formatElapsed(ms: number): string {
  const minutes = Math.floor(ms / 60_000)
  if (minutes < 1) return 'less than a minute'
  if (minutes < 120) return `${minutes} min`
  const hours = Math.floor(minutes / 60)
  return hours < 48 ? `${hours} h` : `${Math.floor(hours / 24)} days`
}
