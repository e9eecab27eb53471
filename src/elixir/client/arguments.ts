// Converts the arguments of a call from Elixir into those that a JavaScript caller would have passed.
import { getOrAdd } from '../../base/maps.ts'
import { atomName } from '../../erlang/term/atom.ts'
import type { Term, Tuple } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { isArray, list, record } from './collections.ts'
import { fromElixir } from './convert.ts'
import { keyword, object } from './objects.ts'
import { string } from './scalars.ts'
import { type Type, term } from './type.ts'

const argument: Type = {
  ...term,
  decode: (received, decode) =>
    decode(received, isOptions(received) ? options : containers.find((it) => it.matches(received))),
}

const options = keyword({}, argument)
const containers = [list(argument), object({}, argument), record(string, argument)]

/** An object would lose repeated keys, and `[{:ok, 1}]` is a list of results. */
function isOptions(received: Term): boolean {
  if (!options.matches(received)) return false
  const keys = (received as Tuple[]).map(([key]) => atomName(key))
  return new Set(keys).size === keys.length && keys.some((key) => key !== 'ok' && key !== 'error')
}

/** The source of each parameter of a function. Comments and strings are single tokens, and are left out. */
function parametersOf(source: string): string[] {
  const bare = /^(?:async\s+)?([\w$]+)\s*=>/.exec(source)?.[1]
  if (bare !== undefined) return [bare]

  const parameters = ['']
  let depth = 0
  for (const [token] of source
    .slice(source.indexOf('(') + 1)
    .matchAll(/\/\*.*?\*\/|\/\/[^\n]*|(["'`])(?:\\.|[^\\])*?\1|./gs)) {
    if ('([{'.includes(token)) depth++
    if (')]}'.includes(token) && depth-- === 0) break
    if (token === ',' && depth === 0) parameters.push('')
    else if (token.length === 1) parameters[parameters.length - 1] += token
  }
  return parameters.map((parameter) => parameter.trim())
}

/** How each parameter takes a signal. Types are gone at run time, so only the name `signal` can tell. */
function findSignalUses(source: string): ('itself' | 'property' | undefined)[] {
  return parametersOf(source).map((parameter) => {
    if (parameter === 'signal') return 'itself'
    if (/^\{(?:[^{}]*,)?\s*signal\s*[,:}]/.test(parameter)) return 'property'
    const name = /^\w+/.exec(parameter)?.[0]
    const reads = String.raw`(?<![\w$.])${name}\??\.signal\b|[{,]\s*signal\b[^{}]*\}\s*=\s*${name}(?![\w$.])`
    return name !== undefined && new RegExp(reads).test(source) ? 'property' : undefined
  })
}

const signalUses = new WeakMap<object, ReturnType<typeof findSignalUses>>()

/**
 * An `adaptArgs` option for methods that Elixir calls. It converts like {@link fromElixir}, and also turns keyword lists
 * into objects. A parameter or an option named `signal` gets the call's `AbortSignal`, unless the caller set it.
 *
 * @example
 * node.expose({ reports }, { adaptArgs: fromElixirArgs })
 */
export function fromElixirArgs(terms: readonly Term[], method: object, signal: AbortSignal): unknown[] {
  const args = terms.map((it) => fromElixir(it, argument))
  const uses = getOrAdd(signalUses, method, () => findSignalUses(Function.prototype.toString.call(method)))

  for (const [i, use] of uses.entries()) {
    const given = args[i] ?? []
    if (use === 'itself') args[i] ??= signal
    else if (use === 'property' && (isPlainObject(given) || (isArray(given) && given.length === 0)))
      args[i] = { signal, ...given }
  }
  return Array.from(args)
}
