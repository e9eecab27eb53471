import { types as nodeTypes } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { abortSignal, duration } from '../../base/options.ts'
import { wallClock } from '../../base/timers.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import { reportCleanupFailure } from '../context/cleanup-failures.ts'
import type { CallInfo, CallMeta, Interceptor, ServedCall } from '../context/current-call.ts'
import { currentContext, keepContext, remainingMsOf } from '../context/current-call.ts'
import { type CallEnd, CallScope, cancelWhenAbandoned, type Failure, type StreamOwner } from '../protocol/call-scope.ts'
import { noteCallFailure } from '../protocol/errors.ts'
import { onAnyAbort, snapshotMeta, splitSignals } from '../protocol/wire.ts'
import { isConsumed, isNodeStream } from '../streams/source-guards.ts'
import type { SourceReader } from '../streams/streams.ts'
import {
  CallIterator,
  DONE,
  discardResult,
  holdSource,
  isAsyncIterable,
  openSource,
  streamOwners,
} from '../streams/streams.ts'
import { asIterable } from './call-promise.ts'
import type { CallSettings, OwningCall } from './call-settings.ts'
import { isUpload } from './outgoing-uploads.ts'

/** A method of a proxy. */
export interface ProxyMethod extends Pick<CallInfo, 'module' | 'actorId' | 'method'> {
  readonly core: NodeCore
  readonly settings: CallSettings
  /** Fields that every call's `meta` starts with. */
  readonly meta?: CallMeta | undefined
  send(args: readonly unknown[], settings: CallSettings): Promise<unknown>
}

const ENDED: CallEnd = {}
const TARGET = Symbol.for('tsunagi.proxy-method.v1')

type MethodStub = ((...args: unknown[]) => Promise<unknown>) & { [TARGET]?: ProxyMethod }

/** Returns the argument of {@link createStub}, or undefined for any other function. */
export function targetOf(stub: unknown): ProxyMethod | undefined {
  return (stub as MethodStub | undefined)?.[TARGET]
}

/** Returns the function that calls a method through the proxy's interceptor. That function never throws. */
export function createStub(target: ProxyMethod): (...args: unknown[]) => Promise<unknown> {
  const { send, settings } = target
  const { intercept } = settings
  const isPlain = intercept === undefined && target.meta === undefined

  const stub: MethodStub = (...args) => {
    try {
      if (isPlain && currentContext() === undefined) return send(args, settings)
      const call = new InterceptedCall(target, args)
      return asIterable(intercept === undefined ? call.send() : call.run(intercept))
    } catch (error) {
      return asIterable(Promise.reject(noteCallFailure(error)))
    }
  }
  stub[TARGET] = target
  return stub
}

/**
 * A canceled generator runs on until its next `yield`. Its calls do not inherit the cancellation, because they may come
 * from a `finally` block. But an idle stream could keep it from ever stopping, so its streams get this long.
 */
const LATE_STREAM_MS = 3000

/**
 * The calls whose result is a stream that an interceptor has made. They must outlive an abandoned stream, in order to
 * clean up after it. The value is the stream while the application waits for an item, and so has not abandoned it.
 */
const wrappedCalls = new Map<InterceptedCall, unknown>()

/**
 * A call that has an interceptor, or inherits from an outer call. Its scope encloses the calls that it sends, which do
 * the accounting. It owns the streams that `next` has resolved to, the unsent uploads and the links of its `signal`.
 */
class InterceptedCall implements OwningCall, StreamOwner {
  readonly module: string
  readonly actorId: string | undefined
  readonly method: string
  args: readonly unknown[]
  readonly #target: ProxyMethod
  readonly #scope = new CallScope()
  /** Private, so that logging the call does not show it. */
  #meta: CallMeta
  /** The signals besides those in the arguments. */
  #signals: readonly AbortSignal[]
  #combinedSignal: AbortSignal | undefined
  /** The call's start and its own deadline, on the node's clock. */
  readonly #startedAt: number
  #expiresAt: number
  /** The call whose deadline also applies while it runs. */
  #outer: ServedCall | undefined
  /** The streams that the interceptors have got from `next`. */
  #streams: Set<AsyncIterable<unknown>> | undefined
  /** The streams among the arguments, and whether they have been sent. Until then, this call must close them. */
  #uploads: Map<object, boolean> | undefined
  /**
   * Whether a stream has been sent that probably reads an unsent one, which rules out a retry.
   *
   * For example, the application passes `file`, and an interceptor sends `gzip(file)` instead. After a failure, it calls
   * `next` again with a new `gzip(file)`. Neither that stream nor `file` has been sent, but the first attempt has read
   * part of `file`, so the provider would get a truncated upload. This call cannot see what a stream reads from, so it
   * assumes a wrapper whenever one stream is sent while another is neither sent nor fully read.
   */
  #hasSentWrapper = false
  /**
   * Whether the result is an interceptor's own kind of iterable. Its end cannot be observed, and its iterator may outlive
   * it, so that interceptor takes over the streams.
   */
  #isOpaque = false

  constructor(target: ProxyMethod, args: readonly unknown[]) {
    this.module = target.module
    this.actorId = target.actorId
    this.method = target.method
    this.args = args
    this.#target = target

    // A timer that a method has started must keep working after the call has ended.
    const context = currentContext()
    const outer = context === undefined || context.isDetached || context.call.isFinished ? undefined : context.call
    const { signals, timeout } = target.settings
    this.#meta = { ...context?.call.meta, ...target.meta }
    this.#signals = outer === undefined ? signals : [...signals, outer.signal]
    this.#startedAt = this.#now
    this.#expiresAt = this.#startedAt + timeout
    this.#outer = outer
    this.#adoptUploads()
  }

  get meta(): CallMeta {
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  get signal(): AbortSignal {
    this.#combinedSignal ??= this.#combine(this.#allSignals)
    return this.#combinedSignal
  }

  set signal(signal: AbortSignal) {
    this.#signals = [...this.#target.settings.signals, abortSignal(signal, 'signal')]
    this.#combinedSignal = undefined
  }

  get deadline(): number {
    return wallClock() + Math.round(Math.min(this.#expiresAt - this.#now, remainingMsOf(this.#outer)))
  }

  set deadline(deadline: number) {
    this.#expiresAt = this.#now + duration(deadline, 'deadline') - wallClock()
    this.#outer = undefined
  }

  get hasEnded(): boolean {
    return this.#scope.hasEnded
  }

  get #now(): number {
    return this.#target.core.options.clock.now()
  }

  get #allSignals(): AbortSignal[] {
    return [...this.#signals, ...(splitSignals(this.args)?.signals ?? [])]
  }

  async run(intercept: Interceptor<OwningCall>): Promise<unknown> {
    try {
      const result = await intercept(
        this,
        keepContext(() => this.adopt(this.send())),
      )
      return isAsyncIterable(result) ? this.#stream(result) : result
    } finally {
      if (this.#scope.state === 'running') this.finish(ENDED)
    }
  }

  adopt(result: Promise<unknown>): Promise<unknown> {
    return asIterable(result.then((value) => (isAsyncIterable(value) ? this.#own(value) : value)))
  }

  #own(stream: AsyncIterable<unknown>): unknown {
    streamOwners.set(stream, this.#own.bind(this))
    if (stream instanceof CallIterator && stream.scope === undefined) this.#logCleanupFailure(stream.reader)
    if (!this.hasEnded) this.#streams = (this.#streams ?? new Set<typeof stream>()).add(stream)
    else if (!this.#isOpaque) closeUnread(stream)
    return stream
  }

  #logCleanupFailure(reader: SourceReader): SourceReader {
    reader.onCleanupFailure ??= (error) => reportCleanupFailure(this.#target.core, this, error)
    return reader
  }

  /** Keeps the scope open until the application has finished with the result, and returns what the application gets. */
  #stream(result: AsyncIterable<unknown>): AsyncIterable<unknown> {
    const finish = this.finish.bind(this, ENDED)
    this.#streams?.delete(result)
    let stream = result
    if (result instanceof CallIterator && result.scope?.interrupt !== undefined) {
      // The result comes straight from a provider, so nothing can be reading the other streams.
      this.#streams?.forEach(closeUnread)
      this.#scope.startStreaming()
      result.scope.onEnd(finish)
      return result
    }

    if (result instanceof CallIterator || nodeTypes.isGeneratorObject(result)) {
      stream = new CallIterator(this.#follow(this.#logCleanupFailure(openSource(result))), this)
    } else if (isNodeStream(result)) result.once('close', finish)
    else this.#isOpaque = true
    this.#scope.startStreaming()
    cancelWhenAbandoned(stream, this)
    return stream
  }

  /** Ends the scope with its stream. A generator cannot do that, because its `finally` needs a first read. */
  #follow(source: SourceReader): SourceReader {
    // Once the application is in its loop, an abort reaches it through the interceptors, which clean up afterwards.
    let aborted: Failure | undefined
    const stopWatching = onAnyAbort(this.#allSignals, (error) => {
      aborted = { error }
      this.finish(ENDED)
    })
    wrappedCalls.set(this, undefined)
    for (const cleanup of [stopWatching, source.close, () => wrappedCalls.delete(this)]) this.onEnd(cleanup)

    const next = async (stream: unknown): Promise<IteratorResult<unknown>> => {
      if (aborted !== undefined) throw aborted.error
      if (this.hasEnded) return DONE
      stopWatching()
      wrappedCalls.set(this, stream)
      let step = DONE
      try {
        step = await source.next()
      } catch (error) {
        if (!this.hasEnded) throw error
      } finally {
        if (step.done === true) this.finish(ENDED)
        else if (!this.hasEnded) wrappedCalls.set(this, undefined)
      }
      return step
    }
    const close = (): Promise<void> => {
      this.finish(ENDED)
      return source.close()
    }
    return { next, close }
  }

  send(): Promise<unknown> {
    const { core, send, settings } = this.#target
    this.#adoptUploads()
    try {
      const now = this.#now
      const ownMs = Math.min(settings.timeout, this.#expiresAt - now)
      const outerMs = remainingMsOf(this.#outer)
      // Rounding lets calls share the timer for their timeout.
      const timeout = Math.min(settings.timeout, Math.ceil(Math.min(ownMs, outerMs)))
      if (timeout <= 0) {
        const kind = this.actorId === undefined ? 'module' : 'actor'
        core.processes.responseTimes.record(kind, this.module, this.method, now - this.#startedAt, 'timeout', undefined)
        throw new TsunagiError('ERR_TIMEOUT', `${this.module}.${this.method} was not called: its deadline has passed`)
      }

      const meta = snapshotMeta(this.#meta, core.options.limits.callMetaBytes, core.options.types)
      const inherited = outerMs < ownMs ? { outer: this.#outer as ServedCall, expiresAt: now + ownMs } : undefined
      this.#handOverUploads()
      return this.#limitLateStream(send(this.args, { ...settings, timeout, signals: this.#signals, meta, inherited }))
    } catch (error) {
      if (settings.intercept === undefined) this.finish(ENDED)
      return Promise.reject(noteCallFailure(error))
    }
  }

  #limitLateStream(result: Promise<unknown>): Promise<unknown> {
    const context = currentContext()
    if (context?.isDetached !== false || !context.call.isCanceled) return result
    if (!context.call.isFinished || context.call.scopeState !== 'closing') return result
    return result.then((value) => {
      if (isAsyncIterable(value)) this.#target.core.options.clock.after(LATE_STREAM_MS, () => closeUnread(value))
      return value
    })
  }

  #adoptUploads(): void {
    for (const arg of this.args) {
      if (!isAsyncIterable(arg) || this.#uploads?.has(arg) || !isUpload(arg, this.#target.core.options.types)) continue
      holdSource(arg)
      this.#uploads = (this.#uploads ?? new Map()).set(arg, false)
    }
  }

  #handOverUploads(): void {
    const uploads = this.#uploads
    if (uploads === undefined) return
    const streams = this.args.filter((arg): arg is object => uploads.has(arg as object))
    if (streams.some((stream) => this.#hasSentWrapper || uploads.get(stream) === true)) {
      const why = 'a stream in its arguments has already been sent'
      throw new TsunagiError('ERR_UNSUPPORTED', `${this.module}.${this.method} was not called again: ${why}`)
    }
    for (const stream of streams) uploads.set(stream, true)
    // A new wrapper for a retry would find the original partly read. One that has been buffered is safe.
    for (const [upload, isSent] of uploads)
      this.#hasSentWrapper ||= streams.length > 0 && !isSent && !isConsumed(upload)
  }

  /** On Node.js 20, `AbortSignal.any` leaves a reference in each source for as long as that source lives. */
  #combine(sources: readonly AbortSignal[]): AbortSignal {
    const aborted = sources.find((source) => source.aborted)
    if (aborted !== undefined) return AbortSignal.abort(aborted.reason)

    const controller = new AbortController()
    this.onEnd(onAnyAbort(sources, controller.abort.bind(controller)))
    return controller.signal
  }

  onEnd(cleanup: () => unknown): void {
    this.#scope.onEnd(cleanup)
  }

  finish(end: CallEnd): void {
    if (!this.#scope.end(end)) return
    if (!this.#isOpaque) this.#closeStreams()
    this.#scope.cleanUp()
  }

  #closeStreams(): void {
    this.#streams?.forEach(closeUnread)
    this.#streams = undefined
    if (this.#uploads !== undefined) for (const [upload, isSent] of this.#uploads) if (!isSent) discardResult(upload)
  }
}

/** An interceptor that is still reading the stream gets an error, so that it does not take the stream for complete. */
function closeUnread(stream: AsyncIterable<unknown>): void {
  const scope = stream instanceof CallIterator ? stream.scope : undefined
  if (scope?.interrupt === undefined) discardResult(stream)
  else scope.interrupt()
}
