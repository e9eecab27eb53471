import { inspect } from 'node:util'
import { OptionError } from '../../base/errors.ts'
import { listOf, string } from '../../base/options.ts'

/** Methods that `await`, `JSON.stringify`, test matchers and NestJS look for on any object, and call if they exist. */
const PROBED_METHODS = [
  'then',
  'toJSON',
  'asymmetricMatch',
  'onModuleInit',
  'onApplicationBootstrap',
  'onModuleDestroy',
  'beforeApplicationShutdown',
  'onApplicationShutdown',
] as const

/** The names that a proxy does not offer. */
export type NotRemote = (typeof PROBED_METHODS)[number]
export const NOT_REMOTE: ReadonlySet<string> = new Set(PROBED_METHODS)

/** The proxies that call through `erpc`, which carries neither `meta` nor a deadline. */
export const rpcProxies = new WeakSet<object>()

/** A function that calls a remote method. */
export type Stub = (...args: unknown[]) => unknown

/** The target of every proxy. A plain object would be sent as `{}`, whereas the encoder rejects a class instance. */
class RemoteProxy {
  /** Having a tag keeps `instances: 'json'` from copying a proxy. This value leaves `String(proxy)` as usual. */
  get [Symbol.toStringTag](): string {
    return 'Object'
  }
}

/**
 * Creates an object whose every property is a stub for the remote method of the same name. A test can replace
 * a stub like any other method.
 *
 * @param description what `console.log` shows
 * @param declared methods that are remote even if objects or frameworks use their names, such as `toString`
 */
export function createProxy(
  description: string,
  createStub: (method: string) => Stub,
  declared: readonly string[] = [],
): object {
  const stubs = new Map<string | symbol, Stub>(declared.map((name) => [name, createStub(name)]))
  const target = Object.assign(new RemoteProxy(), { [inspect.custom]: () => description })

  const get = (_: object, name: string | symbol): unknown => {
    const known = stubs.get(name)
    if (known !== undefined) return known
    if (typeof name === 'symbol' || name in target) return Reflect.get(target, name)
    if (NOT_REMOTE.has(name)) return undefined

    const stub = createStub(name)
    stubs.set(name, stub)
    return stub
  }

  // Mocking libraries and assignments read a method's descriptor first. From then on, it is an ordinary property.
  const getOwnPropertyDescriptor = (_: object, name: string | symbol): PropertyDescriptor | undefined => {
    const value = name in target ? undefined : get(target, name)
    if (value !== undefined) defineProperty(target, name, { value, writable: true, configurable: true })
    return Reflect.getOwnPropertyDescriptor(target, name)
  }
  const defineProperty = (_: object, name: string | symbol, descriptor: PropertyDescriptor): boolean => {
    stubs.delete(name)
    return Reflect.defineProperty(target, name, descriptor)
  }
  const has = (_: object, name: string | symbol): boolean => get(target, name) !== undefined
  return new Proxy(target, { get, has, getOwnPropertyDescriptor, defineProperty })
}

/** Checks the `idempotent` option, and returns a test for method names. @throws OptionError */
export function resolveIdempotent(given: unknown = false): (method: string) => boolean {
  if (typeof given === 'boolean') return () => given
  if (!Array.isArray(given)) throw new OptionError('idempotent', given, 'true or a list of method names')
  const names = listOf(string)(given, 'idempotent')
  return (method) => names.includes(method)
}
