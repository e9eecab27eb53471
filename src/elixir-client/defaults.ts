// Elixir applies a struct's defaults at compile time, so a struct that arrives without a field is broken. Defaults can
// be any term, such as Ecto's `__meta__`, and can change with a deploy, so they are read from the node when needed.
import { getOrAdd } from '../base/maps.ts'
import { EncodeError } from '../term/errors.ts'
import { entries, type MapLike, type Term } from '../term/term.ts'
import { isMap } from '../term/type-guards.ts'
import { moduleAlias } from './names.ts'
import { structModule } from './terms.ts'

type Struct = Map<Term, Term>

const builtInJavaScript = new WeakSet<object>()

/** Marks a struct that may lack fields. */
export function needsDefaults(struct: Struct): Term {
  builtInJavaScript.add(struct)
  return struct
}

function collect(term: Term, found: Map<string, Struct[]>): void {
  if (Array.isArray(term)) for (const item of term) collect(item, found)
  if (!isMap(term)) return
  if (builtInJavaScript.has(term)) getOrAdd(found, structModule(term) as string, () => []).push(term as Struct)
  for (const pair of term) collect(pair, found)
}

/**
 * Adds the missing fields to the marked structs in a term.
 *
 * @param fetchDefaults calls `__struct__/0` of a module
 * @throws EncodeError if a struct has a field that its module does not define
 */
export async function addDefaults(term: Term, fetchDefaults: (module: string) => Promise<Term>): Promise<void> {
  const found = new Map<string, Struct[]>()
  collect(term, found)

  const complete = async ([module, structs]: [string, Struct[]]): Promise<void> => {
    const defaults = new Map(entries((await fetchDefaults(module)) as MapLike))
    for (const struct of structs) {
      const unknown = [...struct.keys()].find((key) => !defaults.has(key))
      if (unknown !== undefined) throw new EncodeError(`%${moduleAlias(module)}{} has no field ${unknown}`)
      for (const [key, value] of defaults) if (!struct.has(key)) struct.set(key, value)
    }
  }
  await Promise.all(Array.from(found, complete))
}
