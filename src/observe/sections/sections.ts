import { isCliNode } from '../../base/node-name.ts'
import { version } from '../../base/version.ts'
import type { ClusterModel, OddPairDetector } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import { mergeTopics } from '../model/merged-pages.ts'
import type {
  Busiest,
  DiscoveryView,
  LinksView,
  MatrixCell,
  MatrixView,
  NodesView,
  NodeView,
  OddPair,
  Overview,
  ProcessesView,
  PubSubsView,
  PubSubView,
  SectionName,
  View,
} from '../schema/view.ts'
import { buildActors, countActors } from './actors-section.ts'
import { buildCalls, buildResponses } from './calls-section.ts'
import type { Charts } from './charts.ts'
import { groupByName } from './parts.ts'
import { buildStores } from './stores-section.ts'
import type { Timeline } from './timeline.ts'

/** The part of the overview that is not derived from the model. */
export type OverviewFacts = Pick<Overview, 'at' | 'instance' | 'actions' | 'tail' | 'redacted' | 'interval' | 'verdict'>

export interface SectionSources {
  readonly model: ClusterModel
  readonly pairs: OddPairDetector
  readonly timeline: Timeline
  readonly charts: Charts
  overview(): OverviewFacts
}

/** How each section is computed, in the order they are sent. */
const SECTION_BUILDERS: { readonly [K in SectionName]: (sources: SectionSources) => View[K] } = {
  overview: ({ model, overview }) => buildOverview(model, overview()),
  nodes: ({ model }) => buildNodes(model),
  links: ({ model }) => buildLinks(model),
  matrix: ({ model, pairs }) => buildMatrix(model, pairs.pairs),
  discovery: ({ model, overview }) => buildDiscovery(model, overview().actions),
  processes: ({ model }) => buildProcesses(model),
  pubsub: ({ model }) => buildPubSubs(model),
  store: ({ model }) => buildStores(model),
  actors: ({ model }) => buildActors(model),
  calls: ({ model }) => buildCalls(model),
  charts: ({ charts }) => charts.view,
  timeline: ({ timeline }) => timeline.view,
}

export const SECTIONS = Object.keys(SECTION_BUILDERS) as readonly SectionName[]

interface CachedSection {
  readonly value: View[SectionName]
  /** As JSON, to detect changes. */
  readonly text: string
  isStale: boolean
  /** Whether the section has changed since the last call to `changed`. */
  isChanged: boolean
}

/** Computes sections on demand, and returns the same object until the content changes. */
export class Sections {
  readonly #sources: SectionSources
  readonly #cache = new Map<SectionName, CachedSection>()

  constructor(sources: SectionSources) {
    this.#sources = sources
  }

  get<K extends SectionName>(name: K): View[K] {
    // These two cache their views themselves.
    if (name === 'charts' || name === 'timeline') return SECTION_BUILDERS[name](this.#sources)
    return this.#current(name).value as View[K]
  }

  /** The model has changed: sections are computed again when they are next read. */
  invalidate(): void {
    for (const cached of this.#cache.values()) cached.isStale = true
  }

  /** Returns which of the given sections have changed since the last call. */
  changed(names: Iterable<SectionName>): SectionName[] {
    const changed: SectionName[] = []
    for (const name of names) {
      if (name === 'charts' || name === 'timeline') continue
      const cached = this.#current(name)
      if (cached.isChanged) changed.push(name)
      cached.isChanged = false
    }
    return changed
  }

  #current(name: SectionName): CachedSection {
    const before = this.#cache.get(name)
    if (before?.isStale === false) return before

    const value = SECTION_BUILDERS[name](this.#sources)
    const text = JSON.stringify(name === 'overview' ? { ...value, at: 0 } : value)
    if (before?.text === text) {
      before.isStale = false
      // The dashboard synchronizes its clock with the overview, so update `at` even if nothing else has changed.
      if (name === 'overview') Object.assign(before.value, value)
      return before
    }

    const current = { value, text, isStale: false, isChanged: true }
    this.#cache.set(name, current)
    return current
  }
}

function buildOverview(model: ClusterModel, facts: OverviewFacts): Overview {
  const nodes = [...model.nodes]
  const up = nodes.filter((node) => model.isUp(node.name))
  const links = new Set<string>()
  for (const node of up) for (const other of node.sees ?? []) links.add([node.name, other].sort().join(' '))

  return {
    ...facts,
    self: model.self.name,
    versions: { tsunagi: version, node: process.versions.node },
    startedAt: model.self.facts.startedAt ?? facts.at,
    counts: {
      nodes: up.length,
      typescript: up.filter((node) => node.isTsunagi).length,
      beam: up.filter((node) => node.isBeam).length,
      missing: nodes.filter((node) => node.state === 'connecting').length,
      links: links.size,
      actors: countActors(model),
    },
    traffic: model.self.facts.traffic ?? { bytesIn: 0, bytesOut: 0, messagesIn: 0, messagesOut: 0 },
    busiest: findBusiest(model),
  }
}

const MAX_BUSIEST = 5

function findBusiest(model: ClusterModel): Busiest {
  const nodes = model.reporting()
  /** Returns the top items. Values up to `threshold` are normal and are omitted. */
  const top = <T>(getItems: (node: KnownNode) => readonly T[], value: (item: T) => number, threshold = 0): T[] => {
    const items = nodes.flatMap(getItems).filter((item) => value(item) > threshold)
    return items.sort((a, b) => value(b) - value(a)).slice(0, MAX_BUSIEST)
  }

  const responses = buildResponses(model).sort((a, b) => b.p99Ms - a.p99Ms || b.meanMs - a.meanMs)
  const measured = new Set(responses.map(({ name }) => name))

  return {
    calls: responses.slice(0, MAX_BUSIEST),
    mailboxes: top(
      ({ name, reports }) => reports.mailboxes.map(({ messages, process }) => ({ node: name, process, messages })),
      ({ messages }) => messages,
      10,
    ),
    queues: top(
      ({ links }) => links.map(({ from, queuedBytes, to }) => ({ from, to, bytes: queuedBytes ?? 0 })),
      ({ bytes }) => bytes,
      1000,
    ),
    servers: top(
      (node) => describeServers(node, measured),
      ({ p99 }) => p99,
    ),
    topics: top(
      ({ name, reports }) => reports.topicRates.map((it) => ({ node: name, ...it, rate: rounded(it.rate) })),
      ({ rate }) => rate,
    ),
  }
}

function describeServers({ name, reports }: KnownNode, measured: ReadonlySet<string>): Busiest['servers'] {
  return reports.servers.map(({ p99, server }) => {
    const typed = reports.calls?.targets.find(({ method, module }) => server.startsWith(`${module}:${method}/`))
    const hasResponseTime = measured.has(server.replace(/:(.+)\/\d+$/, '.$1'))
    return {
      node: name,
      server,
      p99: rounded(p99),
      ...(typed && { method: `${typed.module}.${typed.method}` }),
      ...(hasResponseTime && { hasResponseTime }),
    }
  })
}

/** Rounds to two significant digits, so that a steady load does not change the section every second. */
function rounded(value: number): number {
  return Number(value.toPrecision(2))
}

function buildNodes(model: ClusterModel): NodesView {
  const nodes = model.sorted()
  const left = new Set([...model.departures].flatMap((departure) => (departure.left ? [departure.node] : [])))
  const views = nodes.map((node): NodeView => {
    const { answer, facts, isSelf, name, sees, since, state } = node
    return {
      name,
      self: isSelf,
      state,
      since,
      left: left.has(name),
      answer,
      seenBy: model.seenBy(name),
      ...facts,
      visibility: facts.visibility ?? inferVisibility(name, model),
      actions: isSelf || (sees !== undefined && facts.actions),
    }
  })

  return { nodes: views, total: nodes.length }
}

/** The visibility of a node that does not report it, as its peers see it. */
function inferVisibility(name: string, model: ClusterModel): NodeView['visibility'] {
  for (const { links } of model.nodes) {
    const type = links.find((link) => link.to === name)?.nodeType
    if (type != null) return type
  }
  return null
}

const MAX_LINKS = 2000

function buildLinks(model: ClusterModel): LinksView {
  const links = model.reporting().flatMap((node) => node.links.filter(({ to }) => !isCliNode(to)))
  return { links: links.slice(0, MAX_LINKS), total: links.length }
}

const MAX_MATRIX_NODES = 100

function buildMatrix(model: ClusterModel, odd: readonly OddPair[]): MatrixView {
  const all = model.sorted().filter((node) => node.state !== 'down')
  const nodes = all.slice(0, MAX_MATRIX_NODES)
  const pairs = new Set(odd.map(({ from, to }) => `${from} ${to}`))
  return {
    nodes: nodes.map((node) => node.name),
    rows: nodes.map((node) => {
      const isReporting = node.sees !== undefined
      const rtts = new Map(isReporting ? node.links.map((link) => [link.to, link.rtt]) : [])
      const cells = nodes.map((to): MatrixCell | null => {
        if (to === node) return null
        const sees = node.sees?.has(to.name) ?? to.sees?.has(node.name) ?? null
        return { sees, odd: pairs.has(`${node.name} ${to.name}`), rtt: rtts.get(to.name) ?? null }
      })
      return { node: node.name, tells: isReporting, cells }
    }),
    odd,
    total: all.length,
  }
}

const MAX_TOPOLOGIES = 200

function buildDiscovery(model: ClusterModel, actions: boolean): DiscoveryView {
  const all = model.reporting().flatMap(({ facts, isSelf, reports }) => {
    return reports.topologies.map((topology) => ({ ...topology, actions: actions && (isSelf || facts.actions) }))
  })
  return { topologies: all.slice(0, MAX_TOPOLOGIES), total: all.length }
}

const MAX_PROCESS_NODES = 100

function buildProcesses(model: ClusterModel): ProcessesView {
  const all = model.reporting().flatMap(({ processes }) => processes ?? [])
  return { nodes: all.slice(0, MAX_PROCESS_NODES), total: all.length }
}

const MAX_PUBSUBS = 50
const MAX_TOPICS = 100

function buildPubSubs(model: ClusterModel): PubSubsView {
  const groups = groupByName(model, (node) => node.reports.pubsubs)
  const pubsubs = groups.slice(0, MAX_PUBSUBS).map(([name, parts]): PubSubView => {
    const topics = mergeTopics(parts.map(({ node, part }) => [node.name, part.top]))
    return {
      name,
      engine: parts[0]?.part.engine ?? '',
      here: parts.some(({ node }) => node.isSelf),
      nodes: parts.map(({ part }) => part.counts),
      topics: topics.slice(0, MAX_TOPICS),
      topicCount: parts.reduce((sum, { part: { counts, top } }) => sum + counts.topics - top.length, topics.length),
    }
  })

  return { pubsubs, total: groups.length }
}
