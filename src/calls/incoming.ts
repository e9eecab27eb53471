import { withoutContext } from '../base/async-context.ts'
import { hasCode, TsunagiError } from '../base/errors.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { wallClock } from '../base/timers.ts'
import { readTraceToken, serveCall, tracesIncoming } from '../erlang/process/call-trace.ts'
import type { EncodedTerm } from '../erlang/term/encoder.ts'
import { type Atom, EncodeError, isTuple, type Term, tuple } from '../erlang/term/index.ts'
import { isPlainObject } from '../erlang/term/type-guards.ts'
import type { CallResult, MethodStats } from './call-stats.ts'
import { callValue, encodeCallValue, reportUnsendable } from './call-values.ts'
import type { CallerState } from './caller-state.ts'
import type { CallMeta, ServedCall } from './current-call.ts'
import { describeError, type ErrorDetails, isRegisteredError } from './errors.ts'
import { IncomingUploads } from './incoming-uploads.ts'
import type { ConcurrencyLimiter, Ticket } from './limiter.ts'
import type { MethodTable } from './methods.ts'
import { discardResult, isAsyncIterable, openSource, StreamProducer } from './streams.ts'
import {
  DELAYED,
  ERROR,
  EXPIRED,
  encodeValue,
  INVALID,
  ITEM,
  OVERLOADED,
  PULL,
  REFUSED,
  REJECTED,
  RESULT,
  STREAM,
  SYSTEM_LIMIT,
  type WireMessage,
} from './wire.ts'

type Caller = CallerState<IncomingCall>

/** A call that has arrived. Its handler must finish it with `reply`, `fail` or `refuse`, even if it is canceled. */
export class IncomingCall implements ServedCall {
  args: readonly unknown[]
  hasValidArgs: boolean | undefined = undefined
  /** Whether the caller has stopped waiting. */
  isCanceled = false
  /** Whether the caller itself has canceled the call, rather than a lost connection. */
  isWithdrawn = false
  isFinished = false
  /** Whether a leaving node waits for the call. */
  delaysLeave = true
  /** Set by the handler once it has found the method, and cleared when the call has been counted. */
  stats: MethodStats | undefined = undefined
  uploads: IncomingUploads | undefined = undefined
  readonly #caller: Caller
  readonly #id: number
  readonly #message: WireMessage
  readonly #arrivedAt: number
  /** On the node's clock. */
  #expiresAt = Number.POSITIVE_INFINITY
  #methods: MethodTable | undefined
  /** Whether the method runs outside the sample that the duration metric times, and has yet to be counted. */
  #isUntimed = false
  #meta: CallMeta | undefined
  #ticket: (Ticket & { readonly limiter: ConcurrencyLimiter }) | undefined
  #controller: AbortController | undefined
  #producer: StreamProducer | undefined
  #streamFailure: { readonly error: unknown } | undefined
  #endCallbacks: (() => void)[] | undefined
  #deadlineWatchers: Set<() => void> | undefined

  constructor(caller: Caller, id: number, message: WireMessage, now: number) {
    this.args = message[5] as readonly unknown[]
    this.#caller = caller
    this.#id = id
    this.#message = message
    this.#arrivedAt = now
    if (typeof message[8] === 'number' && typeof message[9] === 'number') {
      this.#expiresAt = caller.toLocalTime(message[8], now) + message[9]
    }
  }

  get caller(): string {
    return this.#caller.node.name
  }

  /** Identifies the callee within the service, such as the name of a module. It comes from a peer. */
  get target(): Term {
    return this.#message[3]
  }

  get method(): string {
    return this.#message[4] as string
  }

  get module(): string {
    return this.#methods?.name ?? ''
  }

  get actorId(): string | undefined {
    return this.#methods?.actorIdOf?.(this.target)
  }

  get meta(): CallMeta {
    this.#meta ??= isPlainObject(this.#message[10]) ? this.#message[10] : {}
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  get remainingMs(): number {
    return this.#expiresAt - this.#caller.core.options.clock.now()
  }

  get deadline(): number {
    return wallClock() + Math.round(this.remainingMs)
  }

  /** Created on first use, because most methods never use it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    if (this.isCanceled) this.#controller.abort()
    return this.#controller.signal
  }

  onEnd(callback: () => void): void {
    if (this.isFinished || this.isCanceled) return callback()
    this.#endCallbacks ??= []
    this.#endCallbacks.push(callback)
  }

  watchDeadline(callback: () => void): () => void {
    this.#deadlineWatchers ??= new Set()
    this.#deadlineWatchers.add(callback)
    return () => this.#deadlineWatchers?.delete(callback)
  }

  /** Puts a stream in place of each argument that the caller uploads. */
  openUploads(headers: readonly Term[]): void {
    const { core, node, transport } = this.#caller
    const uploads = new IncomingUploads(this.args, headers, core.options.clock, (index, count) => {
      // From now on, the caller's timeout limits inactivity, and the caller cancels the call when it expires.
      this.extend(undefined)
      transport.notify(node, [PULL, this.#id, [index, count]])
    })
    this.uploads = uploads
    this.args = uploads.args
    this.onEnd(() => uploads.close())
  }

  /** Handles an `extend` message. Anything but a number removes the deadline. */
  extend(remainingMs: Term): void {
    const { clock } = this.#caller.core.options
    const expiresAt = typeof remainingMs === 'number' ? clock.now() + remainingMs : Number.POSITIVE_INFINITY
    if (!(expiresAt > this.#expiresAt)) return
    this.#expiresAt = expiresAt
    this.#notifyDeadlineWatchers()
  }

  #notifyDeadlineWatchers(): void {
    if (this.#deadlineWatchers !== undefined) for (const callback of this.#deadlineWatchers) callback()
  }

  /** Whether the call must not start, because it is canceled or its deadline has passed. */
  isAbandoned(now: number): boolean {
    return this.isCanceled || now >= this.#expiresAt
  }

  /** Calls `run` when the limiter has a free slot, which the call keeps until it finishes. */
  waitFor(limiter: ConcurrencyLimiter, run: () => void): void {
    const { clock } = this.#caller.core.options
    const start = (): void => (this.isAbandoned(clock.now()) ? this.refuse(EXPIRED) : run())
    this.#ticket = { limiter, start, isStarted: false, lateAt: (clock.now() + this.#expiresAt) / 2 }
    limiter.add(this.#ticket)
  }

  /** Calls the method, which `methods` must have, and traces it. Returns the method's result or a promise. */
  run(methods: MethodTable, receiver: object): unknown {
    const { served } = this.#caller.core.processes.durations
    this.#isUntimed = served.isEnabled && !served.takesSample()
    return served.isEnabled && !this.#isUntimed ? this.#runTimed(methods, receiver) : this.#run(methods, receiver)
  }

  #runTimed(methods: MethodTable, receiver: object): unknown {
    const { served } = this.#caller.core.processes.durations
    const describe = (): string => `${methods.name}:${this.method}/${this.args.length}`
    return served.run(
      'rpc',
      describe,
      () => this.#run(methods, receiver),
      (result) => this.#untilStreamEnds(result),
    )
  }

  #run(methods: MethodTable, receiver: object): unknown {
    this.#methods = methods
    const { args, method } = this
    const { processes, self } = this.#caller.core
    const signalPositions = this.#message[6]
    if (!tracesIncoming(processes.tracer)) return methods.apply(receiver, method, args, this, signalPositions)

    const target = `${methods.name}:${method}/${args.length}`
    const traced = { kind: 'rpc', self: self.name, node: this.caller, target } as const
    let result: unknown
    // A span lasts until the promise that the tracer gets has settled.
    void serveCall(processes.tracer, traced, readTraceToken(this.#message[7]), () => {
      result = methods.apply(receiver, method, args, this, signalPositions)
      if (!isPromiseLike(result)) return this.#untilStreamEnds(result)
      // A thenable, such as a query builder, may do its work again on every `then`.
      const promise = Promise.resolve(result)
      result = promise
      return promise.then((value) => this.#untilStreamEnds(value))
    })
    return result
  }

  #untilStreamEnds(result: unknown): unknown {
    if (!isAsyncIterable(result)) return result
    return new Promise<void>((resolve, reject) => {
      this.onEnd(() => (this.#streamFailure === undefined ? resolve() : reject(this.#streamFailure.error)))
    })
  }

  /** Calls the method, and finishes the call with its outcome. */
  runAndReply(methods: MethodTable, receiver: object, errors: ErrorDetails): void {
    try {
      const result = this.run(methods, receiver)
      if (!isPromiseLike(result)) return this.reply(result, errors)
      Promise.resolve(result).then(
        (value) => this.reply(value, errors),
        (error: unknown) => this.fail(error, errors),
      )
    } catch (error) {
      this.fail(error, errors)
    }
  }

  /** Sends the result. An async iterable is streamed. If the result cannot be sent, the caller gets that error. */
  reply(value: unknown, errors?: ErrorDetails): void {
    try {
      if (isAsyncIterable(value)) return this.#stream(value, errors)
      this.#sendResult(value)
      this.#caller.failures.succeeded(this)
      this.#count('ok')
    } catch (error) {
      this.#producer?.stop()
      this.fail(error)
    }
  }

  #sendResult(value: unknown): void {
    try {
      if (this.#caller.core.options.types?.sendsInstances !== true) return this.#sendLast(RESULT, callValue(value))
    } catch (error) {
      if (!(error instanceof EncodeError)) throw error
    }
    this.#sendLast(RESULT, this.#encode(value, 'result') as unknown as Term)
  }

  #encode(value: unknown, part: 'result' | 'item'): EncodedTerm {
    const { types } = this.#caller.core.options
    try {
      return encodeCallValue(value, types)
    } catch (error) {
      throw reportUnsendable(error, `${this.module}.${this.method}`, part, types)
    }
  }

  fail(error: unknown, errors?: ErrorDetails): void {
    const description = this.#describe(error, errors)
    const { node, transport } = this.#caller
    const canGoElsewhere = this.hasValidArgs === false && this.uploads?.isRead !== true
    if (canGoElsewhere && transport.supportsContext(node)) this.refuse(tuple(INVALID, description))
    else this.failAs(description)
  }

  /** Sends an error that `describeError` has already converted. */
  failAs(description: Term): void {
    if (this.#methods !== undefined) this.#caller.failures.failed(this, description)
    this.#count(this.hasValidArgs === false || isRegisteredError(description) ? 'expected' : 'error')
    this.#conclude(ERROR, description)
  }

  /** Tells the caller that the method has not run and will not run, so that it is safe to send the call elsewhere. */
  refuse(reason: Term): void {
    // If the estimate was wrong, the caller's answer corrects it before the call arrives again.
    if (reason === EXPIRED && !this.isCanceled) this.#caller.askTime()

    // Other refusals only redirect the call, which is counted where it runs.
    const kind = isTuple(reason) ? reason[0] : reason
    if (kind === OVERLOADED || kind === REJECTED) this.#count('rejected')
    else if (kind === INVALID) this.#count('expected')
    else if (this.remainingMs <= 0) this.#count('canceled')
    this.#conclude(REFUSED, reason)
  }

  /** Tells the caller why it has no reply yet. */
  explainDelay(reason: string): void {
    const { node, transport } = this.#caller
    if (transport.supportsContext(node)) transport.notify(node, [DELAYED, this.#id, reason])
  }

  /** Handles an `ack` message. */
  acknowledge(count: Term): void {
    if (typeof count === 'number') this.#producer?.acknowledge(count)
  }

  /** Called when the caller gives up or disconnects. */
  cancel(isWithdrawn = false): void {
    if (this.#producer !== undefined && !this.isCanceled && !this.isFinished) this.#caller.failures.succeeded(this)
    this.isWithdrawn ||= isWithdrawn
    this.isCanceled = true
    // A method that hangs never finishes, so its call is counted now. For a stream, this is a normal end.
    this.#count(this.#producer === undefined ? 'canceled' : 'ok')
    withoutContext(() => this.#controller?.abort())
    this.#producer?.stop()
    this.#keepSlotUntil(this.#producer?.closed)
    this.#runEndCallbacks()
    if (this.#producer !== undefined || this.#ticket?.isStarted === false) this.#finish()
  }

  #count(result: CallResult): void {
    const { stats } = this
    if (stats === undefined) return
    this.stats = undefined
    stats.results[result]++
    if (result !== 'rejected') stats.time(this.#arrivedAt)
  }

  #describe(error: unknown, errors: ErrorDetails | undefined): Term {
    const { exceptions, options } = this.#caller.core
    this.#countUntimed({ error })
    if (this.#methods !== undefined) exceptions.report(`${this.module}.${this.method}`, error)
    return describeError(error, errors, options.types)
  }

  #stream(source: AsyncIterable<unknown>, errors: ErrorDetails | undefined): void {
    if (this.isFinished) return discardResult(source)
    const { core, failures, node, transport } = this.#caller
    this.extend(undefined)
    this.#producer = new StreamProducer(openSource(source), {
      encode: (value) => this.#encode(value, 'item'),
      item: (value) => {
        failures.streamed(this, this.#arrivedAt)
        return this.#send(ITEM, value as unknown as Term) ?? transport.whenWritable(node)
      },
      end: (failure) => {
        this.#streamFailure = failure
        if (failure === undefined) this.reply(undefined)
        else this.failAs(this.#describe(failure.error, errors))
      },
    })

    const { spawnedPerPeer } = core.options.limits
    if (++this.#caller.streams > spawnedPerPeer) {
      throw new TsunagiError('ERR_LIMIT', `${node.name} has ${spawnedPerPeer} open streams (limits.spawnedPerPeer)`)
    }
    if (this.isCanceled) return this.cancel()
    this.#send(STREAM, undefined)?.catch(() => {})
    this.#producer.start()
  }

  /** Returns a promise if the message has to wait for room on the connection. @throws like `CallTransport.send` */
  #send(kind: Atom, value: Term): Promise<void> | undefined {
    if (this.isCanceled || this.isFinished) return undefined
    const caller = this.#caller
    const obstacle =
      kind === RESULT || kind === ITEM ? caller.transport.explainUnsupported(caller.node, value) : undefined
    if (obstacle !== undefined) {
      // The module is unknown if an actor repeats a stored reply.
      const method = this.module === '' ? this.method : `${this.module}.${this.method}`
      throw new TsunagiError('ERR_UNSUPPORTED', `${method} has run, but its result was not sent: ${obstacle}`)
    }

    // A stream's messages must stay in order. Calls over the peer's limit cannot wait: nothing bounds their number.
    const mustWait = caller.isCongested || (this.#producer !== undefined && caller.hasBacklog)
    if (!mustWait || value === SYSTEM_LIMIT) return void caller.transport.send(caller.node, [kind, this.#id, value])

    const snapshot = encodeValue(value, caller.core.options.types) as unknown as Term
    return new Promise((resolve, reject) => {
      caller.defer(() => {
        try {
          if (!this.isCanceled) caller.transport.send(caller.node, [kind, this.#id, snapshot])
          resolve()
        } catch (error) {
          reject(error)
        }
      })
    })
  }

  #sendLast(kind: Atom, value: Term): void {
    const sending = this.#send(kind, value)
    if (sending === undefined) return this.#finish()

    // A caller that reads slowly must not keep slots from other callers.
    this.#freeSlot()
    sending.then(
      () => this.#finish(),
      (error: unknown) => (kind === RESULT ? this.fail(error) : this.#dropReply(error)),
    )
  }

  #conclude(kind: Atom, value: Term): void {
    try {
      this.#sendLast(kind, value)
    } catch (error) {
      this.#dropReply(error)
    }
  }

  /** The reply is too large for the caller, or the caller floods this node without reading and so times out. */
  #dropReply(err: unknown): void {
    const { core, node, transport } = this.#caller
    core.options.logger.debug({ node: node.name, err }, 'could not reply to a call')
    try {
      if (hasCode(err, 'ERR_LIMIT')) transport.send(node, [ERROR, this.#id, describeError(err)])
    } catch {
      // Not even this error fits.
    }
    this.#finish()
  }

  #countUntimed(failure?: { readonly error: unknown }): void {
    if (this.#isUntimed) this.#caller.core.processes.durations.served.count('rpc', failure)
    this.#isUntimed = false
  }

  #finish(): void {
    this.#countUntimed()
    if (this.#producer !== undefined && !this.isFinished) this.#caller.streams--
    this.isFinished = true
    this.#caller.calls.delete(this.#id)
    this.#runEndCallbacks()
    this.#notifyDeadlineWatchers()
    this.#freeSlot()
  }

  #runEndCallbacks(): void {
    const callbacks = this.#endCallbacks
    if (callbacks === undefined) return
    this.#endCallbacks = undefined
    for (const callback of callbacks) callback()
  }

  /** A canceled generator keeps running until its next `yield`, so it still counts toward `concurrency`. */
  #keepSlotUntil(closed: Promise<void> | undefined): void {
    const ticket = this.#ticket
    if (ticket === undefined || closed === undefined) return
    this.#ticket = undefined
    void closed.then(() => ticket.limiter.remove(ticket))
  }

  #freeSlot(): void {
    const ticket = this.#ticket
    this.#ticket = undefined
    ticket?.limiter.remove(ticket)
  }
}
