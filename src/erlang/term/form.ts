import { atom, isAtom } from './atom.ts'
import { type Atom, isTuple, Pid, type Term, tuple } from './index.ts'
import { isList } from './term.ts'

/**
 * Returned for a term that does not match the expected form. `undefined` cannot be used, because it is a valid term.
 */
export const INVALID: unique symbol = Symbol('invalid')

/** A codec between a value and its term representation, declared once for both directions. */
export interface Form<T> {
  write(value: T): Term
  read(term: Term): T | typeof INVALID
}

/** The type of value that a form encodes. */
export type FormValue<F> = F extends Form<infer T> ? T : never

/** Accepts any term unchanged. */
export const any: Form<Term> = { write: (value) => value, read: (term) => term }

/** Accepts only terms that satisfy a type guard. */
export function guarded<T extends Term>(test: (term: Term) => term is T): Form<T> {
  return { write: (value) => value, read: (term) => (test(term) ? term : INVALID) }
}

export const pid: Form<Pid> = guarded((term): term is Pid => term instanceof Pid)
export const flag: Form<boolean> = guarded((term): term is boolean => typeof term === 'boolean')

/** A list of `element`. One invalid element makes the whole list invalid. */
export function listOf<T>(element: Form<T>): Form<readonly T[]> {
  return {
    write: (values) => values.map((value) => element.write(value)),
    read(term) {
      if (!isList(term)) return INVALID
      const values: T[] = []
      for (const each of term) {
        const value = element.read(each)
        if (value === INVALID) return INVALID
        values.push(value)
      }
      return values
    },
  }
}

/** A tuple element that must be this atom. It does not appear in the decoded value. */
export function exactly(expected: Atom): Form<undefined> {
  return { write: () => expected, read: (term) => (term === expected ? undefined : INVALID) }
}

/** A tuple element that is always written as this term, and ignored when read. */
export function ignored(written: Term): Form<undefined> {
  return { write: () => written, read: () => undefined }
}

/** Matches all remaining elements of a tuple. */
export const rest: Form<readonly Term[]> = { write: (terms) => terms, read: (terms) => terms as readonly Term[] }

/** A tuple's elements, in order. Elements whose names start with `_` are omitted from the decoded value. */
// biome-ignore lint/suspicious/noExplicitAny: each element has a different value type.
type Elements = Readonly<Record<string, Form<any>>>
type Values<E extends Elements> = {
  readonly [K in keyof E as K extends `_${string}` ? never : K]: FormValue<E[K]>
}

/** A tuple with named elements: `{A, B, …}`. */
export function tupleOf<E extends Elements>(elements: E): Form<Values<E>> {
  const all = Object.entries(elements)
  const isOpen = all.at(-1)?.[1] === rest
  const minLength = isOpen ? all.length - 1 : all.length

  return {
    write(value) {
      const terms = all.map(([name, form]) => form.write((value as Record<string, unknown>)[name]))
      return isOpen ? tuple(...terms.slice(0, minLength), ...((terms[minLength] ?? []) as Term[])) : tuple(...terms)
    },
    read(term) {
      if (!isTuple(term) || (isOpen ? term.length < minLength : term.length !== minLength)) return INVALID

      const values: Record<string, unknown> = {}
      for (const [i, [name, form]] of all.entries()) {
        const value = form.read(form === rest ? [...term.slice(i)] : term[i])
        if (value === INVALID) return INVALID
        if (!name.startsWith('_')) values[name] = value
      }
      return values as Values<E>
    },
  }
}

type Tagged<M extends Readonly<Record<string, Elements>>> = {
  readonly [K in keyof M]: { readonly kind: K } & Values<M[K]>
}[keyof M]

/** A tagged union of tuples, `{Kind, A, B, …}`, where `Kind` determines the remaining elements. */
export function tagged<M extends Readonly<Record<string, Elements>>>(kinds: M): Form<Tagged<M>> {
  const forms = new Map<Atom, Form<object>>()
  for (const [kind, elements] of Object.entries(kinds)) {
    forms.set(atom(kind), tupleOf({ _kind: exactly(atom(kind)), ...elements }))
  }

  return {
    write: (value) => (forms.get(atom(value.kind as string)) as Form<object>).write(value),
    read(term) {
      const kind = isTuple(term) ? term[0] : undefined
      const value = isAtom(kind) ? (forms.get(kind)?.read(term) ?? INVALID) : INVALID
      return value === INVALID ? INVALID : ({ kind: (kind as Atom).name, ...value } as Tagged<M>)
    },
  }
}
