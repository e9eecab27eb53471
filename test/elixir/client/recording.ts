// Records the calls to a node that has Ecto, so that tests can run without Ecto. To update the recordings, install the
// libraries of `test/interop/phoenix` and run `accounts.test.ts` with TSUNAGI_RECORD=1.
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { deflateSync, inflateSync } from 'node:zlib'
import { items, text } from '../../../src/elixir/codegen/forms.ts'
import type { RemoteCall } from '../../../src/elixir/codegen/introspection.ts'
import { RpcError, raised, undefinedFunction } from '../../../src/erlang/kernel/rpc/outcome.ts'
import { atom, charlist, decode, encode, print, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { entries, isList, isMapLike, isTuple, type Tuple } from '../../../src/erlang/term/term.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'

const folder = new URL('recorded/', import.meta.url)
const SLASH = '/'.charCodeAt(0)
const TERMS = { floats: 'exact', maps: 'map' } as const

/** The text of a term, whatever the order of the keys in its maps. */
function canonical(term: Term): string {
  if (Array.isArray(term)) return `${isTuple(term) ? 'tuple' : 'list'}(${Array.from(term, canonical)})`
  return isMapLike(term) ? `map(${Array.from(entries(term), canonical).sort()})` : print(term)
}

/** Removes the directories of the machine that makes the recording, and optionally the text of the docs. */
function scrub(term: Term, keepsDocs = true): Term {
  if (typeof term === 'string') return /^\/.*\.exs?$/.test(term) ? basename(term) : term
  if (term instanceof Map) {
    if (!keepsDocs && term.has('en')) return atom('none')
    return new Map(Array.from(term, ([key, value]) => [key, scrub(value, keepsDocs)]))
  }
  if (!Array.isArray(term)) return term
  const isPath = term[0] === SLASH && term.length > 3 && term.every(Number.isInteger)
  if (isPath) return term.slice(term.lastIndexOf(SLASH) + 1)
  const items = Array.from(term, (item) => scrub(item, keepsDocs))
  return isTuple(term) ? tuple(...items) : items
}

function requestKey(module: string, name: string, args: readonly Term[]): string {
  return `${module}:${name} ${createHash('sha256')
    .update(canonical(scrub(args)))
    .digest('hex')
    .slice(0, 12)}`
}

/** The list of all modules is long, and has the paths of the machine that recorded it. */
function applicationModules(modules: Term): Term {
  const names = (modules as Tuple[]).map(([name]) => name as number[])
  return names
    .filter((name) => /^Elixir\.(Inspect\.)?MyApp\./.test(charlist(name)))
    .map((name) => tuple(name, [], true))
}

/** Debug info is a module's source code, so libraries are recorded as if they had none. */
function withoutLibraryCode(reply: Term): Term {
  const [, found] = reply as Tuple
  const [module, chunks] = isTuple(found) ? found : []
  const hasCode = Array.isArray(chunks) && (chunks as Tuple[]).some(([name]) => name === atom('debug_info'))
  return hasCode && !print(module).includes('Elixir.MyApp.') ? atom('error') : reply
}

const pack = (tag: string, term: Term): string => deflateSync(encode(tuple(atom(tag), term))).toString('base64')
const unpack = (reply: string): Tuple => decode(inflateSync(Buffer.from(reply, 'base64')), TERMS) as Tuple

function atomsIn(term: Term): string[] {
  if (Array.isArray(term)) return Array.from(term).flatMap(atomsIn)
  return isMapLike(term) ? Array.from(entries(term)).flatMap(atomsIn) : [text(term)]
}

/** The name in `{{Name, Arity}, _}` for a spec, `{Kind, {Name, _, _}}` for a type, or `{{Kind, Name, Arity}, …}` for docs. */
function declaredName(entry: Term): string {
  const [first, second] = items(entry)
  return text(isTuple(first) ? first.at(-2) : items(second)[0])
}

export class Recording {
  readonly title: string
  /** Each reply is `{ok, Result}`, `{error, Reason}` or `{undef, []}`, in the external format, deflated, in base64. */
  readonly #replies: Map<string, string>
  /** The keys of the requests for a library's specs, types or docs. */
  readonly #declarations = new Set<string>()

  constructor(title: string, replies: Readonly<Record<string, string>> = {}) {
    this.title = title
    this.#replies = new Map(Object.entries(replies))
  }

  static all(prefix = 'ecto'): Recording[] {
    return readdirSync(folder)
      .filter((file) => file.startsWith(prefix))
      .map((file) => new Recording(file.replace('.json', ''), JSON.parse(readFileSync(new URL(file, folder), 'utf8'))))
  }

  record(node: TsunagiNode, peer: string, { keepsDocs = true } = {}): RemoteCall {
    return async (module, name, args) => {
      const note = (tag: string, term: Term): void => {
        const key = requestKey(module, name, args)
        this.#replies.set(key, pack(tag, term))
        if (name.startsWith('fetch_') && !/^Elixir\.(MyApp|Oban)\./.test(text(args[0]))) this.#declarations.add(key)
      }

      try {
        const reply = await node.rpc(peer, module, name, args, { timeout: 240_000, terms: TERMS })
        const result = name === 'chunks' ? withoutLibraryCode(reply) : reply
        const kept = scrub(name === 'all_available' ? applicationModules(result) : result, keepsDocs)
        note('ok', kept)
        return name === 'fetch_docs' ? kept : result
      } catch (error) {
        if (error instanceof RpcError) note(error.code === 'ERR_RPC_UNDEF' ? 'undef' : 'error', error.reason)
        throw error
      }
    }
  }

  readonly replay: RemoteCall = async (module, name, args) => {
    const reply = this.#replies.get(requestKey(module, name, args))
    if (reply === undefined) throw new Error(`${this.title} has no reply for ${module}:${name} with ${print(args)}`)

    const [tag, term] = unpack(reply)
    const target = { node: 'my_app@127.0.0.1', module: atom(module), name: atom(name), arity: args.length }
    if (tag === atom('ok')) return term
    throw tag === atom('undef') ? undefinedFunction(target, []) : raised(target, 'error', term, [])
  }

  /** Keeps only those specs, types and docs of libraries whose names the application's code leads to. */
  dropUnusedDeclarations(): void {
    const code = [...this.#replies].filter(([key]) => /^beam_lib:|:fetch_/.test(key) && !this.#declarations.has(key))
    const used = new Set(['t', ...code.flatMap(([, reply]) => atomsIn(unpack(reply)))])
    // Each reply is a tuple that ends with the list of declarations.
    const replies = Array.from(
      this.#declarations,
      (key) => [key, items(unpack(this.#replies.get(key) as string)[1])] as const,
    )
    const kept = (reply: readonly Term[]): Term[] => items(reply.at(-1)).filter((it) => used.has(declaredName(it)))
    for (let size = 0; size < used.size; ) {
      size = used.size
      for (const [, reply] of replies) for (const name of atomsIn(kept(reply))) used.add(name)
    }
    for (const [key, reply] of replies)
      if (isList(reply.at(-1))) this.#replies.set(key, pack('ok', tuple(...reply.with(-1, kept(reply)))))
  }

  save(): void {
    const sorted = Object.fromEntries([...this.#replies].sort())
    writeFileSync(new URL(`${this.title}.json`, folder), `${JSON.stringify(sorted, null, 2)}\n`)
  }
}
