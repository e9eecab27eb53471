// Reports results that do not fit their types. Results can contain secrets, so a report describes only their form.
import { warnOnce } from '../../base/options.ts'
import { atomName } from '../../erlang/term/atom.ts'
import { Float, isList, isMapLike, isTuple, type Term } from '../../erlang/term/term.ts'
import { isBytes } from '../../erlang/term/type-guards.ts'
import { createDecode } from './convert.ts'
import { moduleAlias } from './names.ts'
import type { PreparedCall } from './spec.ts'
import { isInteger, structModule } from './terms.ts'
import { canDecode, type Type } from './type.ts'

/** A place where a term does not fit its type. */
export interface Mismatch {
  /** Relative to the converted value, such as `.value.items[].price`. */
  readonly path: string
  readonly expected: string
  readonly actual: string
}

const BIG_INTEGER = 'a bigint, beyond 2^53'

function kindOf(term: Term): string {
  if (typeof term === 'bigint') return BIG_INTEGER
  if (term === null) return 'nil'
  if (typeof term === 'boolean') return 'a boolean'
  if (typeof term === 'string') return 'a string'
  if (atomName(term) !== undefined) return 'an atom'
  if (isInteger(term)) return 'an integer'
  if (typeof term === 'number' || term instanceof Float) return 'a float'
  if (isBytes(term)) return 'a binary'
  if (isList(term)) return 'a list'
  if (isTuple(term)) {
    const tag = atomName(term[0])
    return tag === 'ok' || tag === 'error' ? `an :${tag} tuple of ${term.length}` : `a tuple of ${term.length}`
  }
  const module = structModule(term)
  if (module !== undefined) return `a %${moduleAlias(module)}{}`
  return isMapLike(term) ? 'a map' : 'another kind of term'
}

/** The first place where a term does not fit a type. In a union, that is inside the member that comes closest. */
export function findMismatch(term: Term, type: Type): Mismatch | undefined {
  const parts = type.parts?.(term)
  if (parts !== undefined) {
    for (const [step, item, itemType] of parts) {
      if (item === undefined && step.startsWith('.'))
        return { path: step, expected: itemType.expected, actual: 'missing' }
      const found = findMismatch(item, itemType)
      if (found !== undefined) return { ...found, path: step + found.path }
    }
    return undefined
  }

  const members = type.members?.()
  if (members === undefined && canDecode(type, term) && (type.fits?.(term) ?? true)) return undefined
  let closest: Mismatch | undefined
  for (const member of members ?? []) {
    const found = findMismatch(term, member)
    if (found === undefined) return undefined
    if (found.path.length > (closest?.path.length ?? 0)) closest = found
  }
  return closest ?? { path: '', expected: type.expected, actual: kindOf(term) }
}

/** Whether an argument differs from its type in the same way, as when a function returns the unsaved struct that it got. */
function wasPassedIn({ path, actual }: Mismatch, { args, types }: PreparedCall): boolean {
  return args.some((arg, i) => {
    const given = findMismatch(arg, types[i] as Type)
    return given?.actual === actual && given.path !== '' && path.endsWith(given.path)
  })
}

/** The functions that have been reported. Only specs add entries, so the program's source bounds the set. */
const reported = new Set<string>()

/**
 * Converts a function's result, and warns about the first one that does not fit its type.
 *
 * @param called the function, as `Module.name/arity`
 */
export function decodeResult(result: Term, call: PreparedCall, called: string): unknown {
  const type = call.clause.result

  // The conversion notices a mismatch at no cost, so only a suspect result is searched.
  let isSuspect = false
  const value = createDecode(() => {
    isSuspect = true
  }, true)(result, type)
  const mismatch = isSuspect && !reported.has(called) ? findMismatch(result, type) : undefined
  if (mismatch === undefined || wasPassedIn(mismatch, call)) return value

  reported.add(called)
  const hint = mismatch.actual === BIG_INTEGER ? ' with a range such as 0..9_223_372_036_854_775_807' : ''
  warnOnce(
    `the result of ${called} does not fit its type: result${mismatch.path} should be ${mismatch.expected}, but is ` +
      `${mismatch.actual}. Correct the function's @spec or the struct's @type${hint}, and run tsunagi types again`,
    'TSUNAGI_TYPE_MISMATCH',
  )
  return value
}
