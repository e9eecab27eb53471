// Reads specs, types, docs and Ecto schemas from a node, using only functions that Elixir, OTP and Ecto provide.

import { getOrAdd } from '../../base/maps.ts'
import { mapGet } from '../../erlang/term/equal.ts'
import { atom, charlist, isTuple, type Term } from '../../erlang/term/index.ts'
import { isList, isMapLike } from '../../erlang/term/term.ts'
import { callIfDefined } from '../client/record-meta.ts'
import { atomFields, field } from '../client/terms.ts'
import {
  type AbstractForm,
  type ClauseForm,
  items,
  parseClause,
  parseForm,
  parseRecord,
  RECORD_TYPE_NAME,
  text,
} from './forms.ts'

/** Calls a function on the node, like `node.rpc`. */
export type RemoteCall = (module: string, name: string, args: readonly Term[]) => Promise<Term>

export interface TypeDefinition {
  readonly isOpaque: boolean
  readonly variables: readonly string[]
  readonly body: AbstractForm
}

export interface DocEntry {
  readonly text: string | undefined
  /** `@doc false`, or an implementation of a callback. */
  readonly isHidden: boolean
  readonly deprecation: string | undefined
  /** The function's head, such as `list_users(opts \\ [])`. */
  readonly head: string | undefined
  /** The number of default arguments. */
  readonly defaults: number
}

/** The keys of the maps are `name/arity`. */
export interface ModuleDocs {
  readonly text: string | undefined
  readonly functions: ReadonlyMap<string, DocEntry>
  readonly types: ReadonlyMap<string, DocEntry>
}

/** The value in `{ok, Value}`. */
function okValue(reply: Term): Term {
  return isTuple(reply) && reply[0] === atom('ok') ? reply[1] : undefined
}

function stringOrUndefined(term: Term): string | undefined {
  return typeof term === 'string' ? term : undefined
}

/** Only Markdown docs are strings. OTP had a tree of HTML elements before version 27. */
function englishText(doc: Term): string | undefined {
  return isMapLike(doc) ? stringOrUndefined(mapGet(doc, 'en')) : undefined
}

/** Asks each question once. Module names are atom text. */
export class Introspection {
  readonly #call: RemoteCall
  readonly #replies = new Map<string, Promise<Term>>()
  readonly #types = new Map<string, Promise<Map<string, TypeDefinition>>>()
  readonly #specs = new Map<string, Promise<Map<string, ClauseForm[]> | undefined>>()
  readonly #exports = new Map<string, Promise<Set<string>>>()
  readonly #definitions = new Map<string, Promise<Map<string, readonly Term[]>>>()
  readonly #docs = new Map<string, Promise<ModuleDocs>>()

  constructor(call: RemoteCall) {
    this.#call = call
  }

  /** The exported functions, or undefined if the module does not exist. */
  async exports(module: string): Promise<{ name: string; arity: number }[] | undefined> {
    const exported = await this.#ask(module, 'module_info', ['exports'])
    if (exported === undefined) return undefined
    return items(exported).map((pair) => ({ name: text(items(pair)[0]), arity: Number(items(pair)[1]) }))
  }

  /** The clauses of each spec by `name/arity`, or undefined if the module has no debug information. */
  specs(module: string): Promise<Map<string, ClauseForm[]> | undefined> {
    return getOrAdd(this.#specs, module, async () => {
      const found = await this.#attributes(module, 'fetch_specs', ['spec'])
      if (found === undefined) return undefined
      // Erlang also allows `-spec module:name(...)`.
      return new Map(
        found.map(([, spec]) => {
          const [id, clauses] = items(spec)
          const [name, arity] = items(id).slice(-2)
          return [`${text(name)}/${arity}`, items(clauses).map((clause) => parseClause(clause, module))]
        }),
      )
    })
  }

  async type(module: string, name: string, arity: number): Promise<TypeDefinition | undefined> {
    const [, record, refined] = RECORD_TYPE_NAME.exec(name) ?? []
    if (record === undefined)
      return (await getOrAdd(this.#types, module, () => this.#readTypes(module))).get(`${name}/${arity}`)

    const found = (await this.#erlangAttributes(module, ['record']))?.find(([, it]) => text(items(it)[0]) === record)
    const variables = refined ? refined.split(',') : []
    return found && { isOpaque: false, variables, body: parseRecord(found[1], module, variables) }
  }

  docs(module: string): Promise<ModuleDocs> {
    return getOrAdd(this.#docs, module, () => this.#readDocs(module))
  }

  /** `__schema__/1` alone is no proof: `Ecto.Schema` itself has a function of that name. */
  isSchema(module: string): Promise<boolean> {
    return this.#exportsAll(module, ['__struct__/0', '__schema__/1', '__schema__/2'])
  }

  async isRepo(module: string): Promise<boolean> {
    return module.startsWith('Elixir.') && (await this.#exportsAll(module, ['__adapter__/0', 'get_dynamic_repo/0']))
  }

  async #exportsAll(module: string, ids: readonly string[]): Promise<boolean> {
    const read = async () => new Set((await this.exports(module))?.map(({ name, arity }) => `${name}/${arity}`))
    const exported = await getOrAdd(this.#exports, module, read)
    return ids.every((id) => exported.has(id))
  }

  /** The default of each of a struct's fields, or undefined if the module defines no struct. */
  async structDefaults(module: string): Promise<Map<string, Term> | undefined> {
    return atomFields(await this.#ask(module, '__struct__', []))
  }

  /** The sorted names of a struct's fields, or undefined if the module defines no struct. */
  async structFields(module: string): Promise<string[] | undefined> {
    const fields = await this.structDefaults(module)
    return fields && [...fields.keys()].filter((name) => name !== '__struct__').sort()
  }

  async application(module: string): Promise<string | undefined> {
    const name = okValue(await this.#ask('application', 'get_application', [module]))
    return name === undefined ? undefined : text(name)
  }

  /** The clauses of an Elixir module's public and private functions by `name/arity`. Empty without debug info. */
  definitions(module: string): Promise<Map<string, readonly Term[]>> {
    return getOrAdd(this.#definitions, module, async () => {
      const file = module.startsWith('Elixir.') ? await this.#ask('code', 'which', [module]) : undefined
      // {debug_info_v1, elixir_erl, {elixir_v1, #{definitions := [{{Name, Arity}, Kind, Meta, Clauses}]}, Specs}}
      const [, info] = isList(file) ? items(items(await this.#chunk(file, 'debug_info'))[2]) : []
      const definitions = items(field(info, 'definitions')).map(items)
      return new Map(definitions.map(([id, , , clauses]) => [`${text(items(id)[0])}/${items(id)[1]}`, items(clauses)]))
    })
  }

  /** Calls Ecto's `__schema__` reflection. */
  schema(module: string, ...args: readonly string[]): Promise<Term> {
    return this.#ask(module, '__schema__', args)
  }

  /** One of a schema's lists of names, such as `fields` or `primary_key`. */
  async schemaNames(module: string, list: string): Promise<string[]> {
    return items(await this.schema(module, list)).map(text)
  }

  /** The fields of a schema that Ecto fills in on insert, such as timestamps. */
  async autogenerated(module: string): Promise<string[]> {
    // {Fields, {Module, Function, Args}}
    return items(await this.schema(module, 'autogenerate')).flatMap((it) => items(items(it)[0]).map(text))
  }

  /** The names of the modules on the node's code path. */
  async modules(): Promise<string[]> {
    return items(await this.#ask('code', 'all_available', [])).map((entry) => charlist(items(items(entry)[0])))
  }

  /** The Elixir modules in the same directory as `module`, which usually belong to the same application. */
  async siblings(module: string): Promise<string[]> {
    // {Name, File, IsLoaded}. The file is an atom or empty for a module that was not loaded from disk.
    const entries = items(await this.#ask('code', 'all_available', [])).map(items)
    const directories = new Map(
      entries.map(([name, file]) => [charlist(items(name)), charlist(items(file)).replace(/[^/\\]*$/, '')]),
    )
    const own = directories.get(module)
    return own ? [...directories.keys()].filter((it) => it.startsWith('Elixir.') && directories.get(it) === own) : []
  }

  async #readTypes(module: string): Promise<Map<string, TypeDefinition>> {
    const found = await this.#attributes(module, 'fetch_types', ['type', 'opaque', 'nominal'])
    return new Map(
      found?.map(([kind, definition]) => {
        const [name, body, parameters] = items(definition)
        const variables = items(parameters).map((variable) => text(items(variable)[2]))
        const type = { isOpaque: kind === 'opaque', variables, body: parseForm(body, module) }
        return [`${text(name)}/${variables.length}`, type]
      }),
    )
  }

  /** Specs or types as `[kind, definition]`. Elixir extracts them on the node. For Erlang, we read the whole AST. */
  async #attributes(module: string, fetch: string, kinds: readonly string[]): Promise<[string, Term][] | undefined> {
    if (!module.startsWith('Elixir.')) return await this.#erlangAttributes(module, kinds)
    const found = okValue(await this.#ask('Elixir.Code.Typespec', fetch, [module]))
    if (!isList(found)) return undefined
    return found.map((it) => (fetch === 'fetch_specs' ? ['spec', it] : [text(items(it)[0]), items(it)[1]]))
  }

  async #erlangAttributes(module: string, kinds: readonly string[]): Promise<[string, Term][] | undefined> {
    const forms = await getOrAdd(this.#replies, module, () => this.#abstractCode(module))
    if (!isList(forms)) return undefined
    // {attribute, Anno, Kind, Definition}
    const attributes = forms
      .map(items)
      .filter(([tag, , kind]) => text(tag) === 'attribute' && kinds.includes(text(kind)))
    return attributes.map(([, , kind, definition]) => [text(kind), definition])
  }

  async #abstractCode(module: string): Promise<Term> {
    const [, beam] = items(await this.#ask('code', 'get_object_code', [module]))
    if (beam === undefined) return undefined
    // {raw_abstract_v1, Forms}
    return items(await this.#chunk(beam, 'abstract_code'))[1]
  }

  async #chunk(beam: Term, name: string): Promise<Term> {
    // {ok, {Module, [{Name, Chunk}]}}
    const [, chunks] = items(okValue(await this.#call('beam_lib', 'chunks', [beam, [atom(name)]])))
    return items(items(chunks)[0])[1]
  }

  /** EEP 48: `{docs_v1, Anno, Language, Format, Doc, Metadata, [{{Kind, Name, Arity}, Anno, Heads, Doc, Metadata}]}` */
  async #readDocs(module: string): Promise<ModuleDocs> {
    const isElixir = module.startsWith('Elixir.')
    const reply = isElixir
      ? await this.#ask('Elixir.Code', 'fetch_docs', [module])
      : okValue(await this.#ask('code', 'get_doc', [module]))
    const [, , , , moduleDoc, , entries] = items(reply)

    const docs = { text: englishText(moduleDoc), functions: new Map(), types: new Map() }
    for (const [id, , heads, doc, metadata] of items(entries).map(items)) {
      const [kind, name, arity] = items(id)
      const entry: DocEntry = {
        text: englishText(doc),
        isHidden: doc === atom('hidden'),
        deprecation: stringOrUndefined(field(metadata, 'deprecated')),
        head: isElixir ? stringOrUndefined(items(heads)[0]) : undefined,
        defaults: Number(field(metadata, 'defaults') ?? 0),
      }
      if (text(kind) === 'function') docs.functions.set(`${text(name)}/${arity}`, entry)
      if (text(kind) === 'type') docs.types.set(`${text(name)}/${arity}`, entry)
    }
    return docs
  }

  /** Calls a function with atoms as arguments. Resolves to undefined if the function does not exist. */
  #ask(module: string, name: string, args: readonly string[]): Promise<Term> {
    const ask = (): Promise<Term> => callIfDefined(this.#call, module, name, args.map(atom))
    return getOrAdd(this.#replies, JSON.stringify([module, name, args]), ask)
  }
}
