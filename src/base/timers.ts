// The real timers and clocks. An application's tests may fake the global ones, and a node that used those would miss
// heartbeats, time out prematurely, or lose its timers when the fakes are uninstalled. So the rest of the source
// goes through this module, which the linter enforces.
//
// Everything is captured at import, which covers fakes that are installed later. If they are already installed, the
// fallbacks below use APIs that Sinon, Jest, Vitest and node:test leave alone.
import { performance } from 'node:perf_hooks'
import timers from 'node:timers'
import { scheduler } from 'node:timers/promises'

type Schedule = <Args extends unknown[]>(callback: (...args: Args) => void, ...args: Args) => void

/** Sinon's fakes (also used by Jest and Vitest) have a `clock`, Jest's legacy ones a `mock`; node:test's are bound. */
function isFake(timer: (...args: never[]) => unknown): boolean {
  return 'clock' in timer || 'mock' in timer || timer.name.startsWith('bound #')
}

const afterMicrotask: Schedule = (callback, ...args) => void Promise.resolve().then(() => callback(...args))
const afterYield: Schedule = (callback, ...args) => void scheduler.yield().then(() => callback(...args))

/** Calls `callback` in the next iteration of the event loop, after I/O. */
export const setImmediate: Schedule = isFake(timers.setImmediate) ? afterYield : timers.setImmediate

export const nextTick: Schedule = isFake(process.nextTick) ? afterMicrotask : process.nextTick

export const queueMicrotask: (callback: () => void) => void = isFake(globalThis.queueMicrotask)
  ? afterMicrotask
  : globalThis.queueMicrotask.bind(globalThis)

/** Resolves in the next iteration of the event loop, after I/O. */
export function yieldToEventLoop(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/** One-shot timeouts. Use a `Clock` instead, so that tests can control time. */
interface Timeouts<Handle = unknown> {
  start<T>(ms: number, keepAlive: boolean, callback: (argument: T) => void, argument: T): Handle
  cancel(handle: Handle): void
}

const { setTimeout, clearTimeout } = timers

const nativeTimeouts: Timeouts<NodeJS.Timeout> = {
  start(ms, keepAlive, callback, argument) {
    const timeout = setTimeout(callback, ms, argument)
    return keepAlive ? timeout : timeout.unref()
  },
  cancel: (timeout) => clearTimeout(timeout),
}

const schedulerTimeouts: Timeouts<AbortController> = {
  start(ms, keepAlive, callback, argument) {
    const controller = new AbortController()
    // node:test fakes `scheduler.wait` on the instance only.
    const { wait } = Object.getPrototypeOf(scheduler) as typeof scheduler
    wait.call(scheduler, ms, { ref: keepAlive, signal: controller.signal }).then(
      () => callback(argument),
      () => {},
    )
    return controller
  },
  cancel: (controller) => controller.abort(),
}

export const timeouts: Timeouts = isFake(setTimeout) || isFake(clearTimeout) ? schedulerTimeouts : nativeTimeouts

/** Sinon fakes `performance.now` on the instance only. Not every runtime has the method on the prototype. */
const { now = performance.now } = Object.getPrototypeOf(performance) as Partial<typeof performance>

/** Monotonic milliseconds since the process started. */
export const monotonicNow: () => number = now.bind(performance)

/** When the process started, in milliseconds since 1970. */
export const timeOrigin: number = performance.timeOrigin

/** Milliseconds since 1970. If `Date` is faked, a fresh V8 context still has the real one. */
export const wallClock: () => number = Function.prototype.toString.call(Date.now).includes('[native code]')
  ? Date.now
  : process.getBuiltinModule('node:vm').runInNewContext('Date.now')

/** The date as the application sees it, which its tests may fake. Use it only to interpret the application's timestamps. */
export const applicationNow = (): number => Date.now()
