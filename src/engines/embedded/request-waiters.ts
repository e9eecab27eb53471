import type { Clock } from '../../base/clock.ts'
import { OptionError } from '../../base/errors.ts'
import { Pending } from '../../base/pending.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { EngineContext, EngineOptions } from '../../store/engine/engine.ts'
import { defaultTimeout } from '../../store/engine/timeout.ts'

/** A caller waiting for the result of a request. */
export class RequestWaiter<T> extends Pending<T> {
  request: number
  readonly key: string | undefined
  readonly timeout: number
  readonly deadline: number
  readonly #onGiveUp: (waiter: RequestWaiter<T>) => void

  constructor(
    [request, key, timeout, deadline]: [number, string | undefined, number, number],
    resolve: (value: T) => void,
    reject: (error: unknown) => void,
    onGiveUp: (waiter: RequestWaiter<T>) => void,
  ) {
    super(resolve, reject)
    this.request = request
    this.key = key
    this.timeout = timeout
    this.deadline = deadline
    this.#onGiveUp = onGiveUp
  }

  override giveUp(reason: unknown): void {
    this.#onGiveUp(this)
    this.reject(reason)
  }
}

/** Waiting callers, by request number. */
export class RequestWaiters<T> {
  readonly #clock: Clock
  readonly #options: EngineOptions
  readonly #timeoutError: (timeout: number, request: number, key: string | undefined) => Error
  readonly #onGiveUp: (request: number, key: string | undefined) => void
  readonly #waiting = new Map<number, RequestWaiter<T>>()

  get isEmpty(): boolean {
    return this.#waiting.size === 0
  }

  /** @param onGiveUp called when a request has timed out or was aborted */
  constructor(
    { clock, options }: Pick<EngineContext, 'clock' | 'options'>,
    timeoutError: (timeout: number, request: number, key: string | undefined) => Error,
    onGiveUp: (request: number, key: string | undefined) => void,
  ) {
    this.#clock = clock
    this.#options = options
    this.#timeoutError = timeoutError
    this.#onGiveUp = onGiveUp
  }

  get size(): number {
    return this.#waiting.size
  }

  /** The lowest request number that a caller waits for. Infinite if there is none. */
  get oldest(): number {
    return this.#waiting.keys().next().value ?? Number.POSITIVE_INFINITY
  }

  /** @throws OptionError for an invalid timeout; the signal's reason if it has aborted */
  add(
    request: number,
    key: string | undefined,
    { timeout = defaultTimeout(this.#options), signal }: WaitOptions,
    resolve: (value: T) => void,
    reject: (error: unknown) => void,
  ): void {
    signal?.throwIfAborted()
    if (!(timeout >= 0)) throw new OptionError('timeout', timeout, 'milliseconds')

    const waiter = new RequestWaiter(
      [request, key, timeout, this.#clock.now() + timeout],
      resolve,
      reject,
      this.#gaveUp,
    )

    // `tick` is called at least once per heartbeat, so only shorter waits need a timer.
    if (timeout < this.#options.heartbeat * 2) {
      waiter.expireAfter(timeout, this.#clock, () => this.#timedOut(waiter), { keepAlive: true })
    }

    waiter.abortOn(signal)
    this.#waiting.set(request, waiter)
  }

  /** Removes and returns the caller that waits for a request. */
  take(request: number): RequestWaiter<T> | undefined {
    const waiter = this.#waiting.get(request)
    if (waiter !== undefined) this.#waiting.delete(request)
    return waiter
  }

  /** Registers a removed caller again, under a new request number. */
  addAgain(waiter: RequestWaiter<T>, request: number): void {
    waiter.request = request
    this.#waiting.set(request, waiter)
  }

  /** Rejects the callers that have timed out. */
  tick(now: number): void {
    for (const waiter of this.#waiting.values()) {
      if (now >= waiter.deadline) this.#timedOut(waiter)
    }
  }

  rejectAll(error: Error): void {
    for (const waiter of this.#waiting.values()) waiter.reject(error)
    this.#waiting.clear()
  }

  #timedOut(waiter: RequestWaiter<T>): void {
    waiter.giveUp(this.#timeoutError(waiter.timeout, waiter.request, waiter.key))
  }

  readonly #gaveUp = ({ key, request }: RequestWaiter<T>): void => {
    this.#waiting.delete(request)
    this.#onGiveUp(request, key)
  }
}
