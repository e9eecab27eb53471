import { setMaxListeners } from 'node:events'
import { type ErrorCode, errorMessageWithName, TsunagiError } from '../base/errors.ts'
import type { From } from '../erlang/process/from.ts'
import { noReply } from '../erlang/process/gen-server.ts'
import type { Process } from '../erlang/process/process.ts'
import type { ServiceProcess } from '../erlang/process/service-process.ts'
import { type Atom, atomName } from '../erlang/term/atom.ts'
import { KEEPS_UNDEFINED_ATOMS } from '../erlang/term/decode.ts'
import { atom, decode, isAtom, isTuple, Pid, type Term, type TermOptions, tuple } from '../erlang/term/index.ts'
import { withUndefinedAtoms } from '../erlang/term/json-values.ts'
import { entries, envelope, isList, isMapLike } from '../erlang/term/term.ts'
import { typesOf, withTypes } from '../erlang/term/type-registry.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { Durability, Entry } from './engine/engine.ts'
import { encodeValue } from './engine/stored-entry.ts'
import { verbatim } from './engine/value-snapshot.ts'
import { Version } from './engine/version.ts'
import type { FunctionsImpl } from './functions/functions.ts'
import { type Key, keyText, namespacePrefix, scanNamespace } from './values/keys.ts'
import type { StoreCore } from './values/store-core.ts'
import type { StoreWatch, StoreWatchImpl, WatchEvent } from './values/store-watch.ts'
import type { Values } from './values/values.ts'
import type { IncrementOptions, PutOptions } from './values/write-options.ts'

/** The maximum number of concurrent watches by other processes. */
const MAX_WATCHES = 10_000

const UNCONVERTED = { floats: 'exact' } as const

const OK = atom('ok')
const ERROR = atom('error')
const WATCH = atom('watch')
const UNWATCH = atom('unwatch')
const NAMESPACE = atom('namespace')
const CONSISTENT = atom('consistent')
const BACKUP = atom('backup')
const BAD_REQUEST = tuple(ERROR, tuple(atom('ERR_INVALID_OPTION'), 'unknown request: see docs/store.md'))

/** Requests that modify the store or run code. */
const WRITES = new Set(['put', 'increment', 'expire', 'delete', 'call'])

type Reply = Promise<Term> | Term

/** A request handler and its accepted arities, in the form that `node.expose` takes. */
interface RequestHandler<Arguments extends readonly unknown[]> {
  readonly arity: readonly number[]
  readonly call: (...args: Arguments) => Reply
}

/** The store itself, or one of its namespaces. */
interface KeySpace {
  readonly values: Values
  readonly prefix: string
}

/**
 * Exposes a store to Elixir and Erlang, through a GenServer registered under the store's name and through a module of
 * the same name for `:erpc`.
 *
 * | request | reply |
 * |---|---|
 * | `{get, Key}` | `{ok, Value}`, or `error` if there is none |
 * | `{entry, Key}` | `{ok, Value, Version}`, or `error` |
 * | `{has, Key}` | a boolean |
 * | `keys`, `{keys, Prefix}` | `{ok, [Key]}` |
 * | `{put, Key, Value}`, `{put, Key, Value, Options}` | `{ok, Version}`; options are `ttl` (milliseconds or `keep`), `stale`, `expected`, `durability` and `timeout`, as a map or a list of pairs |
 * | `{increment, Key}`, `{increment, Key, By}`, `{increment, Key, By, Options}` | `{ok, Sum}`; same options as `put`, except `expected` |
 * | `{expire, Key, Ttl}` | `{ok, Boolean}`: whether there was a value; `Ttl` is milliseconds or `infinity` |
 * | `{delete, Key}` | `{ok, Boolean}`: whether there was a value |
 * | `{call, Name, Args}` | `{ok, Result}` of a distributed function |
 * | `{watch, Key}`, `{watch, {prefix, Prefix}}`, `watch` | `{ok, Watch}`, where `Watch` is a pid. It sends `{tsunagi_store, Watch, Event}` to the caller. The event is `{put, Key, Value, Version}` for each existing value, then `synced`, and then `{put, …}` or `{delete, Key, Version}` for each change |
 * | `{unwatch, Watch}` | `ok` |
 * | `{namespace, [Name], Request}` | the reply to `Request` within these nested namespaces |
 * | `{consistent, Request}` | the reply to `Request`, once this node has every write that was acknowledged before it |
 *
 * A failed request gets `{error, {Code, Message}}`. The code is an atom such as `'ERR_NO_LOADER'`, or
 * `'ERR_RPC_EXCEPTION'` if a distributed function threw.
 *
 * Watches, namespaces and consistent reads are available only through the GenServer. A watch exits when its caller
 * exits or the store closes, and callers can monitor it.
 */
export class StoreServer {
  readonly #root: KeySpace
  readonly #functions: FunctionsImpl
  readonly #host: LocalNode
  readonly #core: StoreCore
  /** Decodes the values in replies. The store's options describe what JavaScript sees, so they do not apply. */
  readonly #replyTerms: TermOptions
  readonly #handlers: ReadonlyMap<string, RequestHandler<Term[]>>
  readonly #service: ServiceProcess
  readonly #exposure: AsyncDisposable
  /** The open watches, by pid key. */
  readonly #watches = new Set<string>()
  readonly #closing = new AbortController()

  /** @throws TsunagiError `ERR_NAME_TAKEN` */
  constructor(values: Values, functions: FunctionsImpl, host: LocalNode, core: StoreCore) {
    const { name, terms } = core.options
    this.#root = { values, prefix: '' }
    this.#functions = functions
    this.#host = host
    this.#core = core
    // A link with `keys: 'strings'` would convert an object's keys, but not a `Map`'s.
    const maps = internalsOf(host).terms.keys === 'strings' ? 'map' : 'auto'
    this.#replyTerms = withTypes({ ...UNCONVERTED, maps, [KEEPS_UNDEFINED_ATOMS]: true }, typesOf(terms))
    this.#handlers = this.#guardedHandlers(this.#root)

    // Each watch adds a listener.
    setMaxListeners(0, this.#closing.signal)
    this.#service = internalsOf(host).serve(name, UNCONVERTED, () => {})
    this.#service.about = 'a store'
    this.#service.callHandler = (request, from) => this.#handleCall(request, from)

    try {
      this.#exposure = host.expose(name, Object.fromEntries(this.#handlers), { terms: UNCONVERTED })
    } catch (error) {
      this.#service.end(atom('normal'))
      throw error
    }
  }

  get pid(): Pid {
    return this.#service.pid
  }

  close(): void {
    this.#closing.abort()
    void this.#exposure[Symbol.asyncDispose]()
    this.#service.end(atom('shutdown'))
  }

  #handleCall(request: Term, from: From, space = this.#root): Term | typeof noReply {
    const [name, ...args] = isTuple(request) ? request : [request]
    const isRoot = space === this.#root
    if (name === NAMESPACE && args.length === 2 && isRoot) return this.#handleInNamespace(args[0], args[1], from)
    if (name === CONSISTENT && args.length === 1 && isRoot) return this.#handleConsistently(args[0], from)
    if (name === WATCH && args.length <= 1) return this.#watch(space, args[0], from)
    if (name === UNWATCH && args.length === 1) return this.#unwatch(args[0])
    if (name === BACKUP && args.length === 0 && isRoot) return this.#backup(from)

    const handlers = isRoot ? this.#handlers : this.#guardedHandlers(space)
    const known = isAtom(name) ? handlers.get(name.name) : undefined
    if (!known?.arity.includes(args.length)) return BAD_REQUEST

    const answer = known.call(...args)
    if (!(answer instanceof Promise)) return answer
    void answer.then((answer) => this.#reply(from, answer))
    return noReply
  }

  #handleConsistently(request: Term, from: From): typeof noReply {
    void this.#core
      .catchUp()
      .then(() => this.#handleCall(request, from))
      .catch(errorReply)
      .then((answer) => answer !== noReply && this.#reply(from, answer))
    return noReply
  }

  #handleInNamespace(names: Term, request: Term, from: From): Term | typeof noReply {
    if (!isList(names)) return BAD_REQUEST
    let { values, prefix } = this.#root
    try {
      for (const name of names as readonly string[]) {
        values = values.namespace(name)
        prefix = namespacePrefix(prefix, name)
      }
    } catch (error) {
      return errorReply(error)
    }
    return this.#handleCall(request, from, { values, prefix })
  }

  #guardedHandlers(space: KeySpace): ReadonlyMap<string, RequestHandler<Term[]>> {
    return new Map(
      Object.entries(this.#createHandlers(space)).map(([request, { arity, call }]) => [
        request,
        { arity, call: (...args) => this.#run(request, () => call(...(this.#convert(request, args) as never[]))) },
      ]),
    )
  }

  /** Builds the request handlers. Argument validation is left to the store. */
  #createHandlers(space: KeySpace): Record<string, RequestHandler<never[]>> {
    const { values } = space
    return {
      get: { arity: [1], call: (key: Key) => this.#entry(space, key, (value) => envelope(OK, value)) },
      entry: {
        arity: [1],
        call: (key: Key) => this.#entry(space, key, (value, version) => envelope(OK, value, version.toString())),
      },
      has: {
        arity: [1],
        call: (key: Key) => {
          const text = keyText(space.prefix, key)
          return (!this.#isRemote && this.#core.liveNow(text) !== undefined) || this.#core.read(text).then(Boolean)
        },
      },
      keys: {
        arity: [0, 1],
        call: (prefix: Term = '') => {
          if (typeof prefix !== 'string') return BAD_REQUEST
          return this.#isRemote || !this.#core.gate.isOpen
            ? this.#scanKeys(space, prefix)
            : tuple(OK, [...values.keys({ prefix })])
        },
      },
      put: {
        arity: [2, 3],
        call: async (key: Key, value: Term, options: Term) =>
          tuple(OK, (await values.put(key, value, putOptions(options))).toString()),
      },
      increment: {
        arity: [1, 2, 3],
        call: async (key: Key, by: number | undefined, options: Term) =>
          tuple(OK, await values.increment(key, by, putOptions(options) as IncrementOptions)),
      },
      expire: {
        arity: [2],
        call: async (key: Key, ttl: Term) =>
          tuple(OK, await values.expire(key, ttl === atom('infinity') ? Number.POSITIVE_INFINITY : (ttl as number))),
      },
      delete: { arity: [1], call: async (key: Key) => tuple(OK, await values.delete(key)) },
      call: {
        arity: [2],
        call: async (name: Atom | string, args: Term) => {
          if (!isList(args)) throw invalidOption('args: expected a list of arguments')
          return envelope(OK, (await this.#functions.run(isAtom(name) ? name.name : name, args)) as Term)
        },
      },
    }
  }

  /** Never throws or rejects. */
  #run(request: string, call: () => Reply): Reply {
    const answer = (): Reply => {
      const { access, name } = this.#core.options
      try {
        if (access === 'read' && WRITES.has(request)) {
          throw new TsunagiError('ERR_UNSUPPORTED', `the store ${name} is read-only for Elixir and Erlang`)
        }
        const answer = call()
        return answer instanceof Promise ? answer.catch(errorReply) : answer
      } catch (error) {
        return errorReply(error)
      }
    }

    const { opening } = this.#core
    return opening === undefined ? answer() : opening({}).then(answer, errorReply)
  }

  /** With `keep: 'none'`, reads are asynchronous. */
  get #isRemote(): boolean {
    return this.#core.remote !== undefined
  }

  async #scanKeys(space: KeySpace, prefix: string): Promise<Term> {
    const keys: string[] = []
    for await (const [key] of scanNamespace(this.#core, space.prefix, { prefix }, false)) keys.push(key)
    return tuple(OK, keys)
  }

  #entry(space: KeySpace, key: Key, reply: (value: Term, version: Version) => Term): Reply {
    const text = keyText(space.prefix, key)
    const answer = (entry: Entry | undefined): Term =>
      entry === undefined ? ERROR : reply(decode(entry.bytes, this.#replyTerms), entry.version)

    // This node may still be loading the store or, depending on `keep`, have to fetch the value.
    const local = this.#isRemote ? undefined : this.#core.liveNow(text)
    return local !== undefined && local.missingBytes === undefined ? answer(local) : this.#core.read(text).then(answer)
  }

  /**
   * Prepares a request's arguments. A value to store is encoded here, so that the store's options cannot change it. The
   * other arguments are for JavaScript code, which expects those options.
   */
  #convert(request: string, args: readonly Term[]): Term[] {
    const { terms } = this.#core.options
    return args.map((given, i) => {
      const isValue = request === 'put' && i === 1
      const arg = isValue ? withUndefinedAtoms(given) : given
      if (typeof arg !== 'object') return arg
      const bytes = encodeValue(arg, this.#replyTerms, false)
      return isValue ? verbatim(bytes.subarray(1)) : decode(bytes, { ...terms, atoms: 'atoms' })
    })
  }

  /** Sends a reply, or an error if the value cannot be encoded for the caller's node. */
  #reply(from: From, answer: Term): void {
    try {
      from.reply(answer)
    } catch (error) {
      from.reply(errorReply(error))
    }
  }

  /** @param what a key, `{prefix, Prefix}`, or undefined to watch all keys */
  #watch(space: KeySpace, what: Term, from: From): Term {
    const { signal } = this.#closing
    let events: StoreWatch
    try {
      if (this.#watches.size >= MAX_WATCHES) {
        throw new TsunagiError('ERR_LIMIT', `the limit of ${MAX_WATCHES} watches has been reached`)
      }
      if (this.#core.failure !== undefined) throw this.#core.failure
      const isPrefix = isTuple(what) && what.length === 2 && what[0] === atom('prefix')
      const prefix = isPrefix ? (what[1] as string) : ''
      const isKey = what !== undefined && !isPrefix
      events = isKey ? space.values.watch(what as Key, { signal }) : space.values.watch({ prefix, signal })
    } catch (error) {
      return errorReply(error)
    }

    const watch = events as StoreWatchImpl
    watch.readValue = (entry) => this.#watchedValue(entry)
    const forward = async (self: Process): Promise<void> => {
      self.monitor(from.pid)
      // The watcher's only message is the monitor's DOWN, which arrives when the caller exits.
      const end = (): void => void events.return()
      void self.receive().then(end, end)
      try {
        for await (const event of events) await this.#send(self, from.pid, eventTerm(event))
      } finally {
        events.close()
        this.#watches.delete(self.pid.key)
      }
    }

    const watcher = this.#host.spawn(forward, { terms: UNCONVERTED })
    this.#watches.add(watcher.key)
    return tuple(OK, watcher)
  }

  /** Starts a session for `tsunagi store export` or `import`. */
  #backup(from: From): typeof noReply {
    void import('./backup/backup-server.ts')
      .then(({ serveBackup }) => serveBackup(this.#core, this.#functions, this.#host, from.pid))
      .then((session) => tuple(OK, session), errorReply)
      .then((reply) => from.reply(reply))
    return noReply
  }

  #unwatch(watcher: Term): Term {
    if (watcher instanceof Pid && this.#watches.has(watcher.key)) this.#host.exit(watcher, atom('shutdown'))
    return OK
  }

  async #send(self: Process, to: Pid, event: Term): Promise<void> {
    if (self.send(to, tuple(atom('tsunagi_store'), self.pid, event))) return
    await this.#host.drained(to.node, { signal: self.signal, timeout: Number.POSITIVE_INFINITY })
  }

  #watchedValue({ bytes }: Entry): Term {
    try {
      return decode(bytes, this.#replyTerms)
    } catch {
      // This node cannot restore one of the value's types, but it can pass the value on.
      return decode(bytes, withTypes(this.#replyTerms, undefined))
    }
  }
}

function eventTerm(event: WatchEvent): Term {
  if (event.type === 'synced') return atom('synced')
  const version = event.version.toString()
  if (event.type === 'delete') return tuple(atom('delete'), event.key, version)
  return envelope(atom('put'), event.key, event.value, version)
}

/** Builds the reply to a failed request. Any error other than a TsunagiError comes from a distributed function. */
function errorReply(error: unknown): Term {
  const code: ErrorCode = error instanceof TsunagiError ? error.code : 'ERR_RPC_EXCEPTION'
  const message = error instanceof TsunagiError ? error.message : errorMessageWithName(error)
  return tuple(ERROR, tuple(atom(code), message.toWellFormed()))
}

function invalidOption(message: string): TsunagiError {
  return new TsunagiError('ERR_INVALID_OPTION', message)
}

/** Parses `#{ttl => 1000}` or `[{ttl, 1000}]`. `put` rejects unknown options. */
function putOptions(given: Term): PutOptions {
  const options = Object.fromEntries(parseOptionPairs(given))
  const { durability, expected, ...rest } = options
  return {
    ...rest,
    ...(rest.ttl === atom('keep') ? { ttl: 'keep' } : {}),
    ...(rest.ttl === atom('infinity') ? { ttl: Number.POSITIVE_INFINITY } : {}),
    ...(durability === undefined ? {} : { durability: (atomName(durability) ?? durability) as Durability }),
    ...('expected' in options && { expected: parseExpected(expected) }),
  } as PutOptions
}

function parseOptionPairs(given: Term): [string, Term][] {
  if (given === undefined) return []
  const pairs: Iterable<unknown> = isList(given) ? given : isMapLike(given) ? entries(given) : [undefined]
  return Array.from(pairs, (pair) => {
    const [name, value] = isTuple(pair) || Array.isArray(pair) ? (pair as readonly Term[]) : []
    if (!isAtom(name)) throw invalidOption('options: expected a map or a list of pairs, such as [{ttl, 1000}]')
    return [name.name, value]
  })
}

function parseExpected(given: Term): Version | 'absent' {
  if (given === atom('absent')) return 'absent'
  const version = typeof given === 'string' ? Version.parse(given) : undefined
  if (version === undefined) throw invalidOption('expected: a version from an earlier reply, or absent')
  return version
}
