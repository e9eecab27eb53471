// A bundler may load several copies of this package into one process. Next.js has one for each route.

/**
 * Returns state that all copies of the package share.
 *
 * @param name ends in a version, which must change whenever the shape of the state does
 */
export function sharedAcrossCopies<State extends object>(name: string, create: () => State): State {
  const key = Symbol.for(`tsunagi.${name}`)
  if (!(key in globalThis)) Object.defineProperty(globalThis, key, { value: create() })
  return Reflect.get(globalThis, key)
}

/**
 * Makes `instanceof Base` accept instances from other copies of the package. So does each subclass whose prototype has
 * its own `name`, as error classes do.
 */
export function matchAcrossCopies(Base: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`tsunagi.class.${name}`)
  const ownName = (prototype: object): unknown => Object.getOwnPropertyDescriptor(prototype, 'name')?.value

  function hasInstance(this: typeof Base, value: unknown): boolean {
    if (typeof value !== 'object' || value === null || !(brand in value)) return false
    if (this === Base) return true

    const wanted = ownName(this.prototype)
    for (let level = Object.getPrototypeOf(value); level !== null; level = Object.getPrototypeOf(level)) {
      if (level === this.prototype || (wanted !== undefined && ownName(level) === wanted)) return true
    }
    return false
  }
  Object.defineProperty(Base.prototype, brand, { value: true })
  Object.defineProperty(Base, Symbol.hasInstance, { value: hasInstance })
}
