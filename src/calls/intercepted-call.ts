import { TsunagiError } from '../base/errors.ts'
import { duration, instance } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import { type CallInfo, type CallMeta, currentScope, type ProxyCall } from './current-call.ts'
import { noteCallFailure } from './errors.ts'
import { asIterable, type CallSettings } from './outgoing.ts'
import { snapshotMeta, splitSignals } from './wire.ts'

/** A method of a proxy. */
export interface ProxyMethod extends Pick<CallInfo, 'module' | 'actorId' | 'method'> {
  readonly core: NodeCore
  readonly settings: CallSettings
  send(args: readonly unknown[], settings: CallSettings): Promise<unknown>
}

/** Returns the function that calls a method through the proxy's interceptor. That function never throws. */
export function createStub(target: ProxyMethod): (...args: unknown[]) => Promise<unknown> {
  const { send, settings } = target
  const { intercept } = settings

  return (...args) => {
    try {
      if (intercept === undefined && currentScope() === undefined) return send(args, settings)
      const call = new InterceptedCall(target, args)
      return asIterable(intercept === undefined ? call.send() : Promise.resolve(intercept(call, () => call.send())))
    } catch (error) {
      return asIterable(Promise.reject(noteCallFailure(error)))
    }
  }
}

/** A call that has an interceptor, or inherits from an outer call. */
class InterceptedCall implements ProxyCall {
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
  /** On the node's clock. */
  #expiresAt: number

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
    this.#meta = scope === undefined ? {} : { ...scope.call.meta }
    this.#signals = outer === undefined ? signals : [...signals, outer.signal]
    this.#expiresAt = this.#now + Math.min(timeout, outer?.remainingMs ?? timeout)
  }

  get meta(): CallMeta {
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  get signal(): AbortSignal {
    this.#combinedSignal ??= AbortSignal.any([...this.#signals, ...(splitSignals(this.args)?.signals ?? [])])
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
    return wallClock() + Math.round(this.#expiresAt - this.#now)
  }

  set deadline(deadline: number) {
    this.#expiresAt = this.#now + duration(deadline, 'deadline') - wallClock()
  }

  get #now(): number {
    return this.#target.core.options.clock.now()
  }

  send(): Promise<unknown> {
    const { core, send, settings } = this.#target
    try {
      // Rounding lets calls share the timer for their timeout.
      const timeout = Math.min(settings.timeout, Math.ceil(this.#expiresAt - this.#now))
      if (timeout <= 0) {
        throw new TsunagiError('ERR_TIMEOUT', `${this.module}.${this.method} was not called: its deadline has passed`)
      }

      const meta = snapshotMeta(this.#meta, core.options.limits.callMetaBytes, core.options.types)
      return send(this.args, { ...settings, timeout, signals: this.#signals, meta })
    } catch (error) {
      return Promise.reject(noteCallFailure(error))
    }
  }
}
