import { withoutContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { duration } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { explainStall } from '../../base/process-stall.ts'
import { soon } from '../../base/turn.ts'
import { addAbortCallback, removeAbortCallback, type WaitOptions, withTimeout } from '../../base/wait.ts'
import { defaultTimeout } from '../../store/engine/timeout.ts'
import type { Session } from './session.ts'

const KEEP_ALIVE = { keepAlive: true }

/** A request in a {@link RequestQueue}. */
export class QueuedRequest<Input, Output> extends Pending<Output> {
  readonly input: Input
  readonly #queue: Set<QueuedRequest<Input, Output>>

  constructor(
    input: Input,
    queue: Set<QueuedRequest<Input, Output>>,
    resolve: (output: Output) => void,
    reject: (error: unknown) => void,
  ) {
    super(resolve, reject)
    this.input = input
    this.#queue = queue
  }

  protected override settled(): void {
    this.#queue.delete(this)
  }
}

/**
 * Sends requests in groups, one group at a time. Requests that are made while a group is in flight form the next group, so
 * they stay in order, and a busier node needs fewer round trips per request.
 */
export class RequestQueue<Input, Output> {
  /** The unsettled requests, oldest first. */
  readonly requests = new Set<QueuedRequest<Input, Output>>()
  readonly #session: Session
  readonly #sendGroup: () => Promise<void>
  #isSending = false

  /** @param sendGroup settles the first few requests. If it throws, all requests are rejected */
  constructor(session: Session, sendGroup: () => Promise<void>) {
    this.#session = session
    this.#sendGroup = sendGroup
    addAbortCallback(session.signal, () => this.#rejectAll(session.signal.reason))
  }

  /** @throws TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason; any error from sending */
  add(input: Input, { signal, timeout }: WaitOptions): Promise<Output> {
    return new Promise((resolve, reject) => {
      const session = this.#session
      const timeoutMs = timeout === undefined ? defaultTimeout(session.context.options) : duration(timeout, 'timeout')
      session.signal.throwIfAborted()
      signal?.throwIfAborted()

      const request = new QueuedRequest(input, this.requests, resolve, reject)
      const expire = (): void => request.reject(timeoutError(session, 'got no reply', timeoutMs))
      request.expireAfter(timeoutMs, session.context.clock, expire, KEEP_ALIVE)
      request.abortOn(signal)
      this.requests.add(request)

      if (this.#isSending) return
      this.#isSending = true
      // An instrumented driver would attribute every group to the request that started the first one.
      soon(() => void withoutContext(() => this.#sendAll()))
    })
  }

  async #sendAll(): Promise<void> {
    try {
      while (this.requests.size > 0) await this.#sendGroup()
    } catch (error) {
      this.#rejectAll(error)
    }
    this.#isSending = false
  }

  #rejectAll(error: unknown): void {
    for (const request of this.requests) request.reject(error)
  }
}

/** Runs `work` until it settles, times out or is aborted, or the store closes. */
export async function within<T>(
  session: Session,
  { timeout = defaultTimeout(session.context.options), signal }: WaitOptions,
  failure: string,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const ended = new AbortController()
  const sources = signal === undefined ? [session.signal] : [session.signal, signal]
  const end = (): void => ended.abort(sources.find(({ aborted }) => aborted)?.reason)
  for (const source of sources) source.aborted ? end() : addAbortCallback(source, end)

  try {
    const limits = { clock: session.context.clock, timeout, signal: ended.signal }
    return await withTimeout(limits, () => timeoutError(session, failure, timeout), work)
  } finally {
    for (const source of sources) removeAbortCallback(source, end)
  }
}

/** Creates an `ERR_TIMEOUT` that names the server and its last failure. */
function timeoutError({ context, obstacle, pool }: Session, what: string, timeoutMs: number): TsunagiError {
  const reason = obstacle ?? explainStall(timeoutMs) ?? `it is waiting for ${pool.driver.address}`
  return new TsunagiError(
    'ERR_TIMEOUT',
    `the store ${context.name} ${what} within ${Math.round(timeoutMs)} ms: ${reason}`,
  )
}
