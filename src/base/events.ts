import type { EventEmitter } from 'node:events'
import { withoutContext } from './async-context.ts'
import { OptionError } from './errors.ts'
import { findSimilar } from './options.ts'
import { AsyncQueue, type QueueOptions } from './queue.ts'
import { nextTick } from './timers.ts'

type EventMap<Events> = Record<keyof Events, unknown[]>

/**
 * Calls a user's function without an async context. If it throws, the error becomes an uncaught exception after the
 * current operation.
 */
export function callSafely(callback: () => void): void {
  try {
    withoutContext(callback)
  } catch (error) {
    nextTick(() => {
      throw error
    })
  }
}

/**
 * Emits an event. An error in a listener affects neither the caller nor the other listeners; see {@link callSafely}.
 */
export function emit<Events extends EventMap<Events>, K extends keyof Events & string>(
  emitter: EventEmitter<Events>,
  event: K,
  ...args: Events[K]
): void {
  for (const listener of (emitter as Pick<EventEmitter, 'rawListeners'>).rawListeners(event)) {
    callSafely(() => listener.apply(emitter, args))
  }
}

/** Any event emitter, regardless of its event types. */
interface Emitter {
  on(event: never, listener: never): unknown
  off(event: never, listener: never): unknown
}

/** Node.js itself listens to these on any emitter, for example in `events.once`. */
const GENERIC_EVENTS = ['error', 'newListener', 'removeListener']

/** Refuses listeners that would never be called. `events` is a record so that the compiler keeps it complete. */
export function rejectUnknownEvents<Events>(emitter: Emitter, what: string, events: Record<keyof Events, 1>): void {
  const newListener = (name: string | symbol): void => {
    if (typeof name !== 'string' || Object.hasOwn(events, name) || GENERIC_EVENTS.includes(name)) return
    const known = Object.keys(events)
    const similar = findSimilar(name, known)
    const hint = similar === undefined ? `its events are ${known.join(', ')}` : `did you mean ${similar}?`
    throw new OptionError('event', name, '', `${what} has no event ${name} (${hint})`)
  }
  addListeners(emitter, { newListener })
}

/** Adds listeners for several events. Returns a function that removes them. */
export function addListeners<Events extends EventMap<Events>>(
  emitter: Emitter,
  listeners: { readonly [K in keyof Events]?: (...args: Events[K]) => void },
): () => void {
  const all = Object.entries(listeners) as [never, never][]
  for (const [event, listener] of all) emitter.on(event, listener)
  return () => {
    for (const [event, listener] of all) emitter.off(event, listener)
  }
}

/** Dispatches an object's events both to its listeners and to its `events()` iterators. */
export class EventHub<Events extends EventMap<Events>, Event extends { readonly type: keyof Events }> {
  readonly #emitter: EventEmitter<Events>
  readonly #streams = new Set<AsyncQueue<Event>>()
  #closed = false

  constructor(emitter: EventEmitter<Events>) {
    this.#emitter = emitter
  }

  /** Returns all events from now on as an async iterator. See {@link AsyncQueue} for slow readers. */
  events(signal?: AbortSignal, limits?: QueueOptions['limits']): AsyncQueue<Event> {
    const stream = new AsyncQueue<Event>({ signal, limits, onClose: () => void this.#streams.delete(stream) })
    if (this.#closed) stream.close()
    else if (!stream.closed) this.#streams.add(stream)
    return stream
  }

  /**
   * @param event the value that `events()` iterators yield
   * @param args the arguments passed to listeners
   */
  emit<K extends Event['type'] & string>(event: Extract<Event, { readonly type: K }>, ...args: Events[K]): void {
    if (this.#closed) return
    for (const stream of this.#streams) stream.push(event)
    emit<Events, K>(this.#emitter, event.type as K, ...args)
  }

  /** Stops emitting. Iterators finish once they have yielded their queued events. */
  close(): void {
    this.#closed = true
    for (const stream of [...this.#streams]) stream.close()
  }
}

/** A set of internal callbacks, which must not throw. */
export class Callbacks<Args extends readonly unknown[]> {
  readonly #callbacks = new Set<{ readonly run: (...args: Args) => void }>()
  /** The callbacks as an array. It is created on demand, so that changes during a call don't affect that call. */
  #snapshot: { readonly run: (...args: Args) => void }[] | undefined

  get size(): number {
    return this.#callbacks.size
  }

  /** Adds a callback. Returns a function that removes it. */
  add(run: (...args: Args) => void): () => void {
    const callback = { run }
    this.#callbacks.add(callback)
    this.#snapshot = undefined
    return () => {
      this.#callbacks.delete(callback)
      this.#snapshot = undefined
    }
  }

  call(...args: Args): void {
    this.#snapshot ??= [...this.#callbacks]
    for (const { run } of this.#snapshot) run(...args)
  }

  clear(): void {
    this.#callbacks.clear()
    this.#snapshot = undefined
  }
}
