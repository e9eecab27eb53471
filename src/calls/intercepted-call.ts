import { TsunagiError } from '../base/errors.ts'
import { duration, instance } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import { asIterable } from './call-promise.ts'
import type { CallSettings, InheritedDeadline, OwningCall } from './call-settings.ts'
import { type CallInfo, type CallMeta, currentScope, type Interceptor, type ServedCall } from './current-call.ts'
import { noteCallFailure } from './errors.ts'
import { isUpload } from './outgoing-uploads.ts'
import { holdStream, isNodeStream } from './source-guards.ts'
import { discardResult, isAsyncIterable, StreamIterator } from './streams.ts'
import { onAnyAbort, snapshotMeta, splitSignals } from './wire.ts'

/** A method of a proxy. */
export interface ProxyMethod extends Pick<CallInfo, 'module' | 'actorId' | 'method'> {
  readonly core: NodeCore
  readonly settings: CallSettings
  /** Fields that every call's `meta` starts with. */
  readonly meta?: CallMeta | undefined
  send(args: readonly unknown[], settings: CallSettings): Promise<unknown>
}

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
      if (isPlain && currentScope() === undefined) return send(args, settings)
      const call = new InterceptedCall(target, args)
      return asIterable(intercept === undefined ? call.send() : call.run(intercept))
    } catch (error) {
      return asIterable(Promise.reject(noteCallFailure(error)))
    }
  }
  stub[TARGET] = target
  return stub
}

/** The `signal` of a call that streams follows its sources for as long as the application has the stream. */
const droppedStreams = new FinalizationRegistry<(() => void)[]>((unlinks) => {
  for (const unlink of unlinks) unlink()
})

/** A call that has an interceptor, or inherits from an outer call. */
class InterceptedCall implements OwningCall {
  readonly module: string
  readonly actorId: string | undefined
  readonly method: string
  args: readonly unknown[]
  readonly #target: ProxyMethod
  /** Private, so that logging the call does not show it. */
  #meta: CallMeta
  /** The signals besides those in the arguments. */
  #signals: readonly AbortSignal[]
  #combinedSignal: AbortSignal | undefined
  /** Each function disconnects a combined signal from its sources. */
  readonly #unlinks: (() => void)[] = []
  /** The call's own deadline, on the node's clock. */
  #expiresAt: number
  /** The call whose deadline also applies while it runs. */
  #outer: ServedCall | undefined
  /** The streams that the interceptors have got from `next`. */
  #streams: unknown[] | undefined
  /** The streams among the arguments, and whether they have been sent. Until then, this call must close them. */
  #uploads: Map<unknown, boolean> | undefined
  /** `wrapped`: the result is an interceptor's own stream, which may still read the others. */
  #state: 'running' | 'wrapped' | 'ended' = 'running'

  constructor(target: ProxyMethod, args: readonly unknown[]) {
    this.module = target.module
    this.actorId = target.actorId
    this.method = target.method
    this.args = args
    this.#target = target

    // A timer that a method has started must keep working after the call has ended.
    const scope = currentScope()
    const outer = scope === undefined || scope.isDetached || scope.call.isFinished ? undefined : scope.call
    const { signals, timeout } = target.settings
    this.#meta = { ...scope?.call.meta, ...target.meta }
    this.#signals = outer === undefined ? signals : [...signals, outer.signal]
    this.#expiresAt = this.#now + timeout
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
    this.#combinedSignal ??= this.#combine([...this.#signals, ...(splitSignals(this.args)?.signals ?? [])])
    return this.#combinedSignal
  }

  set signal(signal: AbortSignal) {
    this.#signals = [
      ...this.#target.settings.signals,
      instance(signal, 'signal', 'an AbortSignal', (it) => 'aborted' in it),
    ]
    this.#combinedSignal = undefined
  }

  get deadline(): number {
    return wallClock() + Math.round(Math.min(this.#expiresAt - this.#now, remainingMsOf(this.#outer)))
  }

  set deadline(deadline: number) {
    this.#expiresAt = this.#now + duration(deadline, 'deadline') - wallClock()
    this.#outer = undefined
  }

  get #now(): number {
    return this.#target.core.options.clock.now()
  }

  async run(intercept: Interceptor<OwningCall>): Promise<unknown> {
    let result: unknown
    try {
      result = await intercept(this, () => this.adopt(this.send()))
      return result
    } finally {
      this.#end(result)
    }
  }

  adopt(result: Promise<unknown>): Promise<unknown> {
    const adopted = result.then((value) => {
      if (!isAsyncIterable(value)) return value
      if (this.#state === 'running') this.#streams = [...(this.#streams ?? []), value]
      else if (this.#state === 'ended') discardResult(value)
      return value
    })
    return asIterable(adopted)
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
        throw new TsunagiError('ERR_TIMEOUT', `${this.module}.${this.method} was not called: its deadline has passed`)
      }

      const meta = snapshotMeta(this.#meta, core.options.limits.callMetaBytes, core.options.types)
      const inherited = outerMs < ownMs ? inheritDeadline(this.#outer as ServedCall, now + ownMs, core) : undefined
      this.#handOverUploads()
      return send(this.args, { ...settings, timeout, signals: this.#signals, meta, inherited })
    } catch (error) {
      if (settings.intercept === undefined) this.#end(undefined)
      return Promise.reject(noteCallFailure(error))
    }
  }

  #adoptUploads(): void {
    for (const arg of this.args) {
      if (!isAsyncIterable(arg) || this.#uploads?.has(arg) || !isUpload(arg, this.#target.core.options.types)) continue
      if (isNodeStream(arg)) holdStream(arg)
      this.#uploads = (this.#uploads ?? new Map()).set(arg, false)
    }
  }

  #handOverUploads(): void {
    const uploads = this.#uploads
    if (uploads === undefined) return
    if (this.args.some((arg) => uploads.get(arg) === true)) {
      const why = 'a stream in its arguments has already been sent'
      throw new TsunagiError('ERR_UNSUPPORTED', `${this.module}.${this.method} was not called again: ${why}`)
    }
    for (const arg of this.args) if (uploads.has(arg)) uploads.set(arg, true)
  }

  /** On Node.js 20, `AbortSignal.any` leaves a reference in each source for as long as that source lives. */
  #combine(sources: readonly AbortSignal[]): AbortSignal {
    const aborted = sources.find((source) => source.aborted)
    if (aborted !== undefined) return AbortSignal.abort(aborted.reason)

    const controller = new AbortController()
    if (this.#state !== 'ended') this.#unlinks.push(onAnyAbort(sources, controller.abort.bind(controller)))
    return controller.signal
  }

  #end(result: unknown): void {
    const isStream = isAsyncIterable(result)
    this.#state = isStream && !(result instanceof StreamIterator) ? 'wrapped' : 'ended'
    if (this.#state === 'ended') for (const stream of this.#streams ?? []) if (stream !== result) discardResult(stream)
    this.#streams = undefined
    // If the result is a stream, an argument that was not sent may feed one that an interceptor has put in its place.
    if (!isStream) for (const [upload, isSent] of this.#uploads ?? []) if (!isSent) discardResult(upload)

    if (isStream) droppedStreams.register(result, this.#unlinks)
    else for (const unlink of this.#unlinks) unlink()
  }
}

function remainingMsOf(outer: ServedCall | undefined): number {
  return outer === undefined || outer.isFinished ? Number.POSITIVE_INFINITY : outer.remainingMs
}

/** @param expiresAt the nested call's own deadline, on the node's clock */
function inheritDeadline(outer: ServedCall, expiresAt: number, { options }: NodeCore): InheritedDeadline {
  return {
    remainingMs: () => Math.min(expiresAt - options.clock.now(), remainingMsOf(outer)),
    watch: (moved) => outer.watchDeadline?.(moved),
  }
}
