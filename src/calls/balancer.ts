import { withoutContext } from '../base/async-context.ts'
import type { Timer } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import { soon } from '../base/turn.ts'
import { noConnection, RpcError, type RpcTarget, refused, undefinedFunction } from '../kernel/rpc/outcome.ts'
import type { NodeCore, NodeService } from '../node/node-core.ts'
import { type Atom, atom, type Term } from '../term/index.ts'
import type { CallRouter } from './outgoing.ts'
import { UNAVAILABLE, UNDEF } from './wire.ts'

/** How often quiet providers are probed and waiting calls are dispatched again. */
const CHECK_INTERVAL_MS = 250
/** A node that leaves a ping unanswered for this long gets no calls until it answers. */
const UNRESPONSIVE_AFTER_MS = 1000
/** Comparing more providers costs time on every call and hardly improves the balance. */
const MAX_PROVIDERS_COMPARED = 8
/** Bounds the damage that an idempotent call does if it crashes every node that runs it. */
const MAX_RERUNS = 2
/** Ranks a node with an unanswered ping behind all others. */
const PROBE_PENALTY = 2 ** 29

/** The nodes that can take a call. */
export interface ProviderPool {
  /** Rotates the starting point of the search, so that equally loaded providers take turns. */
  cursor: number
  providers(): readonly { readonly nodeAtom: Atom }[]
  /** Explains why a call has found no provider. */
  explainAbsence(): string
}

/** A call that any provider in a pool can answer. */
export interface BalancedCall {
  readonly pool: ProviderPool
  readonly target: RpcTarget
  readonly isIdempotent: boolean
  /** The node that is handling the current attempt. */
  readonly node: Atom | undefined
  /** The nodes that did not run the call, with their reasons. */
  refusals: Map<Atom, Term> | undefined
  /** How often the call was sent again although it may have run. */
  reruns: number
  /** Sends the call to a connected node, and cancels the previous attempt. */
  attempt(node: Atom): void
  fail(error: unknown): void
}

/** What this node knows about a provider that it has called recently. */
interface ProviderState {
  inFlight: number
  readonly idempotentCalls: Set<BalancedCall>
  /** Whether the provider has replied, or was idle, since the last check. */
  wasResponsive: boolean
  /** When the unanswered ping was sent. */
  probedAt: number | undefined
}

/**
 * Sends each call to the provider with the fewest calls in flight from this node, and retries the calls that are safe
 * to retry.
 *
 * A frozen node keeps its connections until the tick timeout, and silence alone cannot distinguish it from a slow
 * method. So a provider that has calls in flight but sends no replies is pinged, and is avoided until it answers.
 */
export class LoadBalancer implements CallRouter<BalancedCall>, NodeService {
  readonly #core: NodeCore
  readonly #states = new Map<Atom, ProviderState>()
  readonly #waiting = new Set<BalancedCall>()
  #timer: Timer | undefined
  #isClosed = false

  constructor(core: NodeCore) {
    this.#core = core
  }

  dispatch(call: BalancedCall): void {
    if (this.#isClosed) return call.fail(new TsunagiError('ERR_CLOSED', `the node ${this.#core.self.name} is closed`))
    if (this.#timer === undefined) this.#scheduleCheck()

    const node = this.#choose(call)
    if (node !== undefined) return this.#send(call, node)

    const error = refusalError(call)
    if (error !== undefined) return call.fail(error)
    // A node that was unavailable may provide the module again later.
    call.refusals = undefined
    this.#waiting.add(call)
  }

  refused(call: BalancedCall, node: Atom, reason: Term): void {
    call.refusals ??= new Map()
    call.refusals.set(node, reason)
    this.dispatch(call)
  }

  lost(call: BalancedCall): void {
    if (call.isIdempotent && call.reruns++ < MAX_RERUNS) this.dispatch(call)
    else call.fail(noConnection(call.target, undefined))
  }

  released(call: BalancedCall, node: Atom, isAnswered: boolean): void {
    const state = this.#states.get(node) as ProviderState
    state.inFlight--
    if (call.isIdempotent) state.idempotentCalls.delete(call)
    if (isAnswered) state.wasResponsive = true
    else this.#probe(node, state)
  }

  settled(call: BalancedCall): void {
    if (this.#waiting.size > 0) this.#waiting.delete(call)
  }

  timeoutError(call: BalancedCall, timeout: number): Error | undefined {
    if (call.node !== undefined) return undefined
    const { pool, reruns, target } = call
    const reason = atom(reruns === 0 ? 'no_provider' : 'timeout')

    const names = pool.providers().map(({ nodeAtom }) => nodeAtom.name)
    const why = names.length === 0 ? pool.explainAbsence() : `leaving or unresponsive: ${names.join(', ')}`
    const failure = { code: 'ERR_TIMEOUT', class: 'error', reason } as const
    return new RpcError(target, failure, `found no provider within ${timeout} ms (${why})`)
  }

  /** Dispatches the waiting calls again, because a provider may have become available. */
  wake(): void {
    const waiting = [...this.#waiting]
    this.#waiting.clear()
    for (const call of waiting) this.dispatch(call)
  }

  /** A selector's pool includes a node as soon as it connects. */
  up(): void {
    if (this.#waiting.size > 0) soon(() => this.wake())
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.wake()
  }

  #choose({ pool, refusals }: BalancedCall): Atom | undefined {
    const providers = pool.providers()
    const { length } = providers
    let best: Atom | undefined
    let bestLoad = Number.POSITIVE_INFINITY

    const start = ++pool.cursor
    for (let i = 0, compared = 0; i < length && compared < MAX_PROVIDERS_COMPARED && bestLoad > 0; i++) {
      const node = providers[(start + i) % length]?.nodeAtom as Atom
      const load = refusals?.has(node) === true ? Number.POSITIVE_INFINITY : this.#loadOf(node)
      if (load < PROBE_PENALTY) compared++
      if (load >= bestLoad) continue
      best = node
      bestLoad = load
    }
    return best
  }

  /** Infinite for a node that must not get calls. */
  #loadOf(node: Atom): number {
    if (node !== this.#core.self) {
      const connector = this.#core.peers.find(node)
      if (connector?.link === undefined || connector.leaving !== undefined) return Number.POSITIVE_INFINITY
    }

    const state = this.#states.get(node)
    if (state?.probedAt === undefined) return state?.inFlight ?? 0
    return this.#isUnresponsive(state) ? Number.POSITIVE_INFINITY : state.inFlight + PROBE_PENALTY
  }

  #isUnresponsive({ probedAt }: ProviderState): boolean {
    return probedAt !== undefined && this.#core.options.clock.now() - probedAt >= UNRESPONSIVE_AFTER_MS
  }

  #send(call: BalancedCall, node: Atom): void {
    let state = this.#states.get(node)
    if (state === undefined) {
      state = { inFlight: 0, idempotentCalls: new Set(), wasResponsive: true, probedAt: undefined }
      this.#states.set(node, state)
    }

    if (state.inFlight++ === 0) state.wasResponsive = true
    if (call.isIdempotent) state.idempotentCalls.add(call)
    call.attempt(node)
  }

  #scheduleCheck(): void {
    // The checks and their pings do not belong to the trace of whichever call happened to start the timer.
    withoutContext(() => {
      this.#timer = this.#core.options.clock.after(CHECK_INTERVAL_MS, () => this.#check(), { keepAlive: true })
    })
  }

  #check(): void {
    for (const [node, state] of this.#states) {
      if (this.#isUnresponsive(state)) this.#moveIdempotentCalls(state)
      else if (state.inFlight > 0 && !state.wasResponsive) this.#probe(node, state)
      else if (state.inFlight === 0 && state.probedAt === undefined) this.#states.delete(node)
      state.wasResponsive = false
    }

    this.#timer = undefined
    this.wake()
    const isInUse = [...this.#states.values()].some(({ inFlight }) => inFlight > 0)
    if (isInUse && this.#timer === undefined) this.#scheduleCheck()
  }

  #moveIdempotentCalls({ idempotentCalls }: ProviderState): void {
    for (const call of [...idempotentCalls]) {
      const node = call.reruns < MAX_RERUNS ? this.#choose(call) : undefined
      if (node === undefined) continue
      call.reruns++
      this.#send(call, node)
    }
  }

  #probe(node: Atom, state: ProviderState): void {
    if (this.#isClosed || state.probedAt !== undefined || this.#core.peers.linkTo(node) === undefined) return
    state.probedAt = this.#core.options.clock.now()

    const answered = (): void => {
      state.probedAt = undefined
      state.wasResponsive = true
      this.wake()
    }
    this.#core.ping(node, { timeout: Number.POSITIVE_INFINITY }).then(answered, answered)
  }
}

/** The error for a call that every available provider has refused. Undefined if waiting may help. */
function refusalError(call: BalancedCall): Error | undefined {
  for (const [node, reason] of call.refusals ?? []) {
    if (reason === UNAVAILABLE) continue
    const target = { ...call.target, node: node.name }
    return reason === UNDEF ? undefinedFunction(target, []) : refused(target, reason)
  }
  return undefined
}
