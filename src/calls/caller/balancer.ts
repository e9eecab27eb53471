import { type ErrorCode, TsunagiError } from '../../base/errors.ts'
import { soon } from '../../base/turn.ts'
import { noConnection, RpcError, type RpcTarget, refused, undefinedFunction } from '../../erlang/kernel/rpc/outcome.ts'
import type { NodeCore, NodeService } from '../../erlang/peers/node-core.ts'
import { type Atom, atom, isTuple, type Term } from '../../erlang/term/index.ts'
import { BUSY, DECLINED, EXPIRED, INVALID, OVERLOADED, UNAVAILABLE, UNDEF } from '../protocol/wire.ts'
import type { CallRouter } from './call-attempts.ts'

/** Comparing more providers costs time on every call and hardly improves the balance. */
const MAX_PROVIDERS_COMPARED = 8
/** Bounds the damage that an idempotent call does if it crashes every node that runs it. */
const MAX_RERUNS = 2
/** Ranks a provider whose slots are all held by streams behind the others, because its queue may not move for hours. */
const SATURATION_PENALTY = 2 ** 27
/** Ranks a node with an unanswered ping behind the healthy ones. */
const PROBE_PENALTY = 2 ** 28
/** Ranks a provider that keeps failing even lower. */
const EJECTION_PENALTY = 2 ** 29

/** The nodes that can take a call. */
export interface ProviderPool {
  /** Rotates the starting point of the search, so that equally loaded providers take turns. */
  cursor: number
  providers(): readonly { readonly nodeAtom: Atom }[]
  /** Whether a provider keeps failing, and so is only the last resort. */
  isEjected?(node: Atom): boolean
  /** Explains why a call has found no provider. */
  explainAbsence(): string
}

/** A call that any provider in a pool can answer. */
export interface BalancedCall {
  readonly pool: ProviderPool
  readonly outgoing: {
    readonly target: RpcTarget
    fail(error: unknown): void
    restoreError?(description: Term): unknown
  }
  readonly isIdempotent: boolean
  /** Identifies the method, if it may return a stream. */
  readonly methodKey?: string | undefined
  /** The nodes that did not run the call, with their reasons. */
  refusals: Map<Atom, Term> | undefined
  /** Whether a provider has withdrawn from under the call. The call may have been queued there, so it waits out an overload. */
  isDisplaced?: boolean
  /** How often the call was sent again although it may have run. */
  reruns: number
  /** Sends the call to a connected node. Earlier attempts keep running, and the first reply wins. */
  attempt(node: Atom): void
}

/** What this node knows about a provider that it has called recently. */
interface ProviderState {
  inFlight: number
  /** The number of open streams, by method. */
  readonly streams: Map<string | undefined, number>
  readonly idempotentCalls: Set<BalancedCall>
  /** Whether the provider has replied, or was idle, since the last check. */
  wasResponsive: boolean
  /** Whether the provider's silence has caused a ping that is still unanswered. */
  isProbed: boolean
}

/**
 * Sends each call to the provider with the fewest calls in flight from this node, and retries the calls that are safe
 * to retry. A provider that has calls in flight but sends no replies is probed, and is avoided until it answers.
 *
 * An open stream counts as load only for its own method. Streams may idle for hours, so counting them for other methods
 * would send every plain call to the newest provider. Streams do hold `concurrency` slots, which only the provider can
 * count. It therefore refuses a call that would wait for such a slot, and the caller chooses again with that count.
 */
export class LoadBalancer implements CallRouter<BalancedCall>, NodeService {
  readonly #core: NodeCore
  readonly #states = new Map<Atom, ProviderState>()
  readonly #waiting = new Set<BalancedCall>()
  #isWatching = false
  #isClosed = false

  constructor(core: NodeCore) {
    this.#core = core
  }

  dispatch(routed: BalancedCall): void {
    if (this.#isClosed)
      return routed.outgoing.fail(new TsunagiError('ERR_CLOSED', `the node ${this.#core.self.name} is closed`))
    if (!this.#isWatching) this.#watch()

    const node = this.#choose(routed)
    if (node !== undefined) return this.#send(routed, node)

    const error = refusalError(routed)
    if (error !== undefined) return routed.outgoing.fail(error)
    // A node that was unavailable may provide the module again later.
    routed.refusals = undefined
    this.#waiting.add(routed)
  }

  refused(routed: BalancedCall, node: Atom, reason: Term): void {
    routed.refusals ??= new Map()
    routed.isDisplaced ||= reason === UNAVAILABLE
    // A provider that has misjudged the deadline has corrected its estimate by now.
    if (reason !== EXPIRED) routed.refusals.set(node, reason)
    if (this.#nodesRunning(routed).length === 0) this.dispatch(routed)
  }

  lost(routed: BalancedCall): void {
    if (this.#nodesRunning(routed).length > 0) return
    if (routed.isIdempotent && routed.reruns++ < MAX_RERUNS) this.dispatch(routed)
    else routed.outgoing.fail(noConnection(routed.outgoing.target, undefined))
  }

  released(routed: BalancedCall, node: Atom, isAnswered: boolean): void {
    const state = this.#states.get(node) as ProviderState
    state.inFlight--
    if (routed.isIdempotent) state.idempotentCalls.delete(routed)
    if (isAnswered) state.wasResponsive = true
    else this.#probe(node, state)
  }

  streaming({ methodKey }: BalancedCall, node: Atom): () => void {
    const { streams } = this.#states.get(node) as ProviderState
    streams.set(methodKey, (streams.get(methodKey) ?? 0) + 1)
    return () => {
      const left = (streams.get(methodKey) as number) - 1
      if (left === 0) streams.delete(methodKey)
      else streams.set(methodKey, left)
    }
  }

  settled(routed: BalancedCall): void {
    if (this.#waiting.size > 0) this.#waiting.delete(routed)
  }

  lacksProvider({ pool }: BalancedCall): boolean {
    return pool.providers().length === 0
  }

  timeoutError(routed: BalancedCall, timeout: number): Error | undefined {
    if (!this.#waiting.has(routed)) return undefined
    const { pool, reruns } = routed
    const reason = atom(reruns === 0 ? 'no_provider' : 'timeout')

    const names = pool.providers().map(({ nodeAtom }) => nodeAtom.name)
    const why = names.length === 0 ? pool.explainAbsence() : `overloaded, leaving or unresponsive: ${names.join(', ')}`
    const failure = { code: 'ERR_TIMEOUT', class: 'error', reason } as const
    return new RpcError(routed.outgoing.target, failure, `found no provider within ${Math.round(timeout)} ms (${why})`)
  }

  /** Dispatches the waiting calls again, because a provider may have become available. */
  wake(): void {
    const waiting = [...this.#waiting]
    this.#waiting.clear()
    for (const routed of waiting) this.dispatch(routed)
  }

  /** A selector's pool includes a node as soon as it connects. */
  up(): void {
    if (this.#waiting.size > 0) soon(() => this.wake())
  }

  close(): void {
    this.#isClosed = true
    this.wake()
  }

  #choose({ methodKey, pool, refusals }: BalancedCall): Atom | undefined {
    const providers = pool.providers()
    const { length } = providers
    let best: Atom | undefined
    let bestLoad = Number.POSITIVE_INFINITY

    const start = ++pool.cursor
    for (let i = 0, compared = 0; i < length && compared < MAX_PROVIDERS_COMPARED && bestLoad > 0; i++) {
      const node = providers[(start + i) % length]?.nodeAtom as Atom
      const penalty = length > 1 && pool.isEjected?.(node) === true ? EJECTION_PENALTY : 0
      let load = this.#loadOf(node, methodKey) + penalty
      if (refusals?.has(node) === true) load = loadAfterRefusal(load, refusals.get(node))
      if (load < SATURATION_PENALTY) compared++
      if (load >= bestLoad) continue
      best = node
      bestLoad = load
    }
    return best
  }

  /** Infinite for a node that must not get calls. */
  #loadOf(node: Atom, methodKey: string | undefined): number {
    if (node !== this.#core.self) {
      const connector = this.#core.peers.find(node)
      if (connector?.link === undefined || connector.leaving !== undefined) return Number.POSITIVE_INFINITY
      if (this.#core.health.isSuspect(node.name)) return Number.POSITIVE_INFINITY
    }

    const state = this.#states.get(node)
    if (state === undefined) return 0
    const streams = state.streams.size === 0 ? 0 : (state.streams.get(methodKey) ?? 0)
    return state.inFlight + streams + (state.isProbed ? PROBE_PENALTY : 0)
  }

  /** Only an idempotent call can have several attempts, so this is empty for other calls. */
  #nodesRunning(routed: BalancedCall): Atom[] {
    return [...this.#states].filter(([, { idempotentCalls }]) => idempotentCalls.has(routed)).map(([node]) => node)
  }

  #send(routed: BalancedCall, node: Atom): void {
    let state = this.#states.get(node)
    if (state === undefined) {
      state = { inFlight: 0, streams: new Map(), idempotentCalls: new Set(), wasResponsive: true, isProbed: false }
      this.#states.set(node, state)
    }

    if (state.inFlight++ === 0) state.wasResponsive = true
    if (routed.isIdempotent) state.idempotentCalls.add(routed)
    routed.attempt(node)
  }

  #watch(): void {
    this.#core.health.watch(() => this.#check())
    this.#isWatching = true
  }

  /** Returns whether any calls are left. */
  #check(): boolean {
    for (const [node, state] of this.#states) {
      if (state.inFlight === 0 && !state.isProbed) {
        if (state.streams.size === 0) this.#states.delete(node)
      } else if (this.#core.health.isSuspect(node.name)) for (const routed of state.idempotentCalls) this.#hedge(routed)
      else if (!state.wasResponsive) this.#probe(node, state)
      state.wasResponsive = false
    }

    this.wake()
    this.#isWatching = this.#waiting.size > 0 || [...this.#states.values()].some(({ inFlight }) => inFlight > 0)
    return this.#isWatching
  }

  /** Starts another attempt if all nodes that are running a call are suspect. */
  #hedge(routed: BalancedCall): void {
    const isStalled = this.#nodesRunning(routed).every(({ name }) => this.#core.health.isSuspect(name))
    const node = isStalled && routed.reruns < MAX_RERUNS ? this.#choose(routed) : undefined
    if (node === undefined) return
    routed.reruns++
    this.#send(routed, node)
  }

  #probe(node: Atom, state: ProviderState): void {
    if (state.isProbed || this.#core.peers.linkTo(node) === undefined) return
    state.isProbed = true
    this.#core.health.probe(node.name, () => {
      state.isProbed = false
      state.wasResponsive = true
      this.wake()
    })
  }
}

export function isBusy(reason: Term): boolean {
  return isTuple(reason) && reason[0] === BUSY
}

/** A busy provider's queue moves only through the slots that no stream holds. Any other refusal rules a provider out. */
function loadAfterRefusal(load: number, reason: Term): number {
  if (!isBusy(reason)) return Number.POSITIVE_INFINITY
  const [, streams, slots] = reason as unknown as [Atom, number, number]
  return streams < slots ? ((load + 1) * slots) / (slots - streams) : load + SATURATION_PENALTY
}

/** The error for a call that every available provider has refused. Undefined if waiting may help. */
function refusalError(routed: BalancedCall): unknown {
  const refusals = [...(routed.refusals ?? [])].filter(([, reason]) => reason !== UNAVAILABLE && !isBusy(reason))
  const find = (kind: Atom) => refusals.find(([, reason]) => (isTuple(reason) ? reason[0] : reason) === kind)
  // An overloaded provider might have accepted the call, and a schema says more than a provider that lacks the method.
  const [node, reason] = find(OVERLOADED) ?? find(INVALID) ?? refusals[0] ?? []
  if (node === undefined || (reason === OVERLOADED && routed.isDisplaced)) return undefined

  const target = { ...routed.outgoing.target, node: node.name }
  const [kind, detail, message] = isTuple(reason) ? reason : [reason]
  if (kind === UNDEF) return undefinedFunction(target, [])
  if (kind === DECLINED) return new TsunagiError(detail as ErrorCode, String(message))
  if (kind === INVALID) return routed.outgoing.restoreError?.(detail) ?? refused(target, kind)
  if (kind !== OVERLOADED) return refused(target, reason)
  const failure = { code: 'ERR_OVERLOADED', class: 'error', reason } as const
  return new RpcError(target, failure, 'was refused: every provider that could take it is overloaded')
}
