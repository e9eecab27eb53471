// Applications may pass either a node or a promise of one (`startNode()` without `await`). Anything opened on a promise
// waits until the node has started.
import { errorMessage } from './errors.ts'
import { type Logger, stderrLogger } from './logger.ts'
import { instance } from './options.ts'
import { isPromiseLike } from './promise-like.ts'

/** The key of a node's internals. Unlike a `WeakMap`, it also works for a node from another copy of the package. */
export const NODE_INTERNALS = Symbol.for('tsunagi.node-internals')

/** The members common to all kinds of nodes. */
interface AnyNode {
  readonly logger: Logger
}

/** Failures that have already been logged. Several components can be waiting for the same node. */
const logged = new WeakSet<object>()

/** @throws OptionError if it is neither a node nor a promise */
export function checkNode(given: unknown): void {
  if (!isPromiseLike(given)) requireNode(given)
}

function requireNode<N extends AnyNode>(given: unknown): N {
  return instance(given, 'node', 'a node, as returned by `startNode()`', (it) => NODE_INTERNALS in it)
}

/**
 * Calls `open` with the node: immediately, or once it has started if `given` is a promise. In the latter case, errors
 * are logged once instead of thrown. They also reject the returned promise, which doesn't have to be awaited.
 *
 * @throws OptionError if it is neither a node nor a promise; whatever `open` throws
 */
export function withNode<N extends AnyNode, T>(given: N | Promise<N>, open: (node: N) => T | Promise<T>): Promise<T> {
  if (!isPromiseLike(given)) return Promise.resolve(open(requireNode(given)))

  let logger = stderrLogger
  let summary = 'the node did not start, so everything that depends on it fails'
  const opened = Promise.resolve(given).then((started) => {
    const node = requireNode<N>(started)
    logger = node.logger
    summary = 'a component that was waiting for this node could not be opened'
    return open(node)
  })

  opened.catch((err: unknown) => {
    const failure = err instanceof Error ? err : given
    if (!logged.has(failure)) logger.error({ err }, `${summary}: ${errorMessage(err)}`)
    logged.add(failure)
  })
  return opened
}
