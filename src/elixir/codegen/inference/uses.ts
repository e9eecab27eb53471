// Records how a function uses its arguments. A function with a catch-all clause accepts any value, so its argument has
// no provable type, but a string must still arrive as an atom if the code only ever compares it with atoms.
import { getOrAdd } from '../../../base/maps.ts'
import { only, type Value } from './values.ts'

/** How many options of one function are followed. Each is treated as a further argument. */
export const MAX_OPTIONS = 32

const KEYWORD_ATOMS = new Set(['nil', 'true', 'false'])

const indexesIn = (value: Value): number[] => value.flatMap((it) => (it.kind === 'argument' ? [it.index] : []))

export class ArgumentUses {
  /** The arguments that the code reads or passes on, other than to `cast/4`. */
  readonly inspected = new Set<number>()
  /** For each argument that is used as a keyword list, the argument index that stands for each of its options. */
  readonly options = new Map<number, Map<string, number>>()
  /** Like `inspected`, but without comparisons with an atom. */
  readonly #read = new Set<number>()
  readonly #atoms = new Map<number, Set<string>>()
  readonly #arity: number
  #optionCount = 0

  constructor(arity: number) {
    this.#arity = arity
  }

  read(value: Value): Value {
    for (const index of indexesIn(value)) this.#read.add(index)
    return this.test(value)
  }

  /** Records a use that does not let the value escape: a `case` on it, or a comparison with `atom`. */
  test(value: Value, atom?: string): Value {
    for (const index of indexesIn(value)) {
      this.inspected.add(index)
      if (atom !== undefined && !KEYWORD_ATOMS.has(atom))
        getOrAdd(this.#atoms, index, () => new Set<string>()).add(atom)
    }
    return value
  }

  /** The atoms that an argument is compared with, if that is its only use. */
  atomsOf(index: number): string[] {
    return this.#read.has(index) ? [] : [...(this.#atoms.get(index) ?? [])]
  }

  /** Records that a value is used as options. Returns the value under `key`, if it can be followed. */
  option(list: Value | undefined, key?: string): Value | undefined {
    const index = only('argument', list)?.index
    if (index === undefined || index >= this.#arity) return undefined
    const known = getOrAdd(this.options, index, () => new Map<string, number>())
    if (key === undefined || (!known.has(key) && this.#optionCount === MAX_OPTIONS)) return undefined
    return [{ kind: 'argument', index: getOrAdd(known, key, () => this.#arity + this.#optionCount++) }]
  }
}
