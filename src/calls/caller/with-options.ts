import { OptionError } from '../../base/errors.ts'
import { instance, plainObject, rejectUnknownOptions } from '../../base/options.ts'
import type { CallMeta } from '../context/current-call.ts'
import { createProxy, rpcProxies, type Stub } from '../protocol/proxy.ts'
import { asIterable } from './call-promise.ts'
import { resolveCallSettings } from './call-settings.ts'
import { createStub, targetOf } from './intercepted-call.ts'

/** Options for {@link withOptions}. */
export interface PerCallOptions {
  /** Replaces the proxy's timeout, in milliseconds. */
  readonly timeout?: number | undefined
  /** Cancels the calls, as the proxy's own signal still does. */
  readonly signal?: AbortSignal | undefined
  /** Fields to add to `call.meta`, before the proxy's interceptors run. */
  readonly meta?: CallMeta | undefined
}

/**
 * Returns a proxy for the same module or actor whose calls have other options. The original proxy is unchanged. A test's
 * mock, in place of the proxy or one of its methods, is called without the options.
 *
 * @throws OptionError. A call rejects with one if `timeout` is longer than an actor allows.
 * @example
 * await withOptions(orders, { timeout: 30_000, meta: { user } }).place(cart)
 */
export function withOptions<Proxy extends object>(proxy: Proxy, options: PerCallOptions): Proxy {
  instance(proxy, 'proxy', 'the result of node.proxy(module) or node.actor', (given) => !rpcProxies.has(given))
  rejectUnknownOptions(plainObject(options, 'options', '{ timeout, signal, meta }'), ['timeout', 'signal', 'meta'])
  const { meta, signal, timeout } = options
  const { signals } = resolveCallSettings({ signal, ...(timeout !== undefined && { timeout }) })
  const added = meta === undefined ? undefined : { ...plainObject<CallMeta>(meta, 'meta', 'an object') }

  return createProxy('Remote<with options>', (method) => {
    const stub = (proxy as Record<string, Stub>)[method] as Stub
    const target = targetOf(stub)
    if (target === undefined) return (...args) => Reflect.apply(stub, proxy, args)

    const { settings } = target
    const { maxTimeout = Number.POSITIVE_INFINITY } = settings
    if (timeout !== undefined && timeout > maxTimeout) {
      return () => asIterable(Promise.reject(new OptionError('timeout', timeout, `at most ${maxTimeout} ms`)))
    }
    return createStub({
      ...target,
      meta: added === undefined ? target.meta : { ...target.meta, ...added },
      settings: { ...settings, timeout: timeout ?? settings.timeout, signals: [...settings.signals, ...signals] },
    })
  }) as Proxy
}
