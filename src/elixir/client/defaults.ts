// Elixir applies a struct's defaults at compile time, so a struct that arrives without a field is broken. Defaults can
// be any term, such as Ecto's `__meta__`, and can change with a deploy, so they are read from the node when needed.
import { getOrAdd } from '../../base/maps.ts'
import { warnOnce } from '../../base/options.ts'
import { atom } from '../../erlang/term/atom.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { redactedFields } from '../../erlang/term/redaction.ts'
import { entries, type MapLike, type Term } from '../../erlang/term/term.ts'
import { isMap } from '../../erlang/term/type-guards.ts'
import { moduleAlias } from './names.ts'
import { type CallElixir, type MetaFields, putMeta, rejectLostPrefixes } from './record-meta.ts'
import { isNotLoaded, structModule } from './terms.ts'

type Struct = Map<Term, Term>

const builtInJavaScript = new WeakMap<object, MetaFields | undefined>()

/** Marks a struct that may lack fields. `meta` says which Ecto record it is, if that is known. */
export function needsDefaults(struct: Struct, meta?: MetaFields): Term {
  builtInJavaScript.set(struct, meta)
  return struct
}

function collect(term: Term, found: Map<string, Struct[]>): void {
  if (Array.isArray(term)) for (const item of term) collect(item, found)
  if (!isMap(term)) return
  if (builtInJavaScript.has(term)) getOrAdd(found, structModule(term) as string, () => []).push(term as Struct)
  for (const pair of term) collect(pair, found)
}

/**
 * Redacted fields are not enumerable, so every copy drops them. A struct is a copy if it has the state of a received
 * record or, because JSON loses that too, all the other fields.
 */
function warnOfLostFields(module: string, struct: Struct, defaults: Struct): void {
  const redacted = [...(redactedFields.get(module) ?? [])]
  const lost = redacted.filter((name) => !struct.has(atom(name)) && defaults.has(atom(name)))
  if (lost.length === 0) return

  const hidden = new Set<Term>(['__meta__', ...redacted].map((name) => atom(name)))
  const isComplete = [...defaults].every(([key, value]) => struct.has(key) || hidden.has(key) || isNotLoaded(value))
  if (!isComplete && builtInJavaScript.get(struct)?.state === undefined) return
  warnOnce(
    `a copy of a %${moduleAlias(module)}{} was sent to Elixir without its redacted fields (${lost.join(', ')}), so ` +
      'they have their defaults there. Load the record again where it is used, or set these fields on the copy',
    'TSUNAGI_LOST_FIELD',
  )
}

/**
 * Adds the missing fields to the marked structs in a term.
 *
 * @throws EncodeError if a struct has a field that its module does not define, or has lost its prefix
 */
export async function addDefaults(term: Term, call: CallElixir): Promise<void> {
  const found = new Map<string, Struct[]>()
  collect(term, found)

  const complete = async ([module, structs]: [string, Struct[]]): Promise<void> => {
    const defaults = new Map(entries((await call(module, '__struct__', [])) as MapLike))
    const withoutOrigin = structs.filter((struct) => builtInJavaScript.get(struct) === undefined)
    await rejectLostPrefixes(withoutOrigin, defaults, call)

    for (const struct of structs) {
      const unknown = [...struct.keys()].find((key) => !defaults.has(key))
      if (unknown !== undefined) throw new EncodeError(`%${moduleAlias(module)}{} has no field ${unknown}`)
      warnOfLostFields(module, struct, defaults)
      for (const [key, value] of defaults) if (!struct.has(key)) struct.set(key, value)

      const meta = builtInJavaScript.get(struct)
      if (meta !== undefined) putMeta(struct, meta)
    }
  }
  await Promise.all(Array.from(found, complete))
}
