import type { Clock } from '../../base/clock.ts'
import { conditionDefinition, DATA_LOSS_TTL_MS } from '../../base/condition-kinds.ts'
import type { ActiveCondition, Conditions } from '../../base/conditions.ts'
import { TsunagiError } from '../../base/errors.ts'
import { isCliNode } from '../../base/node-name.ts'
import { boolean, resolveOptions } from '../../base/options.ts'
import type { From } from '../../erlang/process/from.ts'
import { noReply } from '../../erlang/process/gen-server.ts'
import { type Atom, atom, isAtom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import { count, fields, maybe, text } from '../schema/shape.ts'
import { getAbsenceTracker } from './absences.ts'
import { runGuarded } from './guard.ts'
import type { ObservedNode } from './observed-node.ts'
import { getVitals } from './vitals.ts'

/** The registered name of the report service. */
export const REPORTER = 'tsunagi_observe'
/** The rate limit per peer, in cost units per second. Every request costs 1, except page requests. */
const MAX_COST_PER_SECOND = 20
/** Page requests cost more because they may scan a very large list. */
const PAGE_COST = 5

const REQUEST_KINDS = ['report', 'page', 'act', 'problems']
const CAST = atom('$gen_cast')
const DISMISS = atom('dismiss')
const DATA_LOSS = atom('data_loss')
const NODE_LOSS = atom('node_loss')
const OK = atom('ok')
const ERROR = atom('error')

/** Controls what observatories and dashboards on other nodes may do with this node, besides reading its reports. */
export interface Observable {
  /** Allows remote actions on this node: connect, disconnect and topology actions. Default false. */
  readonly actions?: boolean | undefined
}

/** Validates the `observable` option. Returns undefined if reporting is disabled. @throws OptionError */
export function checkObservable(value: boolean | Observable): Observable | undefined {
  if (typeof value === 'boolean') return value ? {} : undefined
  return resolveOptions(value, 'true, false, or { actions: true }', { actions: [boolean] }, 'observable.')
}

/**
 * Serves requests from observatories on other nodes, under the registered name `tsunagi_observe`. The code that builds
 * the responses is loaded on the first request.
 *
 * | call | reply |
 * |---|---|
 * | `{report, 1, Json}` | `{ok, Json}`: the state of the node, see `schema/report.ts` |
 * | `{page, 1, Json}` | `{ok, Json}`: one page of a list, such as the keys of a store |
 * | `{problems, 1, Json}` | `{ok, Json}`: the cluster's problems, as this node sees them |
 * | `{act, 1, Json}` | `{ok, Json}`: the result of an action; only with `observable: { actions: true }` |
 *
 * The cast `{dismiss, 1, Node}` makes the node forget the loss of `Node`, for example after that node has been
 * permanently removed. In place of a node, it can name a kind of data loss. The cast `{data_loss, 1, Json}` passes on
 * such a loss, and `{node_loss, 1, Json}` a lost node.
 *
 * Errors are `{error, Reason}`: `badarg` (invalid request), `version` (unsupported version), `busy` (more than 20
 * reports or 4 pages per second), `refused` (actions are disabled), `{failed, Text}`. Json is a UTF-8 binary, so that
 * requests create no atoms.
 */
export class ReportService {
  readonly #node: ObservedNode
  readonly #actions: boolean
  /** Answers a `problems` request. It is injected, because the observatory that it needs is a client of this service. */
  readonly #observe: () => Promise<string>
  readonly #clock: Clock
  /** The cost of each peer's requests in the current second. */
  readonly #spent = new Map<Atom, number>()
  #second = 0
  #problems: Promise<string> | undefined

  /** @throws TsunagiError `ERR_NAME_TAKEN` */
  constructor(node: ObservedNode, { actions = false }: Observable, observe: () => Promise<string>) {
    this.#observe = observe
    const internals = internalsOf(node)
    this.#node = node
    this.#actions = actions
    this.#clock = internals.clock

    getAbsenceTracker(node)
    getVitals(node)
    const service = internals.serve(REPORTER, { binaries: 'auto', maps: 'map' }, (message, peer) => {
      const request = isTuple(message) && message[0] === CAST ? message[1] : undefined
      if (!isTuple(request) || request.length !== 3 || request[1] !== 1) return
      const [kind, , text] = request
      if (typeof text !== 'string' || (peer !== undefined && internals.clusters.isForeign(peer.name))) return
      // The CLI may not reach every node, so its dismissals are passed on.
      if (kind === DISMISS && peer !== undefined && isCliNode(peer.name) && !isCliNode(node.name))
        runGuarded(node, () => dismiss(node, text))
      else if (kind === DISMISS) forget(node, text)
      else if (kind === NODE_LOSS && peer !== undefined) runGuarded(node, () => this.#adoptNodeLoss(peer, text))
      else if (kind === DATA_LOSS) runGuarded(node, () => adoptDataLoss(node.conditions, text, this.#clock.now()))
    })

    service.callHandler = (request, from, peer) => this.#answer(request, from, peer)
    node.conditions.onDataLoss = () => this.#shareDataLosses(node.nodes())
    internals.followCluster({ joined: ({ name }) => runGuarded(node, () => this.#welcome(name)), left() {} })
  }

  /** Tells a new peer about the losses that it has not witnessed. */
  #welcome(peer: string): void {
    const node = this.#node
    if (node.closed || isCliNode(peer)) return
    this.#shareDataLosses([peer])
    for (const loss of getAbsenceTracker(node).encodeLosses()) node.abcast([peer], REPORTER, tuple(NODE_LOSS, 1, loss))
  }

  #adoptNodeLoss(peer: Atom, json: string): void {
    const outdated = getAbsenceTracker(this.#node).adoptLoss(json)
    if (outdated !== undefined) this.#node.abcast([peer.name], REPORTER, tuple(DISMISS, 1, outdated))
  }

  #shareDataLosses(peers: readonly string[]): void {
    const node = this.#node
    if (node.closed) return
    const members = peers.filter((peer) => internalsOf(node).clusters.isMember(peer) && !isCliNode(peer))
    for (const loss of listDataLosses(node.conditions)) {
      runGuarded(node, () =>
        node.abcast(members, REPORTER, tuple(DATA_LOSS, 1, encodeDataLoss(loss, this.#clock.now()))),
      )
    }
  }

  #answer(request: Term, from: From, peer: Atom | undefined): Term | typeof noReply {
    const [kind, version, json] = isTuple(request) && request.length === 3 ? request : []
    if (!isAtom(kind) || !REQUEST_KINDS.includes(kind.name)) return errorReply('badarg')
    if (version !== 1) return errorReply('version')
    if (typeof json !== 'string') return errorReply('badarg')
    if (!this.#admits(peer, kind === atom('page') ? PAGE_COST : 1)) return errorReply('busy')
    if (kind === atom('act') && !this.#actions) return errorReply('refused')
    void this.#answerAsync(kind.name, json, peer?.name ?? this.#node.name).then((reply) => from.reply(reply))
    return noReply
  }

  async #answerAsync(kind: string, json: string, peer: string): Promise<Term> {
    try {
      if (kind === 'problems') return tuple(OK, await this.#findProblems())
      const { handleRequest: answerOf } = await import('./request-handler.ts')
      return tuple(OK, await answerOf(this.#node, this.#actions, kind, json, peer))
    } catch (error) {
      if (error instanceof TypeError || error instanceof SyntaxError) return errorReply('badarg')
      const text = error instanceof TsunagiError ? error.message : 'the request failed'
      return tuple(ERROR, tuple(atom('failed'), text))
    }
  }

  /** Concurrent requests share one observation, because it polls the whole cluster. */
  #findProblems(): Promise<string> {
    this.#problems ??= this.#observe().finally(() => {
      this.#problems = undefined
    })
    return this.#problems
  }

  #admits(peer: Atom | undefined, cost: number): boolean {
    if (peer === undefined) return true
    const second = Math.floor(this.#clock.now() / 1000)
    if (second !== this.#second) this.#spent.clear()
    this.#second = second
    const spent = (this.#spent.get(peer) ?? 0) + cost
    this.#spent.set(peer, spent)
    return spent <= MAX_COST_PER_SECOND
  }
}

/** Makes this node and all connected nodes forget a lost node, or a kind of data loss. See `AbsenceTracker.dismiss`. */
export function dismiss(node: ObservedNode, lost: string): void {
  forget(node, lost)
  node.abcast(node.nodes(), REPORTER, tuple(DISMISS, 1, lost))
}

function forget(node: ObservedNode, lost: string): void {
  getAbsenceTracker(node).dismiss(lost)
  for (const { kind, subject } of listDataLosses(node.conditions))
    if (kind === lost) node.conditions.clear(kind, subject)
}

function errorReply(reason: string): Term {
  return tuple(ERROR, atom(reason))
}

/** Reports this close together describe the same loss, which several nodes have noticed. */
const SAME_LOSS_MS = 1000

const line = text(1000)
const lossShape = fields({ kind: line, subject: line, message: line, reason: maybe(line), advice: line, age: count })

/** The warnings about lost data that a node currently has. */
function listDataLosses(conditions: Conditions): ActiveCondition[] {
  return conditions.list().filter(({ kind }) => conditionDefinition(kind).isDataLoss)
}

/**
 * Encodes a loss for the other nodes. Often only one node notices it, and that node is the one most likely to be
 * restarted after the incident, so every node keeps a copy of the warning.
 */
export function encodeDataLoss({ since, ...loss }: ActiveCondition, now: number): string {
  return JSON.stringify({ ...loss, age: now - since })
}

/** Raises the warning for a loss that a peer has reported, with the same expiry. @throws if the report is malformed */
export function adoptDataLoss(conditions: Conditions, json: string, now: number): void {
  const loss = lossShape(JSON.parse(json), '')
  const { age, kind, subject } = loss
  const { isDataLoss, level } = conditionDefinition(kind)
  const known = listDataLosses(conditions).find((it) => it.kind === kind && it.subject === subject)
  if (!isDataLoss || age >= DATA_LOSS_TTL_MS || (known !== undefined && now - age < known.since + SAME_LOSS_MS)) return

  conditions.clear(kind, subject)
  conditions.raise({ ...loss, reason: loss.reason ?? undefined, level, after: 0, ttl: DATA_LOSS_TTL_MS - age })
}
