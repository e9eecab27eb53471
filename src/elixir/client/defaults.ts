// Elixir applies a struct's defaults at compile time, so a struct that arrives without a field is broken. Defaults can
// be any term, such as Ecto's `__meta__`, and can change with a deploy, so they are read from the node when needed.

import { getOrAdd } from '../../base/maps.ts'
import { redactedFields } from '../../erlang/process/redaction.ts'
import { atom } from '../../erlang/term/atom.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import { entries, type MapLike, type Term } from '../../erlang/term/term.ts'
import { isMap } from '../../erlang/term/type-guards.ts'
import { moduleAlias } from './names.ts'
import { type CallElixir, callIfDefined, type MetaFields, putMeta, rejectLostPrefixes } from './record-meta.ts'
import { dataFields, isNotLoaded, structModule } from './terms.ts'

type Struct = Map<Term, Term>

/** Asks the node about one field, and resolves to the term to send. */
export type FieldCheck = (call: CallElixir) => Promise<Term>

/** What is known about a struct that may lack fields. */
interface Incomplete {
  /** Which Ecto record it is. */
  readonly meta?: MetaFields
  readonly copy?: {
    /** The outline of each field that the original had. Version 0.6.0 did not record them. */
    readonly received: ReadonlyMap<string, unknown> | undefined
  }
  /** The fields whose values only stand in for the defaults. */
  readonly placeholders?: readonly string[]
}

const incomplete = new WeakMap<object, Incomplete>()
const unchecked = new WeakMap<object, ReadonlyMap<string, FieldCheck>>()

/** Marks a struct that may lack fields. */
export function needsDefaults(struct: Struct, known: Incomplete = {}): Struct {
  incomplete.set(struct, { ...incomplete.get(struct), ...known })
  return struct
}

/** Marks the fields of a struct whose terms are only a guess. */
export function needsChecks(struct: Struct, checks: ReadonlyMap<string, FieldCheck>): Struct {
  if (checks.size > 0) unchecked.set(struct, checks)
  return struct
}

export function lacksDefaults(struct: object): boolean {
  return incomplete.has(struct)
}

export function isCopy(struct: object): boolean {
  return incomplete.get(struct)?.copy !== undefined
}

/** The structs in a term that have an entry in `marks`, each after those inside it. */
function collect(term: Term, marks: WeakMap<object, unknown>, found = new Set<Struct>()): Set<Struct> {
  if (Array.isArray(term) || isMap(term)) for (const item of term) collect(item, marks, found)
  if (isMap(term) && marks.has(term)) found.add(term as Struct)
  return found
}

/** Elixir would take such a field for its default, so it could neither check the secret nor clear it. */
export function describeLostFields(module: string, keys: readonly string[]): string {
  return (
    `a copy of a %${moduleAlias(module)}{} lacks its redacted fields (${keys.join(', ')}). ` +
    'Load the record again where it is used, or set these fields on the copy'
  )
}

/**
 * Redacted fields are not enumerable, so every copy drops them. A copy with an outline has been checked already. Any other
 * struct is a copy if Tsunagi has labeled it or, because JSON loses the label, if it has all the other fields.
 */
function rejectLostFields(module: string, struct: Struct, defaults: Struct): void {
  if (incomplete.get(struct)?.copy?.received !== undefined) return
  const redacted = [...(redactedFields.get(module) ?? [])]
  const lost = redacted.filter((name) => !struct.has(atom(name)) && defaults.has(atom(name)))
  if (lost.length === 0) return

  const hidden = new Set<Term>(['__meta__', ...redacted].map((name) => atom(name)))
  const isComplete = [...defaults].every(([key, value]) => struct.has(key) || hidden.has(key) || isNotLoaded(value))
  if (isComplete || isCopy(struct)) throw new EncodeError(describeLostFields(module, lost))
}

/** Leaves a struct with only the fields that it was given, which its module must define. */
function checkGivenFields(module: string, struct: Struct, defaults: Struct): void {
  const { copy, placeholders = [] } = incomplete.get(struct) ?? {}
  for (const key of placeholders) struct.delete(atom(key))

  // A received key is always kept. It may come from `Map.put/3`, or from a node that is newer than the one that was asked.
  const extra = [...struct.keys()].find((key) => !defaults.has(key) && !copy?.received?.has(String(key)))
  const advice = copy === undefined ? '' : '. To send the copy as data, wrap it in params()'
  if (extra !== undefined) throw new EncodeError(`%${moduleAlias(module)}{} has no field ${extra}${advice}`)
}

/** Whether a struct is a copy with exactly the keys of its original. */
function isWholeCopy(struct: Struct): boolean {
  const received = incomplete.get(struct)?.copy?.received
  return received !== undefined && [...dataFields(struct).keys()].every((key) => received.has(key))
}

async function completeModule(module: string, structs: readonly Struct[], call: CallElixir): Promise<void> {
  // Like its original, a copy can go to an application that does not have its module.
  const blank = await (structs.every(isWholeCopy)
    ? callIfDefined(call, module, '__struct__', [])
    : call(module, '__struct__', []))
  if (blank === undefined) return

  const defaults = new Map(entries(withUndefinedAtoms(blank) as MapLike))
  const withoutOrigin = structs.filter((struct) => incomplete.get(struct)?.meta === undefined)
  await rejectLostPrefixes(withoutOrigin, defaults, call)
  for (const struct of structs) {
    checkGivenFields(module, struct, defaults)
    rejectLostFields(module, struct, defaults)

    for (const [key, value] of defaults) if (!struct.has(key)) struct.set(key, value)
    const { meta } = incomplete.get(struct) ?? {}
    if (meta !== undefined) putMeta(struct, meta)
  }
}

/** A list of records raises the same questions for each of them. */
function memoize(call: CallElixir): CallElixir {
  const replies = new Map<string, Promise<Term>>()
  return (...request) => getOrAdd(replies, JSON.stringify(request), () => call(...request))
}

/**
 * Checks the marked structs in a call's arguments against the node, and adds their missing fields.
 *
 * @throws EncodeError if a struct has a field or a value that its module does not define, or has lost its prefix or a redacted field
 */
export async function completeStructs(args: readonly Term[], call: CallElixir): Promise<void> {
  const ask = memoize(call)

  const checked = new Set<Struct>()
  const checkAll = async (root: Term): Promise<void> => {
    for (const struct of collect(root, unchecked)) {
      if (checked.has(struct)) continue
      checked.add(struct)
      for (const [key, check] of unchecked.get(struct) ?? []) {
        const field = await check(ask)
        // A check may convert the field again, and with it the structs inside the field.
        await checkAll(field)
        struct.set(atom(key).value, field)
      }
    }
  }
  await checkAll(args)

  const byModule = new Map<string, Struct[]>()
  for (const struct of collect(args, incomplete))
    getOrAdd(byModule, structModule(struct) as string, () => []).push(struct)
  await Promise.all(Array.from(byModule, ([module, structs]) => completeModule(module, structs, ask)))
}
