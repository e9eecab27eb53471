import { TsunagiError } from '../../base/errors.ts'
import { duration } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { type WaitOptions, withTimeout } from '../../base/wait.ts'
import { abortedWriteError } from '../engine/aborted-writes.ts'
import type { Applied, Command, Delete, Put, SubmitOptions } from '../engine/engine.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import type { Version } from '../engine/version.ts'
import { submitKeepingExpiry } from './conditional-writes.ts'
import type { KeyOrder, Operation } from './key-order.ts'
import { UPDATE_WEIGHT } from './pending-writes.ts'
import type { StoreCore } from './store-core.ts'
import type { UpdateFunctions } from './update-functions.ts'

/**
 * Submits the writes other than updates. It holds back those that an earlier operation on their keys must precede, and all
 * of them until the store has its data. Their values must already be encoded, because the caller may edit the originals.
 */
export class HeldWrites {
  readonly #core: StoreCore
  readonly #order: KeyOrder
  readonly #functions: UpdateFunctions
  /** For each key, a promise that resolves when its last held write has settled. */
  readonly #last = new Map<string, Promise<void>>()

  constructor(core: StoreCore, order: KeyOrder, functions: UpdateFunctions) {
    this.#core = core
    this.#order = order
    this.#functions = functions
  }

  /** Like `StoreCore.submit`. @throws TsunagiError `ERR_UNSUPPORTED` inside an update of one of the keys */
  submit(command: Command, options: SubmitOptions): Promise<Applied> {
    if (this.#order.isIdle && !this.#core.gate.holdsWrites) return this.#core.submit(command, options)
    const writes = command.kind === 'batch' ? command.writes : [command]
    if (!this.#mustWait(writes)) return this.#core.submit(command, options)
    return this.#hold(keysOf(writes), 'write', options, (rest) => this.#core.engine.submit(command, rest))
  }

  /** Like {@link submitKeepingExpiry}. Throws the same errors as {@link HeldWrites.submit}. */
  submitKeepingExpiry(writes: readonly (Put | Delete)[], options: SubmitOptions): Promise<Version> {
    const submit = (rest: SubmitOptions): Promise<Version> => submitKeepingExpiry(this.#core, writes, rest)
    if (this.#mustWait(writes)) return this.#hold(keysOf(writes), 'exclusive', options, submit)

    // The caller gets this very promise, so that it resolves in order with the writes to other keys.
    const written = submit(options)
    const operation: Operation = { keys: keysOf(writes), kind: 'exclusive', start: () => {} }
    const finish = (): void => this.#order.finish(operation)
    this.#order.add(operation)
    written.then(finish, finish)
    return written
  }

  /**
   * Lets a consistent read wait for the writes that were called before it, and that the engine has not seen yet.
   *
   * @param key undefined for all keys
   * @returns the options with the remaining time; undefined if there is nothing to wait for
   */
  beforeRead<T extends WaitOptions>(key: string | undefined, options: T): Promise<T> | undefined {
    // Those writes may be waiting for the very function that reads.
    if (this.#last.size === 0 || this.#functions.isInside) return undefined
    const pending = key === undefined ? Promise.all(this.#last.values()) : this.#last.get(key)
    if (pending === undefined) return undefined

    const { clock, options: store } = this.#core
    const { signal, timeout = defaultTimeout(store.engineOptions) } = options
    const deadline = clock.now() + timeout
    const waited = withTimeout<unknown>({ clock, timeout, signal }, 'earlier writes were not applied', pending)
    return waited.then(() =>
      options.timeout === undefined ? options : { ...options, timeout: Math.max(0, deadline - clock.now()) },
    )
  }

  #mustWait(writes: readonly (Put | Delete)[]): boolean {
    const busy = writes.filter(({ key }) => this.#order.isBusy(key))
    for (const { key } of busy) this.#functions.rejectOwnKey(key)
    return busy.length > 0 || this.#core.gate.holdsWrites
  }

  #hold<T>(keys: string[], kind: Operation['kind'], options: SubmitOptions, submit: Submit<T>): Promise<T> {
    options.signal?.throwIfAborted()
    const timeout = duration(options.timeout ?? defaultTimeout(this.#core.options.engineOptions), 'timeout')
    const { gate } = this.#core
    // The default timeout does not run out while a large store keeps loading.
    const checked: Submit<T> = (rest) =>
      gate.write(gate.holdsWrites && options.timeout === undefined ? options : rest, submit)
    const join = (resolve: (result: T) => void, reject: (error: unknown) => void): void => {
      const init = { keys, kind, options: { ...options, timeout }, submit: checked, resolve, reject }
      this.#order.add(new HeldWrite(this.#core, this.#order, init))
    }
    const written = this.#core.pendingWrites.track(() => new Promise(join), UPDATE_WEIGHT)

    const forget = (): void => {
      for (const key of keys) if (this.#last.get(key) === settled) this.#last.delete(key)
    }
    // A write that gives up early must not hide those before it.
    const earlier = new Set(keys.map((key) => this.#last.get(key)))
    const settled: Promise<void> = Promise.allSettled([...earlier, written]).then(forget)
    for (const key of keys) this.#last.set(key, settled)
    return written
  }
}

type Submit<T> = (options: SubmitOptions) => Promise<T>

interface HeldWriteInit<T> extends Omit<Operation, 'start'> {
  readonly options: SubmitOptions & { readonly timeout: number }
  readonly submit: Submit<T>
  resolve(result: T): void
  reject(error: unknown): void
}

/** A write in the lines of its keys. Its `timeout` and `signal` also cover the wait. */
class HeldWrite<T> extends Pending<T> implements Operation {
  readonly keys: readonly string[]
  readonly kind: Operation['kind']
  readonly #core: StoreCore
  readonly #order: KeyOrder
  readonly #submit: Submit<T>
  readonly #options: SubmitOptions
  readonly #deadline: number
  #isSubmitted = false

  constructor(core: StoreCore, order: KeyOrder, { keys, kind, options, submit, resolve, reject }: HeldWriteInit<T>) {
    super(resolve, reject)
    this.keys = keys
    this.kind = kind
    this.#core = core
    this.#order = order
    this.#submit = submit

    const { clock } = core
    const { signal, timeout } = options
    this.#options = options
    this.#deadline = clock.now() + timeout

    const timedOut = (): void => {
      const problem = `a write waited ${Math.round(timeout)} ms for an earlier update of its key, and was not sent`
      this.reject(new TsunagiError('ERR_TIMEOUT', problem))
    }
    this.abortOn(signal)
    this.expireAfter(timeout, clock, timedOut, { keepAlive: true })
  }

  start(): void {
    this.stopTimer()
    this.#isSubmitted = true
    try {
      this.#submit({ ...this.#options, timeout: Math.max(0, this.#deadline - this.#core.clock.now()) }).then(
        (result) => this.resolve(result),
        (error) => this.reject(error),
      )
    } catch (error) {
      // Settling now would start the next write from inside this one, which a long line turns into a stack overflow.
      queueMicrotask(() => this.reject(error))
    }
  }

  override giveUp(reason: unknown): void {
    this.reject(this.#isSubmitted ? abortedWriteError(reason) : reason)
  }

  protected override settled(): void {
    this.#order.finish(this)
  }
}

function keysOf(writes: readonly (Put | Delete)[]): string[] {
  return [...new Set(writes.map(({ key }) => key))]
}
