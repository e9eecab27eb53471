import type { EventEmitter } from 'node:events'
import { channelWithoutContext } from '../base/async-context.ts'
import type { Clock, Timer } from '../base/clock.ts'
import { errorMessage, hasCode, TsunagiError } from '../base/errors.ts'
import { EventHub } from '../base/events.ts'
import type { Limits } from '../base/limits.ts'
import { LogThrottle } from '../base/log-throttle.ts'
import { childLogger, type Logger } from '../base/logger.ts'
import { getOrAdd } from '../base/maps.ts'
import type { AsyncQueue } from '../base/queue.ts'
import { isEpmdDown } from '../erlang/peers/epmd-directory.ts'
import { DEPLOY_GRACE_MS } from '../erlang/peers/node-reports.ts'
import type { FoundNode, StrategyContext } from './strategy.ts'

/** Maximum number of distinct failures that are remembered. */
const MAX_REPORTED = 1000

/** A deploy leaves a host without an EPMD until another node takes over, or removes a host that DNS still lists. */
function isExpectedInDeploy(error: unknown): boolean {
  return isEpmdDown(error) || hasCode(error, 'ERR_TIMEOUT')
}

const topologiesInGrace = new WeakSet<object>()

/**
 * Whether a deploy may still explain a topology's failed lookups. If so, neither the log nor `tsunagi status` warns
 * yet.
 */
export function isInDeployGrace(topology: object): boolean {
  return topologiesInGrace.has(topology)
}

/** Returns a logger scoped to one topology. */
export function topologyLogger({ logger, topology }: Pick<StrategyContext, 'logger' | 'topology'>): Logger {
  return childLogger(logger, `topology ${topology}`, { topology })
}

/** Returns a function that logs its first message as a warning, and the others at debug level. */
export function warnOnlyOnce(context: Pick<StrategyContext, 'logger' | 'topology'>): Logger['warn'] {
  let hasWarned = false
  return (data, message) => {
    topologyLogger(context)[hasWarned ? 'debug' : 'warn'](data, message)
    hasWarned = true
  }
}

/** Reports the actions of a topology to the log, to listeners, to `events()` and on `node:diagnostics_channel`. */
export class TopologyReports {
  readonly #topology: string
  readonly #self: string
  readonly #emitter: object
  readonly #hub: EventHub<TopologyEvents, TopologyEvent>
  readonly #logger: Logger
  /** The last failure message. Repeats of the same message are logged at debug level instead of as warnings. */
  #failing: string | undefined
  /** Logs the last failure as a warning, unless discovery recovers first. */
  #graceTimer: Timer | undefined
  /** When each failure of the current outage becomes a warning. Failures that alternate must not postpone that. */
  readonly #graceEnds = new Map<string, number>()
  #hasAnswered = false
  readonly #clock: Clock
  readonly #logThrottle = new LogThrottle()

  /** @param self this node's name */
  constructor(topology: string, self: string, emitter: EventEmitter<TopologyEvents>, logger: Logger, clock: Clock) {
    this.#clock = clock
    this.#topology = topology
    this.#self = self
    this.#emitter = emitter
    this.#hub = new EventHub(emitter)
    this.#logger = topologyLogger({ logger, topology })
  }

  events(signal: AbortSignal | undefined, limits: Limits): AsyncQueue<TopologyEvent> {
    return this.#hub.events(signal, limits)
  }

  found(node: FoundNode): void {
    this.#logger.info({ node: node.name }, `found ${node.name}`)
    this.#hub.emit({ type: 'found', node }, node)
  }

  lost(name: string): void {
    this.#logger.info({ node: name }, `lost ${name}`)
    this.#hub.emit({ type: 'lost', node: name }, name)
  }

  refreshed(result: RefreshResult): void {
    for (const name of result.pruned) {
      this.#logger.info({ node: name }, `disconnected ${name}`)
    }
    this.#hub.emit({ type: 'refreshed', result }, result)
  }

  /**
   * Call this after a successful lookup. `errors` and `rejected` list the parts of the answer that could not be used.
   */
  answered(errors: readonly unknown[], rejected: readonly RejectedName[]): void {
    this.#hasAnswered = true
    if (errors.length > 0)
      this.#warnOnce(`part of the answer is missing: ${errors.map(errorMessage).join('; ')}`, errors, errors)
    else if (this.#failing !== undefined) {
      this.#failing = undefined
      this.#graceEnds.clear()
      this.#graceTimer?.cancel()
      this.#logger.info({}, 'discovery has recovered')
    }

    for (const { value, reason } of rejected) {
      if (this.#logThrottle.once(value)) this.#logger.warn({ value }, `ignored ${value}: ${reason}`)
    }
  }

  failed(error: DiscoveryError): void {
    this.#warnOnce(errorMessage(error.cause), error, [error.cause])
    this.#hub.emit({ type: 'discovery-failed', error }, error)
  }

  /** Reports a finished attempt to connect or disconnect a node, which took `duration` ms. */
  ended(action: FailedNode['action'], node: string, duration: number, failure?: { readonly error: unknown }): void {
    const message: ClusterMessage = { topology: this.#topology, self: this.#self, node, duration, ...failure }
    channels[action][failure === undefined ? 'ok' : 'error'].publish(message)
  }

  paused(): void {
    this.#hub.emit({ type: 'paused' })
  }

  resumed(): void {
    this.#hub.emit({ type: 'resumed' })
  }

  /** Emits the last event. `events()` iterators finish after yielding it. */
  stopped(): void {
    this.#graceTimer?.cancel()
    this.#hub.emit({ type: 'stopped' })
    this.#hub.close()
  }

  #warnOnce(text: string, err: unknown, causes: readonly unknown[]): void {
    if (this.#failing === text) return this.#logger.debug({ err }, text)
    this.#failing = text
    this.#graceTimer?.cancel()

    const warn = (): void => {
      topologiesInGrace.delete(this.#emitter)
      this.#logger.warn({ err }, text)
    }
    if (!this.#hasAnswered || !causes.every(isExpectedInDeploy) || this.#graceEnds.size >= MAX_REPORTED) return warn()

    const now = this.#clock.now()
    const remainingMs = getOrAdd(this.#graceEnds, text, () => now + DEPLOY_GRACE_MS) - now
    if (remainingMs <= 0) return warn()
    this.#logger.info({ err }, text)
    topologiesInGrace.add(this.#emitter)
    this.#graceTimer = this.#clock.after(remainingMs, warn)
  }
}

/** An entry of an answer that is not a valid node name. */
export interface RejectedName {
  /** The value, shortened. */
  readonly value: string
  readonly reason: string
}

/** A node that could not be connected or disconnected. */
export interface FailedNode {
  readonly node: string
  readonly action: 'connect' | 'disconnect'
  /** A `ConnectError` whose `reason` gives the cause, or the error from a user-supplied function. */
  readonly error: unknown
}

/** The result of a refresh. */
export interface RefreshResult {
  /** All discovered nodes. A node that was disconnected manually appears in none of the lists below. */
  readonly found: readonly string[]
  /** The discovered nodes that are connected. */
  readonly connected: readonly string[]
  /** The discovered nodes with a connection attempt in progress and no failure so far. */
  readonly connecting: readonly string[]
  readonly failed: readonly FailedNode[]
  /** Nodes disconnected in this refresh. */
  readonly pruned: readonly string[]
  /** Entries of the answer that could not be used. At most 100. */
  readonly rejected: readonly RejectedName[]
  /** Errors that explain why parts of the answer are missing. */
  readonly errors: readonly unknown[]
}

/** The events of a topology with their arguments. */
export interface TopologyEvents {
  /** A lookup has succeeded, and its dials have finished or the next lookup has started. */
  refreshed: [result: RefreshResult]
  /** A lookup has failed. Previously discovered nodes are kept, and none is pruned. */
  'discovery-failed': [error: DiscoveryError]
  /** A node has appeared in the latest answer. */
  found: [node: FoundNode]
  /** A node is missing from the latest complete answer. The topology stops reconnecting to it. */
  lost: [name: string]
  paused: []
  resumed: []
  /** The topology was closed, directly or with its node. */
  stopped: []
}

/** An event of `topology.events()`. */
export type TopologyEvent =
  | { readonly type: 'refreshed'; readonly result: RefreshResult }
  | { readonly type: 'discovery-failed'; readonly error: DiscoveryError }
  | { readonly type: 'found'; readonly node: FoundNode }
  | { readonly type: 'lost'; readonly node: string }
  | { readonly type: 'paused' }
  | { readonly type: 'resumed' }
  | { readonly type: 'stopped' }

/** How and when a topology looks for nodes. Times are in milliseconds. */
export interface TopologySchedule {
  /** The strategy's name. */
  readonly strategy: string
  /** `pull`: the strategy is polled every `interval`. `push`: the strategy pushes changes. */
  readonly mode: 'pull' | 'push'
  /** The polling interval. `Infinity` means one initial lookup, and further lookups only on request. */
  readonly interval: number
  /** Time since the last successful refresh. Undefined before the first. */
  readonly refreshedAgo: number | undefined
  /** Time until the next lookup. Undefined during a lookup, while paused, and while the strategy is pushing changes. */
  readonly nextIn: number | undefined
}

/** A message on one of the channels of `node:diagnostics_channel`. */
export interface ClusterMessage {
  /** The topology's name. */
  readonly topology: string
  /** This node's name. */
  readonly self: string
  /** The other node's name. */
  readonly node: string
  /** Time in ms since the node was discovered, the previous attempt failed, or the link was lost. */
  readonly duration: number
  /** The cause, on the `error` channels. */
  readonly error?: unknown
}

/** Diagnostics channels that mirror libcluster's telemetry events. */
const channels = {
  connect: {
    ok: channelWithoutContext('tsunagi:cluster:connect_node:ok'),
    error: channelWithoutContext('tsunagi:cluster:connect_node:error'),
  },
  disconnect: {
    ok: channelWithoutContext('tsunagi:cluster:disconnect_node:ok'),
    error: channelWithoutContext('tsunagi:cluster:disconnect_node:error'),
  },
}

/**
 * A failed lookup. The topology keeps the nodes it knows. `code` is `ERR_DISCOVERY`, and `cause` is the original error.
 */
export class DiscoveryError extends TsunagiError {
  declare readonly code: 'ERR_DISCOVERY'
  /** The topology's name. */
  readonly topology: string
  /** The strategy's name. */
  readonly strategy: string

  constructor(topology: string, strategy: string, cause: unknown) {
    super('ERR_DISCOVERY', `topology ${topology}: ${strategy} failed: ${errorMessage(cause)}`, { cause })
    this.topology = topology
    this.strategy = strategy
  }

  static {
    DiscoveryError.prototype.name = 'DiscoveryError'
  }
}
