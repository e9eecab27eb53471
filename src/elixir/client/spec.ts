import { OptionError } from '../../base/errors.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import type { Term } from '../../erlang/term/term.ts'
import { ValueEncoder } from './convert.ts'
import { type Type, term } from './type.ts'
import { takesBareTag } from './unions.ts'

/** A parameter that has a default value in Elixir. */
export interface OptionalParameter {
  readonly optional: Type
}

/** One clause of a function's `@spec`. */
export interface Spec {
  /** The function's Elixir name, such as `get_user!`. */
  readonly name: string
  readonly parameters: readonly (Type | OptionalParameter)[]
  readonly result: Type
}

/**
 * Describes one clause of a function.
 *
 * @example
 * t.spec('charge', [t.integer, t.optional(t.decimal)], t.result(t.decimal))
 */
export function spec(name: string, parameters: readonly (Type | OptionalParameter)[], result: Type = term): Spec {
  return { name, parameters, result }
}

/** Marks a parameter that has a default value. Only trailing ones can be left out. */
export function optional(type: Type): OptionalParameter {
  return { optional: type }
}

/** A call whose arguments have been converted. */
export interface PreparedCall {
  readonly clause: Spec
  readonly args: readonly Term[]
  /** The type of each argument. */
  readonly types: readonly Type[]
}

function takes({ parameters }: Spec, count: number): boolean {
  return count <= parameters.length && parameters.slice(count).every((parameter) => 'optional' in parameter)
}

function hasDefault({ parameters }: Spec, index: number): boolean {
  return 'optional' in (parameters[index] ?? term)
}

function typesOf({ parameters }: Spec): Type[] {
  return parameters.map((parameter) => ('optional' in parameter ? parameter.optional : parameter))
}

/** Whether a call keeps its meaning without the last of `count` arguments. */
function canOmitLast(clauses: readonly Spec[], count: number): boolean {
  // With `f(a \\ 1, b)`, the shorter call would take the argument for `a` as `b`.
  const shifts = (it: Spec): boolean =>
    takes(it, count) && !hasDefault(it, count - 1) && it.parameters.slice(0, count).some((_, i) => hasDefault(it, i))
  const takesUndefined = (it: Spec): boolean =>
    takes(it, count) && !hasDefault(it, count - 1) && typesOf(it)[count - 1]?.accepts(undefined) === true
  return clauses.some((it) => takes(it, count - 1)) && !clauses.some((it) => shifts(it) || takesUndefined(it))
}

/**
 * Converts arguments with the first clause that fits them, which is also the overload that TypeScript chooses.
 *
 * @throws EncodeError if no clause fits, or if a default argument is skipped; OptionError for the wrong number of
 *   arguments
 */
export function prepareCall(clauses: readonly Spec[], given: readonly unknown[]): PreparedCall {
  // As in JavaScript, passing `undefined` selects a parameter's default.
  const values = [...given]
  while (values.length > 0 && values.at(-1) === undefined && canOmitLast(clauses, values.length)) values.pop()

  const candidates = clauses.filter((it) => takes(it, values.length))
  const skipped = values.findIndex((value, i) => value === undefined && candidates.some((it) => hasDefault(it, i)))
  if (skipped !== -1) {
    throw new EncodeError(
      `argument ${skipped + 1} of ${clauses[0]?.name} is undefined, but only the last arguments can get their defaults. ` +
        'Pass a value, or null for nil',
    )
  }

  const bareTags = (it: Spec): number => typesOf(it).filter((type, i) => takesBareTag(type, values[i])).length
  let firstError: EncodeError | undefined
  for (const clause of candidates.sort((a, b) => bareTags(b) - bareTags(a))) {
    const encoder = new ValueEncoder({ canAskNode: true })
    const types = typesOf(clause)
    try {
      const args = values.map((value, i) => encoder.encode(i, value, types[i]))
      return { clause, types, args }
    } catch (error) {
      if (!(error instanceof EncodeError)) throw error
      firstError ??= error
    }
  }
  throw firstError ?? new OptionError('args', values, `the arguments of ${clauses[0]?.name}`)
}
