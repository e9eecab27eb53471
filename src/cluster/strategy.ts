import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import type { NodeName } from '../base/node-name.ts'
import type { EpmdDirectory } from '../node/epmd-directory.ts'

/** A node that a strategy found. A plain name means the same as `{ name }`. */
export interface FoundNode {
  /** The full name, `alive@host`. */
  readonly name: string
  /** The port that it listens on. It is then dialled without EPMD. */
  readonly port?: number
  /** Whether it is a hidden node, such as a C or Java node. The topology only dials it with its option `hidden`. */
  readonly hidden?: boolean
}

/** All nodes that exist now, not just the changes. Duplicates and this node itself are allowed. */
export type FoundNodes = Iterable<string | FoundNode>

/**
 * An incomplete answer, for example because one of several hosts did not reply. The topology takes the nodes in it as
 * found. It keeps all others, and does not prune them.
 */
export interface PartialAnswer {
  readonly nodes: FoundNodes
  /** The reasons for the missing parts. */
  readonly errors: readonly unknown[]
  /**
   * Overrides whether the answer is complete. False without errors: the strategy has only just started to listen, so it
   * can't know yet which nodes are gone. True despite errors: it has filled in the missing parts from earlier answers.
   * Default: true if there are no errors.
   */
  readonly whole?: boolean
}

/**
 * The answer of a strategy. An empty answer means that there are no nodes. A strategy that cannot find out must throw.
 */
export type Answer = FoundNodes | PartialAnswer

/** What a strategy can use of its topology and its node. Each lookup and each watch gets a new context. */
export interface StrategyContext {
  /**
   * Aborts when the answer is no longer needed: the topology was closed or paused, its strategy was replaced, a lookup
   * timed out, or a watch has ended. The strategy must then close everything it has opened. Later answers are ignored.
   */
  readonly signal: AbortSignal
  /** The topology's name. */
  readonly topology: string
  /** This node's name. */
  readonly self: NodeName
  /** The cookie, for strategies that must prove to others that they belong to the cluster. Never log it. */
  readonly cookie: string
  /** Use its timers instead of `setTimeout`, so that tests can control the time. */
  readonly clock: Clock
  readonly logger: Logger
  /** Undefined if the node uses no EPMD. Its requests end with `signal`. */
  readonly epmd: EpmdDirectory | undefined
  /**
   * For sources that should list this node and may serve cached answers, such as DNS: reports whether the answer lists
   * it. While it does not, a new node without connections is not ready, for at most 35 s.
   */
  readonly reportSelf?: ((isListed: boolean) => void) | undefined
}

/** A strategy that the topology asks at once and then every `interval`. */
export interface PullStrategy {
  /** A name for logs and events, such as `dns`. */
  readonly name: string
  /** Finds all nodes. Must throw or reject if it cannot find out. */
  discover(context: StrategyContext): Promise<Answer> | Answer
}

/** A strategy that reports changes by itself. It yields all nodes, first at once and then after each change. */
export interface PushStrategy {
  readonly name: string
  /**
   * Yields answers until its signal aborts. The topology reads an answer at most every 250 ms, and then uses the
   * latest. If the iteration throws or ends, the topology keeps its nodes and calls `watch` again after an `interval`.
   */
  watch(context: StrategyContext): AsyncIterable<Answer>
}

/** Finds nodes. Any object of this shape works; `strategyChecks` of `tsunagi/testing` tests it. */
export type Strategy = PullStrategy | PushStrategy
