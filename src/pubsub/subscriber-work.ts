import { createHook } from 'node:async_hooks'

/** Bun and Deno accept async hooks, but may never call them. */
const HAS_ASYNC_HOOKS = process.versions.bun === undefined && process.versions.deno === undefined

/**
 * Tells a leaving node whether a pub/sub's subscribers may still be working. A callback's result does not show that: it
 * may emit an event to an async listener, or call an async function without returning the promise.
 */
export class SubscriberWork {
  /** How many promises from `onMessage` are pending. */
  running = 0
  /** Whether every delivery since {@link startWatching} was purely synchronous. Later ones are watched only if so. */
  isSynchronous = false

  startWatching(): void {
    this.isSynchronous = HAS_ASYNC_HOOKS
  }

  /** Runs a delivery, and notes whether it creates or resolves a promise, or starts any other asynchronous operation. */
  watch<T>(deliver: () => T): T {
    const note = (): void => {
      this.isSynchronous = false
    }
    const hook = createHook({ init: note, promiseResolve: note }).enable()
    try {
      return deliver()
    } finally {
      hook.disable()
    }
  }
}
