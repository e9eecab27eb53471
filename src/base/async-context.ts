/**
 * Keeps one request's `AsyncLocalStorage` context out of the callbacks of another. Node.js gives a socket, a timer or a
 * batch the context of whoever created it, but a node shares these among all requests. So wherever shared code calls
 * the application, it chooses the context:
 *
 * - Handlers, subscribers and listeners belong to no request, and run in {@link withoutContext}. Whatever outlives the
 *   request that creates it is started that way too, so that it does not keep the request's data alive.
 * - A callback that was passed to an operation runs in its caller's context. `await` preserves that, but a callback
 *   that waits in a queue needs {@link captureContext} or {@link bindContext}.
 *
 * Nothing here enables async hooks, which slow down every promise in the process.
 */
import { AsyncResource } from 'node:async_hooks'
import { type Channel, channel } from 'node:diagnostics_channel'

/** Calls `work` synchronously in a particular context. */
export type RunInContext = <T>(work: () => T) => T

/** The symbols under which a resource holds its context: one per storage before Node.js 24, and one for all since. */
const CONTEXT_SYMBOLS: readonly (string | undefined)[] = ['kResourceStore', 'context_frame']

/** An explicit trigger id saves a lookup that costs more than the rest of the constructor. */
const createResource = (): AsyncResource => new AsyncResource('Tsunagi', 0)

// The package itself may be loaded during a request, and Node.js has no public way to leave all contexts. On a runtime
// that stores them differently, the root keeps the context in which the package was loaded.
const root = createResource()
for (const symbol of Object.getOwnPropertySymbols(root)) {
  if (CONTEXT_SYMBOLS.includes(symbol.description)) Reflect.set(root, symbol, undefined)
}

/** Calls `work` synchronously, with no value in any `AsyncLocalStorage`. */
export function withoutContext<T>(work: () => T): T {
  // Before Node.js 24, `run` and `enterWith` write to the current resource, so `work` must not run on the root itself.
  return root.runInAsyncScope(createResource).runInAsyncScope(work)
}

/** Like `AsyncLocalStorage.snapshot`, which is too slow for hot paths. */
export function captureContext(): RunInContext {
  const resource = createResource()
  return (work) => resource.runInAsyncScope(work)
}

/** Like `AsyncLocalStorage.bind`, which is too slow for hot paths. It does not pass on `this`. */
export function bindContext<Args extends unknown[], T>(callback: (...args: Args) => T): (...args: Args) => T {
  const resource = createResource()
  return (...args) => resource.runInAsyncScope(callback, undefined, ...args)
}

/** Opens a diagnostics channel for events that belong to no request. */
export function channelWithoutContext(name: string): Pick<Channel, 'hasSubscribers' | 'publish'> {
  const opened = channel(name)
  return {
    get hasSubscribers() {
      return opened.hasSubscribers
    },
    publish: (message) => withoutContext(() => opened.publish(message)),
  }
}
