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
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks'
import { type Channel, channel } from 'node:diagnostics_channel'

/** Calls `work` synchronously in a particular context. */
export type RunInContext = <T>(work: () => T) => T

/** An explicit trigger id saves a lookup that costs more than the rest of the constructor. */
const createResource = (): AsyncResource => new AsyncResource('Tsunagi', 0)

// The package itself may be loaded during a request, and Node.js has no public way to leave all contexts. So we clear
// the symbols under which a resource holds them: one frame for all since Node.js 24. Without frames, there is one
// symbol per storage or, in recent versions, one object for all, which the root's descendants would otherwise share.
const root = createResource()
const symbolsNamed = (name: string): symbol[] =>
  Object.getOwnPropertySymbols(root).filter((it) => it.description === name)
const [frame] = symbolsNamed('context_frame')
for (const symbol of ['kResourceStore', 'kAsyncLocalStorageContext', 'context_frame'].flatMap(symbolsNamed))
  Reflect.set(root, symbol, undefined)

/** On any other runtime, only public APIs are used, and the root keeps the context in which the package was loaded. */
const isKnownRuntime =
  symbolsNamed('async_id_symbol').length > 0 && (frame !== undefined || Number.parseInt(process.versions.node, 10) < 24)

/** Calls `work` synchronously, with no value in any `AsyncLocalStorage`. */
export function withoutContext<T>(work: () => T): T {
  // Before Node.js 24, `run` and `enterWith` write to the current resource, so `work` must not run on the root itself.
  const resource: AsyncResource = isKnownRuntime ? Object.create(root) : root.runInAsyncScope(createResource)
  return resource.runInAsyncScope(work)
}

/** Like `AsyncLocalStorage.snapshot`, which is too slow for hot paths. */
export function captureContext(): RunInContext {
  const resource = createResource()
  return (work) => resource.runInAsyncScope(work)
}

/** Like `AsyncLocalStorage.bind`, which is too slow for hot paths. It does not pass on `this`. */
export function bindContext<Args extends unknown[], T>(callback: (...args: Args) => T): (...args: Args) => T {
  const inContext = captureContext()
  return (...args) => inContext(() => callback(...args))
}

/** The code under a lock, a singleton or a service, whose writes are fenced. */
export interface RoleScope {
  /** Adds this scope to the current context. */
  run<T>(work: () => T): T
}

/**
 * The innermost scope of the calling code. Only the store sets it. It is the one context that a process inherits from the
 * code that starts it, because that process is part of the role's work.
 */
export const roleScopes = new AsyncLocalStorage<RoleScope>()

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
