/** The default stores of the adapters that keep only short-lived claims and counters. */
const BOOKKEEPING_STORES = ['node-cron', 'rate-limit', 'rate-limiter-flexible', 'throttler']

/** Whether a store holds only data that Tsunagi keeps for its own purposes. Losing it does not concern an operator. */
export function isBookkeeping(store: string): boolean {
  return BOOKKEEPING_STORES.includes(store)
}
