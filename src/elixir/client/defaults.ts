// Elixir applies a struct's defaults at compile time, so a struct that arrives without a field is broken. Defaults can
// be any term, such as Ecto's `__meta__`, and can change with a deploy, so they are read from the node when needed.
import { getOrAdd } from '../../base/maps.ts'
import { warnOnce } from '../../base/options.ts'
import { atom } from '../../erlang/term/atom.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { redactedFields } from '../../erlang/term/redaction.ts'
import { entries, type MapLike, type Term } from '../../erlang/term/term.ts'
import { isMap } from '../../erlang/term/type-guards.ts'
import { paramsIn } from './given-params.ts'
import { moduleAlias } from './names.ts'
import {
  type CallElixir,
  callIfDefined,
  hasAtoms,
  isColumn,
  type MetaFields,
  putMeta,
  rejectLostPrefixes,
} from './record-meta.ts'
import { dataFields, isNotLoaded, LOST_FIELD, structModule } from './terms.ts'

type Struct = Map<Term, Term>

/** Asks the node about one field, and resolves to the term to send. */
export type FieldCheck = (call: CallElixir) => Promise<Term>

/** The call that the structs are completed for. */
export interface PendingCall {
  /** `Module.name/arity`. */
  readonly called: string
  /** The function's module, as atom text. */
  readonly module: string
  readonly args: readonly Term[]
}

/** What is known about a struct that may lack fields. */
interface Incomplete {
  /** Which Ecto record it is. */
  readonly meta?: MetaFields
  readonly allowsExtraKeys?: true
  readonly copy?: {
    /** The outline of each field that the original had. Version 0.6.0 did not record them. */
    readonly received: ReadonlyMap<string, unknown> | undefined
    /** The fields whose values only stand in for the defaults. */
    readonly placeholders: readonly string[]
  }
}

/** Each extra key costs a call to the node. */
const MAX_EXTRA_KEYS = 100

const incomplete = new WeakMap<object, Incomplete>()
const plainForms = new WeakMap<object, () => Struct>()
const unchecked = new WeakMap<object, ReadonlyMap<string, FieldCheck>>()

/** Marks a struct that may lack fields. */
export function needsDefaults(struct: Struct, known: Incomplete = {}): Struct {
  incomplete.set(struct, { ...incomplete.get(struct), ...known })
  return struct
}

/** Lets a copy have keys that its module does not define. */
export function allowExtraKeys(copy: Struct): Struct {
  return needsDefaults(copy, { allowsExtraKeys: true })
}

/** Marks the fields of a struct whose terms are only a guess. */
export function needsChecks(struct: Struct, checks: ReadonlyMap<string, FieldCheck>): Struct {
  if (checks.size > 0) unchecked.set(struct, checks)
  return struct
}

/** Marks a struct that will be stored as JSON. `plain` replaces it if its module implements no JSON encoder. */
export function needsJsonEncoder(struct: Struct, plain: () => Struct): Struct {
  plainForms.set(struct, plain)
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

/** The redacted fields that had a value in a copy's original. */
function secretsOf(struct: Struct): string[] {
  return [...(incomplete.get(struct)?.copy?.received ?? [])].flatMap(([key, it]) => (it === 'redacted' ? [key] : []))
}

/**
 * A lost field gets its default, except where that would corrupt a write. Ecto rewrites an embed as a whole, so it would
 * store the default. And it would find no change in a param that clears the field, so it would keep the secret.
 */
async function markLostFields(
  module: string,
  struct: Struct,
  defaults: Struct,
  params: ReadonlyMap<string, Term[]>,
  call: CallElixir,
): Promise<void> {
  for (const name of secretsOf(struct).filter((it) => !struct.has(atom(it)))) {
    const isCleared = params.get(name)?.some((it) => it === '' || it === defaults.get(atom(name)))
    const isEmbedded = !defaults.has(atom('__meta__')) && (await isColumn(module, name, call))
    if (isCleared || isEmbedded) struct.set(atom(name), LOST_FIELD)
  }
}

/**
 * Redacted fields are not enumerable, so every copy drops them. A struct is a copy if Tsunagi has labeled it or,
 * because JSON loses the label, if it has all the other fields.
 */
function warnOfLostFields(module: string, struct: Struct, defaults: Struct, called: string): void {
  const redacted = [...new Set([...(redactedFields.get(module) ?? []), ...secretsOf(struct)])]
  const lost = redacted.filter((name) => !struct.has(atom(name)) && defaults.has(atom(name)))
  if (lost.length === 0) return

  const hidden = new Set<Term>(['__meta__', ...redacted].map((name) => atom(name)))
  const isComplete = [...defaults].every(([key, value]) => struct.has(key) || hidden.has(key) || isNotLoaded(value))
  if (!isComplete && !isCopy(struct)) return
  warnOnce(
    `a copy of a %${moduleAlias(module)}{} was sent to ${called} without its redacted fields (${lost.join(', ')}), so ` +
      'Elixir cannot read them, and clearing such a field writes nothing. ' +
      'Load the record again where it is used, or set these fields on the copy',
    'TSUNAGI_LOST_FIELD',
  )
}

/** Leaves a struct with only the fields that it was given, and returns the keys that its module does not define. */
function checkGivenFields(module: string, struct: Struct, defaults: Struct): Term[] {
  const { copy, allowsExtraKeys } = incomplete.get(struct) ?? {}
  for (const key of copy?.placeholders ?? []) struct.delete(atom(key))

  // A received key is always kept. It may come from `Map.put/3`, or from a node that is newer than the one that was asked.
  const extra = [...struct.keys()].filter((key) => !defaults.has(key) && !copy?.received?.has(String(key)))
  if (extra.length > 0 && !allowsExtraKeys) throw new EncodeError(`%${moduleAlias(module)}{} has no field ${extra[0]}`)
  return extra
}

/** Extra keys may come from a request body, so they must not create atoms. Loaded code cannot name a missing atom anyway. */
async function dropNewAtoms(
  struct: Struct,
  keys: readonly Term[],
  pending: PendingCall,
  call: CallElixir,
): Promise<void> {
  const name = `%${moduleAlias(structModule(struct) as string)}{}`
  if (keys.length > MAX_EXTRA_KEYS)
    throw new EncodeError(`a copy of a ${name} has more than ${MAX_EXTRA_KEYS} extra keys`)
  warnOnce(
    `a copy of a ${name} was sent to ${pending.called} with extra keys. Those that would create an atom were left out`,
    'TSUNAGI_TYPE_MISMATCH',
  )
  await call('code', 'ensure_loaded', [atom(pending.module)])
  for (const key of keys) if (!(await hasAtoms([String(key)], call))) struct.delete(key)
}

/** Whether a struct is a copy with exactly the keys of its original. */
function isWholeCopy(struct: Struct): boolean {
  const received = incomplete.get(struct)?.copy?.received
  return received !== undefined && [...dataFields(struct).keys()].every((key) => received.has(key))
}

async function completeModule(
  module: string,
  structs: readonly Struct[],
  pending: PendingCall,
  call: CallElixir,
): Promise<void> {
  // Like its original, a copy can go to an application that does not have its module.
  const blank = await (structs.every(isWholeCopy)
    ? callIfDefined(call, module, '__struct__', [])
    : call(module, '__struct__', []))
  if (blank === undefined) return

  const defaults = new Map(entries(blank as MapLike))
  const withoutOrigin = structs.filter((struct) => incomplete.get(struct)?.meta === undefined)
  await rejectLostPrefixes(withoutOrigin, defaults, call)
  const params = paramsIn(pending.args)
  for (const struct of structs) {
    const extra = checkGivenFields(module, struct, defaults)
    if (extra.length > 0) await dropNewAtoms(struct, extra, pending, call)
    warnOfLostFields(module, struct, defaults, pending.called)
    await markLostFields(module, struct, defaults, params, call)

    for (const [key, value] of defaults) if (!struct.has(key)) struct.set(key, value)
    const { meta } = incomplete.get(struct) ?? {}
    if (meta !== undefined) putMeta(struct, meta)
  }
}

async function replaceUnencodable(term: Term, call: CallElixir): Promise<void> {
  for (const struct of collect(term, plainForms)) {
    const name = moduleAlias(structModule(struct) as string)
    const encodes = (library: string) =>
      call('Elixir.Code', 'ensure_loaded?', [atom(`Elixir.${library}.Encoder.${name}`)])
    if ((await encodes('Jason')) || (await encodes('JSON'))) continue

    const plain = plainForms.get(struct)?.() ?? []
    for (const marks of [incomplete, unchecked, plainForms]) marks.delete(struct)
    struct.clear()
    for (const [key, value] of plain) struct.set(key, value)
    await replaceUnencodable(struct, call)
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
 * @throws EncodeError if a struct has a field or a value that its module does not define, or has lost its prefix
 */
export async function completeStructs(pending: PendingCall, call: CallElixir): Promise<void> {
  const ask = memoize(call)
  await replaceUnencodable(pending.args, ask)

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
  await checkAll(pending.args)

  const byModule = new Map<string, Struct[]>()
  for (const struct of collect(pending.args, incomplete))
    getOrAdd(byModule, structModule(struct) as string, () => []).push(struct)
  await Promise.all(Array.from(byModule, ([module, structs]) => completeModule(module, structs, pending, ask)))
}
