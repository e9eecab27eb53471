import { Worker } from 'node:worker_threads'
import type { Clock } from '../../base/clock.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { Pending } from '../../base/pending.ts'
import { threadPrograms } from '../../base/thread-programs.ts'
import { abortable, type Deferred, deferred, type WaitOptions, withTimeout } from '../../base/wait.ts'
import { DEFAULT_MESSAGE_LIMITS } from '../../erlang/term/encode-limits.ts'
import { createError, STANDARD_ERRORS } from '../../erlang/term/error-values.ts'
import { decode, EncodeError, type Term } from '../../erlang/term/index.ts'
import { encodeValue } from '../engine/stored-entry.ts'
import type { Compilable } from './compile.ts'
import { describeFunction, FunctionError } from './definition.ts'

/** The maximum number of calls waiting for a thread. */
const MAX_QUEUED_CALLS = 10_000
const MAX_QUEUED_BYTES = 256 * 2 ** 20

export type RunLimits = WaitOptions & { readonly clock: Clock }

/** A pool of worker threads that run a node's functions. Threads start on demand and are replaced when they exit. */
export class FunctionThreads {
  readonly #maxThreads: number
  readonly #memory: number
  readonly #all = new Set<FunctionThread>()
  #idle: FunctionThread[] = []
  readonly #waiting = new Set<Pending<FunctionThread>>()
  #waitingBytes = 0
  #closed = false

  constructor(options: { readonly workers: number; readonly memory: number }) {
    this.#maxThreads = options.workers
    this.#memory = options.memory
  }

  /**
   * Runs a function in a worker thread. `signal` ends only the wait for a thread. The `limits` apply from the function's
   * start, and terminate its thread, because there is no other way to stop it. If waiting counted too, a backlog would
   * terminate every thread just after it had started, and would never drain.
   *
   * @throws any error from the function; EncodeError if an argument or the result cannot be encoded; FunctionError
   *   `ERR_FUNCTION_ENDED`; TsunagiError `ERR_LIMIT`, `ERR_CLOSED`
   */
  async run(what: Compilable, args: readonly unknown[], signal: AbortSignal, limits: RunLimits): Promise<Term> {
    const encoded = encodeValue(args as readonly Term[], {}, true, DEFAULT_MESSAGE_LIMITS)
    const thread = await this.#acquire(signal, encoded.length)
    try {
      await abortable(thread.started, signal)
      signal.throwIfAborted()
      return await withTimeout(limits, `${describeFunction(what.name)} did not return`, () => thread.run(what, encoded))
    } catch (error) {
      if (this.#closed && hasCode(error, 'ERR_FUNCTION_ENDED')) throw closedError()
      throw error
    } finally {
      if (thread.isBusy) void thread.end()
      this.#release(thread)
    }
  }

  /** Terminates all threads. Running and queued calls reject. Idempotent. */
  async close(): Promise<void> {
    this.#closed = true
    for (const waiting of this.#waiting) waiting.reject(closedError())
    this.#waiting.clear()
    await Promise.all(Array.from(this.#all, (thread) => thread.end()))
  }

  async #acquire(signal: AbortSignal, bytes: number): Promise<FunctionThread> {
    signal.throwIfAborted()
    if (this.#closed) throw closedError()

    const idle = this.#idle.pop()
    if (idle !== undefined) return idle
    if (this.#all.size < this.#maxThreads) return this.#start()

    if (this.#waiting.size >= MAX_QUEUED_CALLS || this.#waitingBytes > MAX_QUEUED_BYTES) {
      throw new TsunagiError('ERR_LIMIT', `${this.#waiting.size} function calls are already waiting for a thread`)
    }
    const { promise, resolve, reject } = deferred<FunctionThread>()
    const waiting = new Pending(resolve, reject)
    this.#waiting.add(waiting)
    waiting.abortOn(signal)
    this.#waitingBytes += bytes
    return promise.finally(() => {
      this.#waiting.delete(waiting)
      this.#waitingBytes -= bytes
    })
  }

  #start(): FunctionThread {
    const thread = new FunctionThread(this.#memory, () => this.#ended(thread))
    this.#all.add(thread)
    return thread
  }

  #release(thread: FunctionThread): void {
    if (!thread.usable) return
    const next = this.#next()
    if (next === undefined) this.#idle.push(thread)
    else next.resolve(thread)
  }

  #ended(thread: FunctionThread): void {
    this.#all.delete(thread)
    this.#idle = this.#idle.filter((idle) => idle !== thread)
    if (!this.#closed) this.#next()?.resolve(this.#start())
  }

  /** Dequeues the oldest waiting call that has not been canceled. */
  #next(): Pending<FunctionThread> | undefined {
    for (const waiting of this.#waiting) {
      this.#waiting.delete(waiting)
      if (!waiting.isSettled) return waiting
    }
    return undefined
  }
}

function closedError(): TsunagiError {
  return new TsunagiError('ERR_CLOSED', 'the store is closed')
}

/** A call, as it is sent to the thread. */
export interface ThreadRequest {
  readonly what: Compilable
  /** The arguments in the External Term Format. */
  readonly args: Uint8Array<ArrayBuffer>
}

/** The thread's reply. */
export type ThreadReply =
  | { readonly type: 'result'; readonly bytes: Uint8Array<ArrayBuffer> }
  | { readonly type: 'thrown'; readonly thrown: Thrown }
  /** The result cannot be encoded as a term. */
  | { readonly type: 'invalid-result'; readonly message: string; readonly path: string }

type Call = Deferred<Term> & { readonly name: string }

const MiB = 1024 * 1024
const STACK_MIB = 4
const YOUNG_GENERATION_MIB = 16

/** A worker thread that runs functions, one call at a time. */
class FunctionThread {
  /** Resolves when the thread can run functions, or has exited. */
  readonly started: Promise<void>
  readonly #worker: Worker
  #call: Call | undefined
  #failure: Error | undefined
  #ended = false

  /** @param onEnd called when the thread has exited, after any running call has been rejected */
  constructor(memory: number, onEnd: () => void) {
    this.#worker = new Worker(threadPrograms.functions, {
      eval: true,
      name: 'tsunagi-function',
      // Do not inherit this process's flags (loaders, inspectors, coverage): they would only slow down startup.
      execArgv: [],
      resourceLimits: {
        maxOldGenerationSizeMb: Math.ceil(memory / MiB),
        maxYoungGenerationSizeMb: YOUNG_GENERATION_MIB,
        stackSizeMb: STACK_MIB,
      },
    })

    const started = deferred()
    this.started = started.promise
    this.#worker.on('message', (reply: ThreadReply | 'started') => {
      if (reply !== 'started') return this.#handleReply(reply)
      this.#worker.unref()
      started.resolve()
    })
    this.#worker.on('error', (error) => {
      this.#failure = error
    })
    this.#worker.once('exit', () => {
      this.#ended = true
      const call = this.#take()
      call?.reject(this.#exitError(call.name))
      started.resolve()
      onEnd()
    })
  }

  get isBusy(): boolean {
    return this.#call !== undefined
  }

  get usable(): boolean {
    return !this.#ended
  }

  /**
   * Runs a function. Must not be called again until the promise has settled. There is no timeout, but the caller can
   * terminate the thread.
   *
   * @throws any error from the function; EncodeError if the result cannot be encoded; FunctionError
   *   `ERR_FUNCTION_ENDED`
   */
  run(what: Compilable, args: Uint8Array<ArrayBuffer>): Promise<Term> {
    if (this.#ended) return Promise.reject(this.#exitError(what.name))
    this.#call = { name: what.name, ...deferred<Term>() }
    this.#worker.ref()
    this.#worker.postMessage({ what, args } satisfies ThreadRequest, [args.buffer])
    return this.#call.promise
  }

  /** Terminates the thread, even if it is in an infinite loop. Idempotent. */
  async end(): Promise<void> {
    this.#ended = true
    await this.#worker.terminate()
  }

  #handleReply(reply: ThreadReply): void {
    const call = this.#take()
    if (call === undefined) return
    try {
      if (reply.type === 'result') call.resolve(decode(reply.bytes))
      else if (reply.type === 'thrown') call.reject(restoreThrown(reply.thrown))
      else call.reject(new EncodeError(`the result of ${describeFunction(call.name)}: ${reply.message}`, reply.path))
    } catch (error) {
      call.reject(error)
    }
  }

  #take(): Call | undefined {
    const call = this.#call
    this.#call = undefined
    this.#worker.unref()
    return call
  }

  #exitError(name: string): FunctionError {
    const cause = this.#failure
    const memory = (cause as NodeJS.ErrnoException | undefined)?.code === 'ERR_WORKER_OUT_OF_MEMORY'
    const why = memory ? 'it used more memory than `functions.memory` allows' : (cause?.message ?? 'its thread exited')
    return new FunctionError('ERR_FUNCTION_ENDED', `${describeFunction(name)} was terminated: ${why}`, {
      function: name,
      cause,
    })
  }
}

/** An exception thrown by a function, as plain data that can be sent between threads. */
export type Thrown =
  | {
      readonly kind: 'error'
      readonly name: string
      readonly message: string
      readonly stack: string | undefined
      readonly code: string | undefined
      readonly cause: Thrown | undefined
    }
  | { readonly kind: 'term'; readonly bytes: Uint8Array }

const MAX_CAUSE_DEPTH = 5

/** Converts an exception to plain data. Never throws. */
export function describeThrown(value: unknown, depth = 0): Thrown {
  try {
    if (value instanceof Error) return describeError(value, depth)
    return { kind: 'term', bytes: encodeValue(value as Term, {}, true, DEFAULT_MESSAGE_LIMITS) }
  } catch {
    return describeError(new Error(`the function threw a value that is not a term: ${safeString(value)}`), depth)
  }
}

/**
 * Recreates an exception with its stack and code. Built-in errors keep their class; custom errors keep only the name.
 */
function restoreThrown(thrown: Thrown): unknown {
  if (thrown.kind === 'term') return decode(thrown.bytes)

  const Class = STANDARD_ERRORS.find(({ name }) => name === thrown.name) ?? Error
  const error = createError(Class, { ...thrown, cause: thrown.cause && restoreThrown(thrown.cause) })
  if (thrown.stack !== undefined) error.stack = thrown.stack
  return error
}

function describeError(error: Error, depth: number): Thrown {
  const { code, cause } = error as Error & { code?: unknown }
  return {
    kind: 'error',
    name: String(error.name),
    message: String(error.message),
    stack: typeof error.stack === 'string' ? error.stack : undefined,
    code: typeof code === 'string' ? code : undefined,
    cause: cause === undefined || depth === MAX_CAUSE_DEPTH ? undefined : describeThrown(cause, depth + 1),
  }
}

function safeString(value: unknown): string {
  try {
    return String(value)
  } catch {
    return typeof value
  }
}
