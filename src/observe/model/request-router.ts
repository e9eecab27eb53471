import { actorAddress } from '../../actors/protocol/wire.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { conditionDefinition } from '../../base/condition-kinds.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { checkNodeName, isCliNode } from '../../base/node-name.ts'
import { instance, integer, oneOf, rejectUnknownOptions, string } from '../../base/options.ts'
import { maskRedacted } from '../../erlang/process/redaction.ts'
import { print, type Term } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import { runGuarded } from '../report/guard.ts'
import { dismiss } from '../report/report-service.ts'
import type { Reporter } from '../report/reporter.ts'
import { getPage, namePage, runAction } from '../report/request-handler.ts'
import type { Hit } from '../report/store-pages.ts'
import type { Action, ActionResult, ActorView, Page, PageQuery, SearchHit, TailMessage } from '../schema/observatory.ts'
import {
  type ActionRequest,
  actionResultFields,
  LIST_NAMES,
  type PageRequest,
  pageRequest,
} from '../schema/requests.ts'
import { fields, truncate } from '../schema/shape.ts'
import type { TopicView } from '../schema/view.ts'
import { BeamClient } from './beam-node.ts'
import type { ClusterModel } from './cluster-model.ts'
import type { KnownNode } from './known-node.ts'
import { collectPages, mergeHits, mergeTopicPages } from './merged-pages.ts'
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
const MAX_MESSAGE_LENGTH = 2000

/**
 * Implements an observatory's `page`, `act` and `tail` methods. Each request either runs locally or is forwarded to its
 * target node.
 */
export class RequestRouter {
  readonly #model: ClusterModel
  readonly #reporter: Reporter
  readonly #options: ObserveRequestOptions
  readonly #tails = new Set<() => void>()

  constructor(model: ClusterModel, reporter: Reporter, options: ObserveRequestOptions) {
    this.#model = model
    this.#reporter = reporter
    this.#options = options
  }

  /** See `Observatory.page`. */
  async page(query: PageQuery): Promise<Page<unknown>> {
    const request = checkQuery(query)
    if (query.list === 'search') return await this.#search(request)
    if (query.list === 'actors') return await this.#findActor(request)
    if (query.list === 'topics' && query.node === undefined) return await this.#allTopics(request)
    const target = this.#findTarget(query)
    try {
      return await this.#pageOn(target, request)
    } catch (error) {
      throw toPublicError(error, target.name)
    }
  }

  /** See `Observatory.act`. */
  async act(action: Action, by: string): Promise<ActionResult> {
    const { journal, node } = this.#reporter
    if (action?.action === 'dismiss') return this.#dismiss(action, by)

    const request = checkAction(action, by)
    const name = action.node ?? node.name
    if (name === node.name) return runAction(this.#reporter, request)

    try {
      const answer = await sendRequest(node, name, 'act', request, { ...this.#options, timeout: ACTION_TIMEOUT_MS })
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
    const show = (message: Term, info: TailOrigin, skipped: number): void => {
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
    }
    // A late message is shown from a timer, where nothing else would catch an error.
    const limiter = new TailLimiter(clock, (...args) => runGuarded(node, () => show(...args)))
    const subscription = pubsub.subscribe<Term>(topic, {
      pattern: topic.includes('*'),
      onMessage: (message, info) => limiter.offer(message, info),
    })

    const stop = (): void => {
      this.#tails.delete(stop)
      limiter.close()
      subscription.close()
    }
    this.#tails.add(stop)
    return stop
  }

  /** Closes all tails. */
  close(): void {
    for (const stop of this.#tails) stop()
  }

  /** Finds the node that holds the requested list. @throws TsunagiError `ERR_NOT_FOUND` */
  #findTarget(query: PageQuery): KnownNode {
    if (query.node !== undefined) {
      const node = this.#model.find(query.node)
      if (node !== undefined) return node
      throw new TsunagiError('ERR_NOT_FOUND', `unknown node ${query.node}`)
    }

    // `checkQuery` guarantees that queries for all other lists specify a node.
    const name = 'store' in query ? query.store : ''
    const target = this.#model.sorted().find(({ reports }) => reports.stores.some((it) => it.name === name))
    if (target !== undefined) return target
    throw new TsunagiError('ERR_NOT_FOUND', `no node reports a store named ${name}`)
  }

  #findActor(request: PageRequest): Promise<Page<ActorView>> {
    const isHost = ({ reports }: KnownNode): boolean => reports.actors.classes.some((it) => it.name === request.class)
    const hosts = this.#model.reporting().filter(isHost)
    if (hosts.length === 0) throw new TsunagiError('ERR_NOT_FOUND', `no node hosts the actor class ${request.class}`)

    return findActor(new Map(hosts.map((it) => [it.name, this.#pageOn(it, request) as Promise<Page<ActorView>>])))
  }

  async #search(request: PageRequest): Promise<Page<SearchHit>> {
    const nodes = this.#model.sorted().filter(({ name }) => this.#model.isUp(name) && !isCliNode(name))
    const answers = await collectPages(new Map(nodes.map((it) => [it.name, this.#searchOn(it, request)])))
    return mergeHits(answers, request.filter ?? '', request.limit ?? 100)
  }

  async #searchOn(known: KnownNode, request: PageRequest): Promise<Page<SearchHit>> {
    const { isBeam, name: node } = known
    const page = await this.#pageOn(known, isBeam ? { ...request, list: 'names' } : request)
    const toHit = (item: unknown): SearchHit =>
      isBeam ? { node, kind: 'process', name: item as string, of: null, host: null } : { node, ...(item as Hit) }
    return { ...page, items: page.items.map(toHit) }
  }

  async #allTopics(request: PageRequest): Promise<Page<TopicView>> {
    const has = ({ reports }: KnownNode): boolean => reports.pubsubs.some(({ name }) => name === request.pubsub)
    const nodes = this.#model.reporting().filter(has)
    if (nodes.length === 0) throw new TsunagiError('ERR_NOT_FOUND', `no node reports a pub/sub named ${request.pubsub}`)

    // A topic's sum needs its subscribers on every node, even where it is not among the first.
    const ask = (node: KnownNode) => this.#pageOn(node, { ...request, limit: 500 }) as Promise<Page<TopicView>>
    const answers = await collectPages(new Map(nodes.map((node) => [node.name, ask(node)])))
    return mergeTopicPages(answers, request.order, request.limit ?? 100)
  }

  /** @throws ObserveRequestError */
  async #pageOn(known: KnownNode, request: PageRequest): Promise<Page<unknown>> {
    const { node, times } = this.#reporter
    if (known.isSelf) return getPage(node, request, times)
    if (!known.isBeam) return requestPage(node, known.name, request, this.#options, known.correction)

    const client = new BeamClient(node, known.name, this.#options)
    if (request.list === 'names') return namePage(await client.names(), request)
    if (request.list !== 'supervisors') {
      const text = `${known.name} is a BEAM node, which lists only names and supervisors`
      throw new TsunagiError('ERR_OBSERVE_REFUSED', text)
    }
    const items = await client.supervisors()
    return { items, total: items.length, more: false }
  }
}

/** @throws OptionError */
function checkQuery(query: PageQuery): PageRequest {
  oneOf(...LIST_NAMES)(query.list, 'list')
  if (query.list === 'search') string(query.filter, 'filter')
  if (query.list === 'actors') actorAddress(query.class, query.id)
  if (query.limit !== undefined) integer(1, 500)(query.limit, 'limit')
  if ((query.list === 'keys' || query.list === 'locks' || query.list === 'roles') && typeof query.store !== 'string') {
    throw new OptionError('store', query.store, 'the name of a store')
  }

  if (query.list === 'keys' && query.after !== undefined && query.order !== undefined) {
    throw new OptionError('after', query.after, 'no value, because it cannot be combined with `order`')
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

/** The maximum number of messages per second for one tail. */
const MAX_TAIL_RATE = 50

interface TailOrigin {
  readonly topic: string
  readonly node?: string | undefined
}

/**
 * Limits the rate of a tail. Each message carries the number that were skipped before it, so the last one of a burst is
 * delivered late rather than dropped. Otherwise nothing would show that the burst was cut.
 */
class TailLimiter {
  readonly #clock: Clock
  readonly #deliver: (message: Term, origin: TailOrigin, skipped: number) => void
  #windowEndsAt = Number.NEGATIVE_INFINITY
  #shown = 0
  #held: { readonly message: Term; readonly origin: TailOrigin; readonly skipped: number } | undefined
  #timer: Timer | undefined

  constructor(clock: Clock, deliver: (message: Term, origin: TailOrigin, skipped: number) => void) {
    this.#clock = clock
    this.#deliver = deliver
  }

  offer(message: Term, origin: TailOrigin): void {
    const now = this.#clock.now()
    if (now >= this.#windowEndsAt) {
      this.#release()
      this.#windowEndsAt = now + 1000
      this.#shown = 0
    }
    if (++this.#shown <= MAX_TAIL_RATE) return this.#deliver(message, origin, 0)

    this.#held = { message, origin, skipped: this.#held === undefined ? 0 : this.#held.skipped + 1 }
    this.#timer ??= this.#clock.after(this.#windowEndsAt - now, () => this.#release())
  }

  close(): void {
    this.#timer?.cancel()
  }

  #release(): void {
    const held = this.#held
    this.#timer?.cancel()
    this.#timer = undefined
    this.#held = undefined
    if (held !== undefined) this.#deliver(held.message, held.origin, held.skipped)
  }
}
