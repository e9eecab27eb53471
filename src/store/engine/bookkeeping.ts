// Data that Tsunagi keeps for its own purposes. Losing it does not concern an operator.
import { ALARM_PREFIX, MERGE_PREFIX, TASKS_PREFIX, TRASH_PREFIX } from './actor-keys.ts'
import { FUNCTION_PREFIX } from './function-keys.ts'

/** The default stores of the adapters that keep only short-lived claims and counters. */
const BOOKKEEPING_STORES = ['node-cron', 'rate-limit', 'rate-limiter-flexible', 'throttler']
/** These keys repeat what an actor's record says. In other stores, they may be the application's. */
const ACTOR_INDEX_PREFIXES = [ALARM_PREFIX, TASKS_PREFIX, TRASH_PREFIX, MERGE_PREFIX]

/** Whether a key, or else the whole store, is bookkeeping. Locks and services filter their own keys. */
export function isBookkeeping(store: string, key = ''): boolean {
  if (BOOKKEEPING_STORES.includes(store) || key.startsWith(FUNCTION_PREFIX)) return true
  return store === 'tsunagi_actor_store' && ACTOR_INDEX_PREFIXES.some((prefix) => key.startsWith(prefix))
}
