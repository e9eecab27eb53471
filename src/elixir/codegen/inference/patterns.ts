// Matches values against patterns and guards. A variant is ruled out only if it provably cannot match, and is kept
// for later clauses unless it provably must.
import { TERM } from '../shape.ts'
import { atomPairs, type Expression, OTHER, variablesIn } from './ast.ts'
import type { ArgumentUses } from './uses.ts'
import type { ValueTypes } from './value-types.ts'
import {
  ANY_FIELD,
  atoms,
  BOOLEAN,
  join,
  leaf,
  listOf,
  mapInOrder,
  mayOverlap,
  type Path,
  structOf,
  tupleOf,
  UNKNOWN,
  type Value,
  type Variant,
} from './values.ts'

/** The parts of a value that may match, and those that may not. */
interface Split {
  readonly matched: Value
  readonly rest: Value
}

type Verdict = 'always' | 'maybe' | 'never'

/** The types that literal patterns and guards test for. */
const TESTS = new Map([
  ['<<>>', leaf('binary')],
  ['float', leaf('float')],
  ['integer', leaf('integer')],
  ['string', leaf('string')],
  ['is_atom', leaf('atom')],
  ['is_binary', leaf('binary')],
  ['is_boolean', BOOLEAN],
  ['is_float', leaf('float')],
  ['is_function', leaf('fun')],
  ['is_integer', leaf('integer')],
  ['is_list', listOf(UNKNOWN)],
  ['is_number', leaf('number')],
  ['is_pid', leaf('pid')],
])

function narrow(variant: Variant, type: Value): Split {
  if (variant.kind === 'unknown') return { matched: type, rest: [variant] }
  const matched = type.some((it) => mayOverlap(it, variant)) ? [variant] : []
  return { matched, rest: matched.length > 0 && variant.kind === 'atom' ? [] : [variant] }
}

/** The keyword list that a pattern such as `[audit: data]` matches. With several keys, their order would matter. */
function singleOption(patterns: readonly Expression[]): Value | undefined {
  const name = patterns.length === 1 && patterns[0]?.args.length === 2 ? atomPairs(patterns)?.[0]?.[0] : undefined
  if (name === undefined || name === 'ok' || name === 'error') return undefined
  return [{ kind: 'leaf', shape: { kind: 'keyword', fields: [{ name, shape: TERM, isOptional: false }] } }]
}

export class Matcher {
  readonly #types: ValueTypes
  readonly #uses: ArgumentUses

  constructor(types: ValueTypes, uses: ArgumentUses) {
    this.#types = types
    this.#uses = uses
  }

  inspectVariables(expression: Expression, path: Path): void {
    for (const name of variablesIn(expression)) this.#uses.read(path.get(name))
  }

  /** Updates `path` to what holds after a successful match. */
  match(pattern: Expression, value: Value, path: Path, guards: readonly Expression[] = []): Promise<Split> {
    return this.#split(value, path, async (variant, branch) => {
      const split = await this.#bind(pattern, variant, branch)
      const verdict = guards.length === 0 || split.matched.length === 0 ? 'always' : await this.#any(guards, branch)
      return verdict === 'always' ? split : { matched: verdict === 'never' ? [] : split.matched, rest: [variant] }
    })
  }

  async #split(
    value: Value,
    path: Path,
    test: (variant: Variant, branch: Path) => Split | Promise<Split>,
  ): Promise<Split> {
    const splits = await mapInOrder(value, async (variant) => {
      const branch = path.fork()
      return { branch, ...(await test(variant, branch)) }
    })
    path.merge(splits.filter((it) => it.matched.length > 0).map((it) => it.branch))
    return { matched: join(...splits.map((it) => it.matched)), rest: join(...splits.map((it) => it.rest)) }
  }

  /** Tests a variant, or what is known about it if it is an argument. */
  async #test(
    variant: Variant,
    path: Path,
    test: (variant: Variant, branch: Path) => Split | Promise<Split>,
  ): Promise<Split> {
    if (variant.kind !== 'argument') return await test(variant, path)
    const { matched, rest } = await this.#split(path.resolve([variant]), path, test)
    path.args[variant.index] = matched
    return { matched: matched.length > 0 ? [variant] : [], rest: rest.length > 0 ? [variant] : [] }
  }

  async #bind(pattern: Expression, variant: Variant, path: Path): Promise<Split> {
    const { form, name, args } = pattern
    const value = [variant]
    // Each binding has its own version, so a variable that is already bound is a comparison, as in `{x, x}`.
    if (form === 'variable' && !path.variables.has(name)) {
      if (name !== '_') path.variables.set(name, value)
      return { matched: value, rest: [] }
    }

    if (form === '=') {
      const [first = OTHER, second = OTHER] = args[0]?.form === 'variable' ? args.toReversed() : args
      const outer = await this.#bind(first, variant, path)
      const inner = await this.match(second, outer.matched, path)
      return { matched: inner.matched, rest: join(outer.rest, inner.rest) }
    }

    if (form === 'atom') this.#uses.test(value, name)
    else if (form !== '%{}' || args.length > 0) this.#uses.read(value)
    this.inspectVariables(pattern, path)
    return await this.#test(variant, path, (known, branch) =>
      this.#destructure(pattern, known, branch, variant.kind === 'argument'),
    )
  }

  async #destructure(pattern: Expression, variant: Variant, path: Path, isArgument: boolean): Promise<Split> {
    const { form, name, args } = pattern
    const [first = OTHER, second = OTHER] = args
    if (form === 'atom') return narrow(variant, atoms(name))
    if (form === '{}') return await this.#tuple(args, variant, path)
    if (form === 'list') {
      const split = await this.#list(args, variant, path)
      const isOpen = isArgument && variant.kind === 'unknown'
      return { ...split, matched: (isOpen && singleOption(args)) || split.matched }
    }
    if (form === '%{}') return await this.#fields(pattern, variant, [variant], path)
    if (form === '%' && first.form === 'atom') {
      // The compiler checks the fields of an argument. A struct from anywhere else can hold anything, as after `Map.put`.
      const struct = structOf(first.name, {}, isArgument ? {} : { [ANY_FIELD]: UNKNOWN })
      return await this.#fields(second, variant, narrow(variant, struct).matched, path)
    }
    return { matched: narrow(variant, TESTS.get(form) ?? UNKNOWN).matched, rest: [variant] }
  }

  async #tuple(patterns: readonly Expression[], variant: Variant, path: Path): Promise<Split> {
    const unknown = patterns.map(() => UNKNOWN)
    if (narrow(variant, tupleOf(...unknown)).matched.length === 0) return { matched: [], rest: [variant] }
    const items = variant.kind === 'tuple' ? variant.items : unknown
    const splits = await mapInOrder(patterns, (pattern, i) => this.match(pattern, items[i] ?? UNKNOWN, path))

    const matched = tupleOf(...splits.map((it) => it.matched))
    const open = splits.filter((it) => it.rest.length > 0)
    if (variant.kind !== 'tuple' || matched.length === 0 || open.length > 1) return { matched, rest: [variant] }
    // If only one item can fail to match, the remaining tuples differ in that item.
    return { matched, rest: open.flatMap((split) => tupleOf(...items.with(splits.indexOf(split), split.rest))) }
  }

  async #list(patterns: readonly Expression[], variant: Variant, path: Path): Promise<Split> {
    const item = variant.kind === 'list' ? variant.item : UNKNOWN
    for (const pattern of patterns)
      await this.match(pattern.form === '|' ? (pattern.args[0] ?? OTHER) : pattern, item, path)
    return { matched: narrow(variant, listOf(UNKNOWN)).matched, rest: [variant] }
  }

  async #fields({ args }: Expression, variant: Variant, matched: Value, path: Path): Promise<Split> {
    const [map] = matched
    if (map === undefined || ['atom', 'list', 'tuple'].includes(map.kind)) return { matched: [], rest: [variant] }

    const pairs = atomPairs(args)
    let isCertain = variant.kind === 'map' && pairs !== undefined
    for (const [key, pattern] of pairs ?? []) {
      const value = await this.#types.field(map, key)
      const split = await this.match(pattern, value, path)
      if (split.matched.length === 0) return { matched: [], rest: [variant] }
      // An unknown field may not even exist.
      isCertain &&= split.rest.length === 0 && value[0]?.kind !== 'unknown'
    }
    return { matched, rest: isCertain ? [] : [variant] }
  }

  async #any(guards: readonly Expression[], path: Path): Promise<Verdict> {
    const branches = guards.map(() => path.fork())
    const verdicts = await mapInOrder(guards, (guard, i) => this.#guard(guard, branches[i] as Path))
    path.merge(branches.filter((_, i) => verdicts[i] !== 'never'))
    // An alternative that is not understood may raise, which fails the whole guard.
    return verdicts.find((verdict) => verdict !== 'never') ?? 'never'
  }

  async #guard(guard: Expression, path: Path): Promise<Verdict> {
    if (guard.form === 'when') return await this.#any(guard.args, path)
    const name = guard.form === 'remote' && guard.args[0]?.form === 'atom' ? guard.name : ''
    const [, left = OTHER, right = OTHER] = guard.args
    if (name === 'orelse') return await this.#any([left, right], path)
    if (name === 'andalso') {
      const verdicts = [await this.#guard(left, path), await this.#guard(right, path)]
      return (['never', 'maybe'] as const).find((it) => verdicts.includes(it)) ?? 'always'
    }

    const isComparison = (name === '=:=' || name === '==') && right.form === 'atom'
    if (isComparison && left.form === 'variable') this.#uses.test(path.get(left.name), right.name)
    else if (name !== 'is_map' || left.form !== 'variable') this.inspectVariables(guard, path)
    const type = isComparison ? atoms(right.name) : name.startsWith('is_') && TESTS.get(name)
    if (!type || left.form !== 'variable') return 'maybe'

    const { matched, rest } = await this.#split(path.get(left.name), path, (variant, branch) =>
      this.#test(variant, branch, (known) => narrow(known, type)),
    )
    path.variables.set(left.name, matched)
    if (matched.length === 0) return 'never'
    return rest.length === 0 ? 'always' : 'maybe'
  }
}
