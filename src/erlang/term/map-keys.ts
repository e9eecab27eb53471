// The encoder's rules for map keys. A BEAM node closes the connection when it receives a map with two equal keys.
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { type Atom, AtomClass, atom, atomName, fitsAtom } from './atom.ts'
import { beamKey } from './equal.ts'
import { EncodeError, tooDeep } from './errors.ts'
import { Pid } from './identifiers.ts'
import { type Struct, setStruct } from './js-values.ts'
import { OpaqueValue } from './opaque-value.ts'
import type { Term } from './term.ts'
import { isPlainObject } from './type-guards.ts'
import type { TypeRegistry } from './type-registry.ts'

/**
 * The object keys of recent terms and their atoms. The rows of a list have the same shape, as consecutive messages often
 * do, and V8 interns keys, so comparing one is much faster than looking it up. The size is a power of two.
 */
const RECENT_KEYS = 1024
const recentKeys: string[] = new Array(RECENT_KEYS).fill('')
const recentKeyAtoms: Atom[] = new Array(RECENT_KEYS).fill(atom(''))

/** Returns the atom for the key at `index` of an object that is nested `depth` levels deep. */
export function keyAtom(key: string, depth: number, index: number): Atom {
  // The length separates most keys of different objects at the same depth.
  const slot = (depth * 331 + index * 32 + key.length) & (RECENT_KEYS - 1)
  if (recentKeys[slot] !== key) {
    if (!fitsAtom(key)) {
      const rule = "an object's key is an atom, which has at most 255 characters of well-formed Unicode"
      throw new TsunagiError('ERR_ENCODE', `${rule}. Use a Map for other keys`)
    }
    recentKeyAtoms[slot] = atom(key)
    recentKeys[slot] = key
  }
  return recentKeyAtoms[slot] as Atom
}

/** Like `beamKey`, but compares registered values by their encoded form. */
export function mapKey(
  value: unknown,
  types: TypeRegistry | undefined,
  maxDepth = Number.POSITIVE_INFINITY,
  undefinedIsNil = false,
): unknown {
  return beamKey(value as Term, maxDepth, (part) => {
    if (part === undefined && undefinedIsNil) return null
    if (types?.isEmpty !== false || typeof part !== 'object' || part === null) return part
    if (Array.isArray(part) || isPlainObject(part)) return part
    const encoded = part instanceof OpaqueValue ? part : types.encode(part)
    return encoded === undefined ? part : ({ __type__: encoded.type, value: encoded.value } as Term)
  })
}

/** Each level of nested sets compares its members, so comparing them in full would take cubic time. */
const COMPARED_DEPTHS = [4, 16, 64, 256]

/** Removes the values that are the same Erlang term as another one. Looks only as deep as it takes to tell them apart. */
export function distinct(
  values: Iterable<unknown>,
  types: TypeRegistry | undefined,
  undefinedIsNil = false,
): unknown[] {
  const all = [...values]
  const result: unknown[] = []
  const split = (similar: readonly unknown[], round: number): void => {
    if (similar.length === 1 || round > COMPARED_DEPTHS.length) return void result.push(similar.at(-1))
    const groups = new Map<unknown, unknown[]>()
    for (const value of similar)
      getOrAdd(groups, mapKey(value, types, COMPARED_DEPTHS[round], undefinedIsNil), () => []).push(value)
    for (const group of groups.values()) split(group, round + 1)
  }

  try {
    split(all, 0)
  } catch (error) {
    throw hasCode(error, 'ERR_LIMIT') ? tooDeep() : error
  }
  return result
}

/** A `Set` can hold several equal objects, but a `MapSet` cannot. Such a set also lists all of its members. */
export function distinctSetStruct(set: ReadonlySet<unknown>, types: TypeRegistry | undefined): Struct {
  if (areSimpleKeys(set)) return setStruct(set)
  const members = distinct(set, types)
  return members.length === set.size ? setStruct(set) : { ...setStruct(members), members: [...set] }
}

/** Whether the keys of a `Map` or `Set` are all text or safe integers, which are distinct in Erlang too. */
export function areSimpleKeys(keys: Iterable<unknown>): boolean {
  for (const key of keys) if (typeof key === 'string' ? !key.isWellFormed() : !Number.isSafeInteger(key)) return false
  return true
}

export function hasOnlyAtomKeys(map: ReadonlyMap<unknown, unknown>): boolean {
  for (const key of map.keys()) if (atomName(key) === undefined) return false
  return true
}

/** Whether an equal term could be encoded differently, because of a signed zero or the order of its parts. */
export function hasOtherEncoding(term: unknown): boolean {
  if (typeof term === 'number') return Object.is(term, -0)
  if (typeof term !== 'object' || term === null || term instanceof AtomClass || term instanceof Pid) return false
  return Array.isArray(term) ? term.some(hasOtherEncoding) : !(term instanceof Uint8Array)
}

export function duplicateKey(forBeam: boolean): EncodeError {
  const hint = forBeam ? ' (0.0 and -0.0 are the same key until OTP 26)' : ''
  return new EncodeError(`two keys of a Map are the same Erlang term${hint}`)
}
