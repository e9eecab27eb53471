// Ecto's `__meta__` says which table and tenant a struct belongs to. A copy without it would reach Elixir as a bare map, or
// be written to the wrong tenant, so it travels as the object's label. See `term/labeled-maps.ts` for the format.

import { hasCode } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import { atom, atomName } from '../../erlang/term/atom.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { labelOf, watchLabels } from '../../erlang/term/labeled-maps.ts'
import { parse } from '../../erlang/term/parser.ts'
import { ExternalFun, isList, print, type Term } from '../../erlang/term/term.ts'
import { moduleAlias } from './names.ts'
import { atomFields, atomMap, field, structModule } from './terms.ts'

/**
 * Which table an Ecto struct belongs to. All parts but `module` are Erlang text. For a struct without a table, they are
 * `nil`, and `module` starts with `%`.
 */
export type RecordMeta = readonly [module: string, state: string, source: string, prefix: string]

const MAX_SCHEMAS = 10_000

/** The prefixes that have arrived, by schema. Two are enough to tell that one is not the schema's default. */
const seenPrefixes = sharedAcrossCopies('prefixes.1', () => new Map<string, Set<string>>())

watchLabels(({ 0: module, 3: prefix }) => {
  if (prefix === 'nil' || seenPrefixes.size >= MAX_SCHEMAS) return
  const prefixes = getOrAdd(seenPrefixes, module, () => new Set<string>())
  if (prefixes.size < 2) prefixes.add(prefix)
})

/** The fields of `__meta__` that replace the schema's defaults. */
export type MetaFields = Readonly<Partial<Record<'state' | 'source' | 'prefix', Term>>>

/** Calls a function on the Elixir node. */
export type CallElixir = (module: string, name: string, args: readonly Term[]) => Promise<Term>

/** Resolves to undefined if the function does not exist. */
export async function callIfDefined(call: CallElixir, ...request: Parameters<CallElixir>): Promise<Term> {
  try {
    return await call(...request)
  } catch (error) {
    if (hasCode(error, 'ERR_RPC_UNDEF')) return undefined
    throw error
  }
}

const TO_EXISTING_ATOM = new ExternalFun(atom('erlang'), atom('binary_to_existing_atom'), 1)

/** Whether the node already has all these atoms. Asking does not create them. */
export async function hasAtoms(names: readonly string[], call: CallElixir): Promise<boolean> {
  try {
    if (names.length > 0) await call('lists', 'foreach', [TO_EXISTING_ATOM, names])
    return true
  } catch (error) {
    if (hasCode(error, 'ERR_RPC_EXCEPTION')) return false
    throw error
  }
}

/** Whether a module is an Ecto schema that stores this field. */
export async function isColumn(module: string, key: string, call: CallElixir): Promise<boolean> {
  const columns = await callIfDefined(call, module, '__schema__', [atom('fields')])
  return isList(columns) && columns.includes(atom(key))
}

/** Returns undefined unless the term is an Ecto struct. */
export function readMeta(struct: Term): RecordMeta | undefined {
  const meta = field(struct, '__meta__')
  if (structModule(meta) !== 'Elixir.Ecto.Schema.Metadata') return undefined
  const text = (name: string): string => print(field(meta, name) ?? null)
  return [structModule(struct) as string, text('state'), text('source'), text('prefix')]
}

/** The metadata that a copy of a struct of `module` has brought along. */
export function copiedMeta(value: object, module: string): MetaFields | undefined {
  const meta = labelOf(value)
  if (meta?.[0] !== module) return undefined
  return { state: parse(meta[1]), source: parse(meta[2]), prefix: parse(meta[3]) }
}

/** Changes the `__meta__` of a struct that has its defaults. */
export function putMeta(struct: Map<Term, Term>, changes: MetaFields): void {
  const meta = atomFields(field(struct, '__meta__'))
  if (meta === undefined) throw new EncodeError(`%${moduleAlias(structModule(struct) ?? '')}{} is not an Ecto schema`)
  struct.set(atom('__meta__'), atomMap([...meta, ...Object.entries(changes).filter(([key]) => meta.has(key))]))
}

/**
 * Rejects structs without an origin that Ecto would take for rows under the default prefix, if their schema is known
 * to have other prefixes.
 *
 * @throws EncodeError
 */
export async function rejectLostPrefixes(structs: readonly Term[], defaults: Term, call: CallElixir): Promise<void> {
  const [module, , , usual] = readMeta(defaults) ?? []
  if (module === undefined || structs.length === 0) return
  if ([...(seenPrefixes.get(module) ?? [])].every((prefix) => prefix === usual)) return

  const keys = await primaryKey(module, call)
  const hasKey = (struct: Term): boolean => keys.every((key) => (field(struct, key) ?? null) !== null)
  if (keys.length === 0 || !structs.some(hasKey)) return

  const name = moduleAlias(module)
  throw new EncodeError(
    `a %${name}{} has a primary key but no origin, so Ecto could write it to the wrong prefix. JSON and ` +
      `structuredClone lose the origin. Load the record again, or build it with struct('${name}', fields, ` +
      `{ prefix: 'tenant' }), where null selects the default prefix`,
  )
}

async function primaryKey(module: string, call: CallElixir): Promise<string[]> {
  const keys = (await callIfDefined(call, module, '__schema__', [atom('primary_key')])) ?? [atom('id')]
  return isList(keys) ? keys.flatMap((key) => atomName(key) ?? []) : []
}
