import { randomInt } from 'node:crypto'
import { captureContext } from '../../base/async-context.ts'
import { errorMessage, hasCode, OptionError } from '../../base/errors.ts'
import { checkNodeName } from '../../base/node-name.ts'
import { plainObject, rejectUnknownOptions } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { deferred, isTimeoutReason } from '../../base/wait.ts'
import { hasWildcard, wildcardMatcher } from '../../base/wildcard.ts'
import { checkAtom } from '../../erlang/kernel/rpc/exposed.ts'
import { RpcError, type RpcTarget, timedOut } from '../../erlang/kernel/rpc/outcome.ts'
import type { Rpc, RpcOptions } from '../../erlang/kernel/rpc/rpc.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import { recordCallTimeout, TIMED_OUT_CALLS } from '../../erlang/process/failing-calls.ts'
import { encodeTerm } from '../../erlang/term/encode.ts'
import { type Atom, atom, type EncodeOptions, type Term } from '../../erlang/term/index.ts'
import { fromIncomingTerm, toOutgoingTerm } from '../../erlang/term/json-values.ts'
import { checkTermOptions } from '../../erlang/term/term.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { withPlainInstances } from '../protocol/call-values.ts'
import { resolveIdempotent } from '../protocol/proxy.ts'
import { decodeValue, onAnyAbort, splitSignals, UNAVAILABLE } from '../protocol/wire.ts'
import type { BalancedCall, LoadBalancer, ProviderPool } from './balancer.ts'
import { type BeamApplication, BeamApplications } from './beam-applications.ts'
import { resolveCallSettings } from './call-settings.ts'
import { createRpcProxy, PROXY_OPTIONS, type ProxyOptions, type RemoteModule } from './rpc-proxy.ts'

const REDIAL_INTERVAL_MS = 1000

/** Selects nodes by name. */
export interface NodeSelector {
  /**
   * A node name or a pattern in which `*` stands for any characters, such as `my_app@*`, or a list of them. A pattern
   * matches only connected nodes. A node that is named in full is dialed.
   */
  readonly nodes: string | readonly string[]
}

/** Options for `node.proxy({ nodes }, module)`. `timeout` includes the wait for a matching node. */
export interface SelectorProxyOptions<Api> extends ProxyOptions<Api> {
  /**
   * The functions that are safe to run more than once, or true for all. They are sent to another node if theirs
   * disconnects, shuts down or stops responding. Default: none.
   */
  readonly idempotent?: boolean | readonly (keyof Api & string)[] | undefined
}

/** Options for {@link SelectorCalls.call}. */
export interface SelectorCallOptions extends RpcOptions {
  readonly idempotent?: boolean
  /** Calls that share this object go to the same node, for as long as it is available. */
  readonly affinity?: { node?: Atom }
}

/** Calls functions through `erpc` on any node that matches a selector. */
export class SelectorCalls {
  readonly core: NodeCore
  readonly balancer: LoadBalancer
  readonly rpc: Rpc
  readonly applications: BeamApplications

  constructor(core: NodeCore, balancer: LoadBalancer, rpc: Rpc) {
    this.core = core
    this.balancer = balancer
    this.rpc = rpc
    this.applications = new BeamApplications(core, rpc, () => balancer.wake())
  }

  /** Makes one call with raw terms: the node's `values` and `atoms` options do not apply. @throws like `node.rpc` */
  async call(
    selector: NodeSelector,
    module: string,
    name: string,
    args: readonly Term[],
    options: SelectorCallOptions = {},
  ): Promise<Term> {
    const pool = new NodePool(this, selector, module)
    pool.isEjected = (node) => node !== (options.affinity?.node ?? node)
    return await new SelectorCall(this, pool, module, name, args, options).start([])
  }

  /** @throws OptionError */
  proxy<Api>(selector: NodeSelector, module: string, options: SelectorProxyOptions<Api> = {}): RemoteModule<Api> {
    rejectUnknownOptions(options, [...PROXY_OPTIONS, 'idempotent'])
    checkTermOptions(options.terms, 'terms.')
    const pool = new NodePool(this, selector, module)
    const isIdempotent = resolveIdempotent(options.idempotent)
    const { terms, types } = this.core.options

    return createRpcProxy(pool.description, module, options.schemas, async (name, given) => {
      const { args = given, signals = [] } = splitSignals(given) ?? {}
      const sent = args.map((arg) => toOutgoingTerm(withPlainInstances(arg, types), terms))
      const call = new SelectorCall(this, pool, module, name, sent, { ...options, idempotent: isIdempotent(name) })
      const result = await call.start(signals)
      return fromIncomingTerm(result, options.terms ?? terms)
    })
  }
}

/** The connected nodes that match a selector, unless the module's application is known not to be running there. */
class NodePool implements ProviderPool {
  cursor = randomInt(2 ** 16)
  isEjected?: (node: Atom) => boolean
  readonly description: string
  readonly applicationOn: (node: Atom) => BeamApplication | undefined
  readonly #core: NodeCore
  readonly #matchers: readonly ((name: string) => boolean)[]
  readonly #named: readonly Atom[]
  #dialedAt = Number.NEGATIVE_INFINITY
  #dialError: unknown

  constructor({ core, applications }: SelectorCalls, selector: NodeSelector, module: string) {
    rejectUnknownOptions(plainObject(selector, 'selector', '{ nodes }'), ['nodes'])
    const patterns: readonly string[] = Array.isArray(selector.nodes) ? selector.nodes : [selector.nodes]
    if (patterns.length === 0 || patterns.some((pattern) => typeof pattern !== 'string')) {
      throw new OptionError('nodes', selector.nodes, 'a node name, a pattern such as my_app@*, or a list of them')
    }

    this.description = patterns.join(', ')
    this.applicationOn = (node) => applications.of(node, module)
    this.#core = core
    this.#matchers = patterns.map(wildcardMatcher)
    this.#named = patterns.filter((name) => !hasWildcard(name)).map((name) => atom(checkNodeName(name, 'nodes').full))
  }

  providers(): { readonly nodeAtom: Atom }[] {
    this.#dialNamedNodes()
    const matching = this.#matching()
    // If the module has an application on one node, a node that knows none has yet to load it.
    const isRunning = matching.some(({ nodeAtom }) => this.applicationOn(nodeAtom)?.status === 'running')
    const available = matching.filter(({ nodeAtom }) => {
      const application = this.applicationOn(nodeAtom)
      if (application?.status === undefined || application.status === (isRunning ? 'running' : 'none')) return true
      void application.refresh()
      return false
    })
    if (available.length > 0) return available
    return matching.filter(({ nodeAtom }) => this.applicationOn(nodeAtom)?.status === 'loaded')
  }

  #matching(): { readonly nodeAtom: Atom }[] {
    const { peers, self } = this.#core
    const matching: { readonly nodeAtom: Atom }[] = this.#named.includes(self) ? [{ nodeAtom: self }] : []
    for (const { peer } of peers.links) {
      if (this.#matchers.some((matches) => matches(peer.name))) matching.push({ nodeAtom: peer })
    }
    return matching
  }

  explainAbsence(): string {
    const names = this.#matching().map(({ nodeAtom }) => nodeAtom.name)
    if (names.length > 0) return `the module's application is not running on ${names.join(', ')}`
    const why = this.#dialError === undefined ? '' : `: ${errorMessage(this.#dialError)}`
    return `no connected node matches ${this.description}${why}`
  }

  /** Dials the nodes that are named in full, as sending them a message would. */
  #dialNamedNodes(): void {
    const { options, peers, self } = this.#core
    if (this.#named.length === 0 || options.distAutoConnect === 'never' || peers.leaving) return
    if (options.clock.now() < this.#dialedAt + REDIAL_INTERVAL_MS) return
    this.#dialedAt = options.clock.now()

    for (const node of this.#named) {
      if (node === self || peers.find(node)?.barred === true) continue
      const connected = peers.connector(node.name).connect()
      connected.catch((error: unknown) => {
        this.#dialError = error
      })
    }
  }
}

class SelectorCall extends Pending<Term> implements BalancedCall {
  readonly outgoing = this
  readonly pool: NodePool
  readonly isIdempotent: boolean
  target: RpcTarget
  refusals: Map<Atom, Term> | undefined
  reruns = 0
  readonly #calls: SelectorCalls
  readonly #options: SelectorCallOptions
  readonly #args: readonly Term[]
  readonly #result: Promise<Term>
  /** The caller's async context, which holds the parent span. */
  readonly #inCallerContext = captureContext()
  readonly #attempts = new Map<Atom, AbortController>()
  #stopWatchingSignals: (() => void) | undefined

  constructor(
    calls: SelectorCalls,
    pool: NodePool,
    module: string,
    name: string,
    args: readonly Term[],
    options: SelectorCallOptions,
  ) {
    const { promise, resolve, reject } = deferred<Term>()
    super(resolve, reject)
    this.#result = promise
    this.#calls = calls
    this.#options = options
    this.pool = pool
    this.isIdempotent = options.idempotent === true

    const [moduleAtom, nameAtom] = [atom(checkAtom(module, 'module')), atom(checkAtom(name, 'function'))]
    this.target = { node: pool.description, module: moduleAtom, name: nameAtom, arity: args.length }
    this.#args = snapshot(args, calls.core.options.types, calls.core.options.terms.keys)
  }

  start(argumentSignals: readonly AbortSignal[]): Promise<Term> {
    const { module, name } = this.target
    const signals = [this.#options.signal, ...argumentSignals]
    return this.#calls.rpc.measure(module.name, name.name, signals, () => this.#dispatch(argumentSignals))
  }

  #dispatch(argumentSignals: readonly AbortSignal[]): Promise<Term> {
    const { balancer, core } = this.#calls
    const settings = resolveCallSettings(this.#options)
    const { timeout } = settings
    const signals = [...settings.signals, ...argumentSignals]
    for (const signal of signals) signal.throwIfAborted()

    const { clock } = core.options
    const startedAt = signals.length === 0 ? 0 : clock.now()
    const recordTimeout = (waitedMs: number): void => {
      recordCallTimeout(core.processes.conditions, this.#label, waitedMs, [...this.#attempts.keys()].at(-1)?.name)
    }
    this.#stopWatchingSignals = onAnyAbort(signals, (reason) => {
      if (isTimeoutReason(reason)) recordTimeout(clock.now() - startedAt)
      this.fail(reason)
    })
    this.expireAfter(timeout, clock, () => {
      recordTimeout(timeout)
      this.fail(balancer.timeoutError(this, timeout) ?? timedOut(this.target, timeout))
    })

    balancer.dispatch(this)
    return this.#result
  }

  attempt(node: Atom): void {
    const attempt = new AbortController()
    this.#attempts.set(node, attempt)
    if (this.#options.affinity !== undefined) this.#options.affinity.node = node
    this.target = { ...this.target, node: node.name }

    const application = this.pool.applicationOn(node)
    const checking = application?.refresh()
    if (checking === undefined) return this.#send(node, application, attempt.signal)

    void checking.then(() => {
      if (attempt.signal.aborted) return
      const isProvider = this.pool.providers().some(({ nodeAtom }) => nodeAtom === node)
      if (isProvider && application?.status !== 'stopped') return this.#send(node, application, attempt.signal)
      this.#endAttempt(node, true)
      this.#calls.balancer.refused(this, node, UNAVAILABLE)
    })
  }

  #send(node: Atom, application: BeamApplication | undefined, signal: AbortSignal): void {
    const { balancer, rpc } = this.#calls
    const { module, name } = this.target
    const { terms } = this.#options
    const options = { timeout: Number.POSITIVE_INFINITY, signal, ...(terms && { terms }) }
    const send = () => rpc.call(node.name, module.name, name.name, this.#args, options, application?.wrapper)

    this.#inCallerContext(send).then(
      (result) => {
        if (signal.aborted) return
        this.#endAttempt(node, true)
        this.resolve(result)
      },
      async (error: unknown) => {
        // A shutdown looks like any other crash: a table or a process that the function needs is gone.
        const hasCrashed = hasCode(error, 'ERR_RPC_EXCEPTION') || hasCode(error, 'ERR_CALL_EXIT')
        const hasStopped = hasCrashed && application?.hasStopped()
        // Other calls do not wait for the check, whose result still steers the calls after them.
        const wasInterrupted = this.isIdempotent && (await hasStopped)
        if (signal.aborted) return
        if (!wasInterrupted) return this.#attemptFailed(node, error)
        this.#endAttempt(node, true)
        balancer.lost(this)
      },
    )
  }

  fail(error: unknown): void {
    this.reject(error)
  }

  protected override settled(): void {
    for (const [node, attempt] of this.#attempts) {
      attempt.abort()
      this.#endAttempt(node, false)
    }
    this.#stopWatchingSignals?.()
    this.#calls.balancer.settled(this)
  }

  get #label(): string {
    return `${this.target.module.name}:${this.target.name.name} on ${this.pool.description}`
  }

  #attemptFailed(node: Atom, error: unknown): void {
    const code = error instanceof RpcError ? error.code : undefined
    this.#endAttempt(node, code !== 'ERR_NOCONNECTION')

    if (code === 'ERR_NOCONNECTION') this.#calls.balancer.lost(this)
    else if (code === 'ERR_RPC_UNDEF' || code === 'ERR_RPC_REFUSED') {
      this.#calls.balancer.refused(this, node, (error as RpcError).reason)
    } else this.reject(error)
  }

  #endAttempt(node: Atom, isAnswered: boolean): void {
    this.#attempts.delete(node)
    if (isAnswered) this.#calls.core.processes.conditions.clear(TIMED_OUT_CALLS, this.#label)
    this.#calls.balancer.released(this, node, isAnswered)
  }
}

/**
 * Copies the arguments, because the application may change them before the call is sent or sent again.
 *
 * @param keys the node's `keys` option. With `'strings'`, decoding a map as an object would turn its atom keys into
 *   strings.
 */
function snapshot(args: readonly Term[], types: TypeRegistry, keys: EncodeOptions['keys'] = 'atoms'): readonly Term[] {
  const { bytes } = encodeTerm(args, { forTsunagi: true, isSnapshot: true, keys }, types)
  return decodeValue(bytes, { floats: 'exact', maps: keys === 'strings' ? 'map' : 'auto' }) as readonly Term[]
}
