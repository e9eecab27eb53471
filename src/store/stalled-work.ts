// The conditions that a store raises when work has stopped or data is at risk. `tsunagi status` reports them.

import { every, healthCheckClock } from '../base/clock.ts'
import type { ConditionKind } from '../base/condition-kinds.ts'
import { CONDITION_TTL_MS, type Conditions } from '../base/conditions.ts'
import { LogThrottle } from '../base/log-throttle.ts'
import { isCliNode } from '../base/node-name.ts'
import { pause } from '../base/wait.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { EngineStatus } from './engine/engine.ts'
import type { ResolvedStoreOptions } from './store-options.ts'
import type { StoreCore } from './values/store-core.ts'

export const FAILING_STARTS = 'failing-starts'
const INCOMPLETE_IMPORT = 'incomplete-import'
const LOST_ROLES = 'lost-roles'
const SINGLE_COPY = 'single-copy'

/** Long enough for several attempts, so that a dependency that starts a little late is not reported. */
const FAILING_STARTS_DELAY_MS = 10_000
/** Covers the longest backoff between two attempts, 30 s, plus an attempt that fails with a slow timeout. */
const FAILING_STARTS_TTL_MS = 75_000
/** A node usually loses all of its roles at once, and for the same reason. */
const LOST_ROLE_LOG_INTERVAL_MS = 1000
const IMPORT_CHECK_INTERVAL_MS = 500
const SINGLE_COPY_CHECK_INTERVAL_MS = 5000
/** Leaves time to replace one of two nodes. */
const SINGLE_COPY_DELAY_MS = 60_000

/**
 * Calls the start function of a service or a singleton, which is reported if it fails every time.
 *
 * @param subject such as `service stock`
 * @param signal aborts when the instance must stop. An error after that is not a failure
 */
export async function trackStart<T>(
  conditions: Conditions,
  subject: string,
  signal: AbortSignal,
  start: () => T,
): Promise<Awaited<T>> {
  try {
    const started = await start()
    conditions.clear(FAILING_STARTS, subject)
    return started
  } catch (error) {
    if (!signal.aborted) recordFailedStart(conditions, subject, error)
    throw error
  }
}

/** Returns whether the subject has kept failing for long enough to be reported. */
export function recordFailedStart(
  conditions: Conditions,
  subject: string,
  error: unknown,
  kind: ConditionKind = FAILING_STARTS,
): boolean {
  conditions.report({
    kind,
    subject,
    message: `${subject} fails at every start`,
    error,
    advice: 'Fix the error that its start function throws. The stack trace is in the node log.',
    after: FAILING_STARTS_DELAY_MS,
    ttl: FAILING_STARTS_TTL_MS,
  })
  return conditions.isReported(kind, subject)
}

/**
 * Returns a function that logs a lost lock, leadership, singleton, service or actor host lock, and reports a node that
 * keeps losing them. Their work restarts without an error, so it could otherwise stall unnoticed.
 */
export function reportLostRoles(node: LocalNode, store: string, isOutageLogged: () => boolean): (error: Error) => void {
  const { clock, logger } = internalsOf(node)
  const throttle = new LogThrottle()

  return ({ message: reason }) => {
    if (!throttle.every(LOST_ROLE_LOG_INTERVAL_MS, clock.now())) return
    if (!isOutageLogged()) logger.warn({ store }, `store ${store}: ${reason}`)
    node.conditions.report({
      kind: LOST_ROLES,
      subject: store,
      message: `the locks of store ${store} keep being lost`,
      reason,
      advice:
        'Its singletons, services and actors restart each time. Check the load and the network, or raise `lease`.',
      // This takes at least three losses.
      after: CONDITION_TTL_MS,
    })
  }
}

/**
 * Reports a store whose data exists only in this node's memory, until the returned function is called. Stores with `lag`
 * or a size limit are exempt, because they hold data that the application can afford to lose. So is a guest, whose
 * copy never counts toward a write.
 */
export function watchSingleCopy(
  { clock, conditions, name: node }: LocalNode,
  { engine, engineOptions, name }: ResolvedStoreOptions,
  readStatus: () => EngineStatus,
): () => void {
  const { directory, isGuest, lag, maxBytes, maxEntries } = engineOptions
  const isDisposable = Boolean(lag) || (maxBytes ?? maxEntries) !== undefined || isBookkeeping(name)
  if (engine.name !== 'mesh' || directory !== undefined || isGuest || isDisposable) return () => {}

  const timer = every(SINGLE_COPY_CHECK_INTERVAL_MS, healthCheckClock(clock), () => {
    const { nodes, size } = readStatus()
    if (size <= 0 || nodes.length > 1) return conditions.clear(SINGLE_COPY, name)

    conditions.report({
      kind: SINGLE_COPY,
      subject: name,
      message: `store ${name} has only one copy`,
      reason: `in the memory of ${node}`,
      advice: 'A restart loses its data. Start a second node, or set TSUNAGI_STORE to a file: or server URL.',
      after: SINGLE_COPY_DELAY_MS,
    })
  })

  return () => {
    timer.cancel()
    conditions.clear(SINGLE_COPY, name)
  }
}

/** Keeps the node unready, and reports the store, for as long as the store holds the marker of an import. */
export async function reportIncompleteImport(node: LocalNode, core: StoreCore): Promise<void> {
  // The engine can deliver the marker while it is being opened. The importing command itself is exempt.
  await null
  if (core.closed || isCliNode(node.name)) return
  const { gate, options } = core
  const { name } = options
  const message = `an import into store ${name} is incomplete`
  const reason = 'the store refuses writes, and reads of missing keys'
  const advice = 'If the import was interrupted, run it again.'
  const source = {
    description: `the import into store ${name}`,
    needsQuorum: false,
    get hasCaughtUp(): boolean {
      return !gate.isImporting
    },
  }

  const { readiness } = internalsOf(node)
  readiness.add(source)
  while (!core.closed && (await gate.checkImport().catch(() => gate.isImporting))) {
    node.conditions.report({ kind: INCOMPLETE_IMPORT, subject: name, message, reason, advice })
    await pause(IMPORT_CHECK_INTERVAL_MS, healthCheckClock(node.clock), new AbortController().signal)
  }
  readiness.delete(source)
  node.conditions.clear(INCOMPLETE_IMPORT, name)
}

/** The default stores of the adapters that keep only short-lived claims and counters. */
const BOOKKEEPING_STORES = ['node-cron', 'rate-limit', 'rate-limiter-flexible', 'throttler']

/** Whether a store holds only data that Tsunagi keeps for its own purposes. Losing it does not concern an operator. */
export function isBookkeeping(store: string): boolean {
  return BOOKKEEPING_STORES.includes(store)
}
