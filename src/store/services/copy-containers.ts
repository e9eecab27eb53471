import { labelOf } from '../../erlang/term/labeled-maps.ts'

/** Excludes subclasses such as tuples, labeled maps, and objects that `toJSON` would replace. */
function isExactly(value: unknown, type: ArrayConstructor | ObjectConstructor): boolean {
  if (typeof value !== 'object' || value === null) return false
  return Object.getPrototypeOf(value) === type.prototype && !('toJSON' in value) && labelOf(value) === undefined
}

/**
 * Copies a value that is encoded later, because its owner may have changed it by then. This costs far less than a round
 * trip, because the strings are shared. The value must not be cyclic.
 */
export function copyContainers(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isExactly(value, Array)) return (value as unknown[]).map(copyContainers)
  if (isExactly(value, Object)) {
    const copy: Record<string, unknown> = { ...value }
    for (const key of Object.keys(copy)) copy[key] = copyContainers(copy[key])
    return copy
  }
  if (value.constructor === Map) return new Map(copyContainers([...value]) as [unknown, unknown][])
  if (value.constructor === Set) return new Set(copyContainers([...value]) as unknown[])
  if (value.constructor === Date) return structuredClone(value)
  return value instanceof Uint8Array ? Uint8Array.prototype.slice.call(value) : value
}
