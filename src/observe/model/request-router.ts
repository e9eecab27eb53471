import { actorAddress } from '../../actors/protocol/wire.ts'
import { conditionDefinition } from '../../base/condition-kinds.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { checkNodeName } from '../../base/node-name.ts'
import { instance, integer, oneOf, rejectUnknownOptions, string } from '../../base/options.ts'
import { print, type Term } from '../../erlang/term/index.ts'
import { maskRedacted } from '../../erlang/term/redaction.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Subscription } from '../../pubsub/subscription.ts'
import { dismiss } from '../report/report-service.ts'
import type { Reporter } from '../report/reporter.ts'
import { getPage, namePage, runAction } from '../report/request-handler.ts'
import type {
  Action,
  ActionResult,
  ActorView,
  Page,
  PageOf,
  PageQuery,
  SearchHit,
  SupervisorView,
  TailMessage,
} from '../schema/observatory.ts'
import {
  type ActionRequest,
  actionResultFields,
  LIST_NAMES,
  type PageRequest,
  pageRequest,
} from '../schema/requests.ts'
import { fields, truncate } from '../schema/shape.ts'
import { beamNames, beamSupervisors } from './beam-node.ts'
import type { ClusterModel } from './cluster-model.ts'
import type { KnownNode } from './known-node.ts'
import {
  findActor,
  ObserveRequestError,
  type ObserveRequestOptions,
  parseResponse,
  requestPage,
  sendRequest,
} from './report-client.ts'

/** An action can take as long as a connection attempt or a discovery lookup. */
const ACTION_TIMEOUT_MS = 15_000
const MAX_TAILS = 50
/** The maximum number of messages per second for one tail. */
const MAX_TAIL_RATE = 50
const MAX_MESSAGE_LENGTH = 2000

/**
 * Implements an observatory's `page`, `act` and `tail` methods. Each request either runs locally or is forwarded to its
 * target node.
 */
export class RequestRouter {
  readonly #model: ClusterModel
  readonly #reporter: Reporter
  readonly #tails = new Set<Subscription>()

  constructor(model: ClusterModel, reporter: Reporter) {
    this.#model = model
    this.#reporter = reporter
  }

  /** See `Observatory.page`. */
  async page<Q extends PageQuery>(query: Q, options: ObserveRequestOptions): Promise<PageOf<Q>> {
    const request = checkQuery(query)
    if (query.list === 'search') return (await this.#search(request, options)) as PageOf<Q>
    if (query.list === 'actors') return (await this.#findActor(request, options)) as PageOf<Q>
    const target = this.#findTarget(query)
    try {
      return (await this.#pageOn(target, request, options)) as PageOf<Q>
    } catch (error) {
      throw toPublicError(error, target.name)
    }
  }

  /** See `Observatory.act`. */
  async act(action: Action, by: string, options: ObserveRequestOptions): Promise<ActionResult> {
    const { journal, node } = this.#reporter
    if (action?.action === 'dismiss') return this.#dismiss(action, by)

    const request = checkAction(action, by)
    const name = action.node ?? node.name
    if (name === node.name) return runAction(this.#reporter, request)

    try {
      const answer = await sendRequest(node, name, 'act', request, { ...options, timeout: ACTION_TIMEOUT_MS })
      const result = parseResponse(answer, fields(actionResultFields))
      const text = `${by}: ${request.action} ${request.peer ?? request.topology ?? ''} on ${name}`
      journal.add({ kind: 'action', severity: 'info', peer: request.peer, text, reason: result.text })
      return result
    } catch (cause) {
      const error = toPublicError(cause, name)
      if (!(error instanceof TsunagiError)) throw error
      return { ok: false, text: error.message, code: error.code }
    }
  }

  #dismiss(action: Extract<Action, { readonly action: 'dismiss' }>, by: string): ActionResult {
    rejectUnknownOptions(action, ['action', 'peer'])
    const { peer } = action
    if (!conditionDefinition(string(peer, 'peer')).isDataLoss) checkNodeName(peer, 'peer')
    const { journal, node } = this.#reporter
    dismiss(node, peer)
    const text = `${peer} is dismissed`
    journal.add({ kind: 'action', severity: 'info', text: `${by}: dismiss ${peer}`, reason: text })
    internalsOf(node).logger.info({ ...action, by }, `${by}: dismiss ${peer}`)
    return { ok: true, text, code: null }
  }

  /** See `Observatory.tail`. */
  tail(name: string, topic: string, listener: (message: TailMessage) => void): () => void {
    const { node, times } = this.#reporter
    const pubsub = node.pubsubs().find((it) => it.name === name)
    if (pubsub === undefined) throw new OptionError('pubsub', name, `the name of a pub/sub open on ${node.name}`)
    if (this.#tails.size >= MAX_TAILS) {
      throw new TsunagiError('ERR_LIMIT', `${MAX_TAILS} tails are already open, which is the limit`)
    }

    const { clock } = internalsOf(node)
    let second = 0
    let shown = 0
    let skipped = 0

    const subscription = pubsub.subscribe<Term>(topic, {
      pattern: topic.includes('*'),
      onMessage: (message, info) => {
        const now = Math.floor(clock.now() / 1000)
        if (now !== second) [second, shown] = [now, 0]
        if (++shown > MAX_TAIL_RATE) return void skipped++

        // Print more than the limit, so that truncation can be detected.
        const text = print(maskRedacted(message), { length: 2 * MAX_MESSAGE_LENGTH })
        listener({
          at: times.now,
          topic: truncate(info.topic, 300),
          node: info.node ?? null,
          text: truncate(text, MAX_MESSAGE_LENGTH),
          cut: text.length > MAX_MESSAGE_LENGTH,
          skipped,
        })

        skipped = 0
      },
    })

    this.#tails.add(subscription)
    return () => {
      this.#tails.delete(subscription)
      subscription.close()
    }
  }

  /** Closes all tails. */
  close(): void {
    for (const subscription of this.#tails) subscription.close()
    this.#tails.clear()
  }

  /** Finds the node that holds the requested list. @throws TsunagiError `ERR_NOT_FOUND` */
  #findTarget(query: PageQuery): KnownNode {
    if (query.node !== undefined) {
      const node = this.#model.find(query.node)
      if (node !== undefined) return node
      throw new TsunagiError('ERR_NOT_FOUND', `unknown node ${query.node}`)
    }

    const isStore = query.list === 'keys' || query.list === 'locks'
    // `checkQuery` guarantees that queries for all other lists specify a node.
    const name = isStore ? query.store : query.list === 'topics' ? query.pubsub : ''
    const has = ({ reports }: KnownNode): boolean =>
      (isStore ? reports.stores : reports.pubsubs).some((it) => it.name === name)
    const target = this.#model.sorted().find(has)
    if (target !== undefined) return target
    throw new TsunagiError('ERR_NOT_FOUND', `no node reports a ${isStore ? 'store' : 'pub/sub'} named ${name}`)
  }

  #findActor(request: PageRequest, options: ObserveRequestOptions): Promise<Page<ActorView>> {
    const isHost = ({ reports }: KnownNode): boolean =>
      reports.actors.classes.some(({ name }) => name === request.class)
    const hosts = this.#model.reporting().filter(isHost)
    if (hosts.length === 0) throw new TsunagiError('ERR_NOT_FOUND', `no node hosts the actor class ${request.class}`)

    return findActor(
      new Map(hosts.map((host) => [host.name, this.#pageOn(host, request, options) as Promise<Page<ActorView>>])),
    )
  }

  /** Queries all nodes concurrently, skipping any that fail to respond. */
  async #search(request: PageRequest, options: ObserveRequestOptions): Promise<Page<SearchHit>> {
    const wanted = request.filter ?? ''
    const limit = request.limit ?? 100
    const nodes = this.#model.reporting()
    const pages = await Promise.all(
      nodes.map(async (known): Promise<readonly SearchHit[]> => {
        try {
          return await this.#searchOn(known, request, options)
        } catch {
          return []
        }
      }),
    )

    // Store keys are replicated to every node, so keep only one hit per key.
    const found = new Map<string, SearchHit>()
    for (const hit of pages.flat()) {
      const { kind, name, node, of } = hit
      const key = JSON.stringify([kind, name, of, kind === 'key' ? '' : node])
      if (!found.has(key)) found.set(key, hit)
    }

    const hits = [...found.values()].sort((a, b) => Number(b.name === wanted) - Number(a.name === wanted))
    return { items: hits.slice(0, limit), total: null, more: hits.length > limit }
  }

  async #searchOn(known: KnownNode, request: PageRequest, options: ObserveRequestOptions): Promise<SearchHit[]> {
    const { isBeam, name: node } = known
    const { items } = await this.#pageOn(known, isBeam ? { ...request, list: 'names' } : request, options)
    if (isBeam) return items.map((name) => ({ node, kind: 'process', name: name as string, of: null }))
    return items.map((hit) => ({ node, ...(hit as Omit<SearchHit, 'node'>) }))
  }

  /** @throws ObserveRequestError */
  async #pageOn(known: KnownNode, request: PageRequest, options: ObserveRequestOptions): Promise<Page<unknown>> {
    const { node, times } = this.#reporter
    if (known.isSelf) return getPage(node, request, times)
    if (known.isBeam) return this.#beamPage(known, request, options)
    return requestPage(node, known.name, request, options, known.correction)
  }

  async #beamPage(
    { name }: KnownNode,
    request: PageRequest,
    options: ObserveRequestOptions,
  ): Promise<Page<string | SupervisorView>> {
    if (request.list === 'supervisors') {
      const items = await beamSupervisors(this.#reporter.node, name, options)
      return { items, total: items.length, more: false }
    }
    if (request.list !== 'names') {
      throw new TsunagiError('ERR_OBSERVE_REFUSED', `${name} is a BEAM node, which lists only names and supervisors`)
    }
    return namePage(await beamNames(this.#reporter.node, name, options), request)
  }
}

/** @throws OptionError */
function checkQuery(query: PageQuery): PageRequest {
  oneOf(...LIST_NAMES)(query.list, 'list')
  if (query.list === 'search') string(query.filter, 'filter')
  if (query.list === 'actors') actorAddress(query.class, query.id)
  if (query.limit !== undefined) integer(1, 500)(query.limit, 'limit')
  if ((query.list === 'keys' || query.list === 'locks') && typeof query.store !== 'string') {
    throw new OptionError('store', query.store, 'the name of a store')
  }

  if (query.list === 'topics' && typeof query.pubsub !== 'string') {
    throw new OptionError('pubsub', query.pubsub, 'the name of a pub/sub')
  }

  const requiresNode = query.list === 'processes' || query.list === 'names' || query.list === 'supervisors'
  if (requiresNode && typeof (query as PageQuery).node !== 'string') {
    throw new OptionError('node', query.node, 'the name of a node')
  }

  try {
    return pageRequest(query, '')
  } catch (error) {
    throw new OptionError('query', query, 'a page query', `invalid query: ${(error as Error).message}`)
  }
}

/** @throws OptionError */
function checkAction(action: Action, by: string): ActionRequest {
  instance(action, 'action', 'an object such as { action: "ping", peer: "b@host" }', (it) => !Array.isArray(it))
  rejectUnknownOptions(action, ['action', 'node', 'peer', 'topology'])
  const actions = ['ping', 'connect', 'disconnect', 'reconnect', 'refresh', 'pause', 'resume', 'dismiss'] as const
  const kind = oneOf(...actions)(action.action, 'action') as Exclude<(typeof actions)[number], 'dismiss'>
  if (action.node !== undefined) string(action.node, 'node')
  const isTopologyAction = kind === 'refresh' || kind === 'pause' || kind === 'resume'
  const peer = 'peer' in action ? string(action.peer, 'peer') : null
  const topology = 'topology' in action ? string(action.topology, 'topology') : null
  if (isTopologyAction && topology === null) throw new OptionError('topology', undefined, 'the name of a topology')
  if (!isTopologyAction && peer === null) throw new OptionError('peer', undefined, 'the name of a node')
  return { action: kind, peer, topology, by }
}

/** Converts an internal {@link ObserveRequestError} to the error that callers of the observatory get. */
function toPublicError(error: unknown, name: string): unknown {
  if (!(error instanceof ObserveRequestError)) return error
  const text = `${name}: ${error.message}`
  if (error.state === 'late') return new TsunagiError('ERR_TIMEOUT', text, { cause: error })
  if (error.state === 'none') return new TsunagiError('ERR_NOCONNECTION', text, { cause: error })
  return new TsunagiError('ERR_OBSERVE_REFUSED', text, { cause: error })
}
