import { OptionError, TsunagiError } from '../../../base/errors.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { integer, rejectUnknownOptions } from '../../../base/options.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import { ErlangError } from '../../process/exit-reason.ts'
import type { Process } from '../../process/process.ts'
import { atomName } from '../../term/atom.ts'
import { type Atom, atom, isAtom, type OwnTermOptions, Pid, type Term } from '../../term/index.ts'
import { checkTermOptions, isList } from '../../term/term.ts'
import { isPlainObject } from '../../term/type-guards.ts'
import { checkSchemas, type SchemaPair, validateArgs, validateResult } from './schema.ts'

/** The `this` of an exposed function: its caller and the process it runs in. */
export interface CallContext {
  /** The calling node, as established by the connection that the request arrived on. */
  readonly caller: string
  /** The calling process. A cast through `rex` has no sender, so this is then the local `rex` process. */
  readonly from: Pid
  /** The process the function runs in. */
  readonly self: Process
  /**
   * Aborts when the process is killed, or when the result is no longer needed because the caller gave up, exited or
   * disconnected.
   */
  readonly signal: AbortSignal
}

/**
 * A function that peers may call. Its result, or the value that its promise resolves to, must be a term.
 *
 * Anything it throws reaches the caller as an Erlang exception: an `ErlangError` as `error` with its reason, any other
 * `Error` as `error` with `{Name, Message}`, an `ExitError` (as thrown by `self.exit(reason)`) as `exit`, and any other
 * value, such as in `throw atom('not_found')`, as `throw`.
 */
// biome-ignore lint/suspicious/noExplicitAny: peers can send any terms; the function declares those it expects.
export type ExposedFunction = (this: CallContext, ...args: any[]) => unknown

/** A function with explicit arity, for default and rest parameters, which `fn.length` does not count. */
export interface ExposedWithArity {
  /** The number of arguments, or a list of the accepted numbers. */
  readonly arity: number | readonly number[]
  readonly call: ExposedFunction
}

/** Functions, keyed by the names that peers call them by. Only own enumerable properties are exposed. */
export type ExposedFunctions = Readonly<Record<string, ExposedFunction | ExposedWithArity>>

/**
 * Options for `node.expose(module, functions)`, which serves Erlang-style calls. Between Node.js processes, prefer
 * `node.expose({ name: object })`, which takes `ExposeModulesOptions`.
 */
export interface ExposeOptions {
  /** Overrides the node's term options for the arguments and results of these functions. */
  readonly terms?: OwnTermOptions | undefined
  /**
   * Standard Schemas by function name, for the list of arguments and for the result. They are checked on this node,
   * whoever calls, and the values that they return replace the original ones.
   */
  readonly schemas?: Readonly<Record<string, SchemaPair>> | undefined
}

/** A handle to exposed functions. They stay exposed until it is closed. */
export interface Exposure extends AsyncDisposable {
  readonly module: string
  /**
   * Stops exposing the functions: new calls fail, because the functions are undefined. Running calls continue.
   * Idempotent.
   */
  close(): Promise<void>
}

/** An exposed function. */
export interface ExposedEntry {
  readonly call: ExposedFunction
  readonly terms: OwnTermOptions | undefined
}

/** The key of a function that accepts any number of arguments. */
const ANY_ARITY = -1

/** The functions of a node that peers may call, by module, name and arity. Peers cannot call anything else. */
export class ExposedRegistry {
  readonly #entries = new Map<string, Map<string, Map<number, ExposedEntry>>>()

  /** The names of the exposed modules. */
  get modules(): string[] {
    return [...this.#entries.keys()]
  }

  /**
   * Exposes functions under a module's name.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` when one of them is already exposed, in which case none is added;
   *   OptionError
   */
  expose(module: string, functions: ExposedFunctions, options: ExposeOptions = {}): Exposure {
    checkAtom(module, 'module')
    rejectUnknownOptions(options, ['terms', 'schemas'])
    checkTermOptions(options.terms, 'terms.')
    if (typeof functions !== 'object' || functions === null) {
      throw new OptionError('functions', functions, 'an object of functions')
    }
    if (Object.keys(functions).length === 0 && !isPlainObject(functions)) {
      throw new OptionError('functions', functions, 'functions as own properties; methods of a class are not exposed')
    }

    const { terms } = options
    const schemas = checkSchemas(options.schemas)
    rejectUnknownOptions(options.schemas ?? {}, Object.keys(functions), 'schemas.')

    const added: [name: string, arity: number, entry: ExposedEntry][] = []
    for (const [name, given] of Object.entries(functions)) {
      checkAtom(name, 'functions')
      const { call, arities } = normalizeFunction(given, `functions.${name}`)
      const entry = { call: withSchemas(call, schemas.get(name), module, name), terms }
      for (const arity of arities) added.push([name, arity, entry])
    }

    for (const [name, arity] of added) {
      const taken = this.#findArities(module, name)
      if (taken?.has(arity) === true || taken?.has(ANY_ARITY) === true) {
        throw new TsunagiError('ERR_NAME_TAKEN', `${module}:${name}/${arity} is already exposed`)
      }
    }

    for (const [name, arity, entry] of added) this.#add(module, name, arity, entry)
    const close = async (): Promise<void> => {
      for (const [name, arity] of added.splice(0)) this.#remove(module, name, arity)
    }
    return { module, close, [Symbol.asyncDispose]: close }
  }

  /**
   * Exposes functions that accept any number of arguments, until the returned function is called. The module must not
   * be exposed yet.
   */
  exposeVariadic(module: string, functions: ReadonlyMap<string, ExposedFunction>, terms?: OwnTermOptions): () => void {
    for (const [name, call] of functions) this.#add(module, name, ANY_ARITY, { call, terms })
    return () => {
      for (const name of functions.keys()) this.#remove(module, name, ANY_ARITY)
    }
  }

  /** Whether any function is exposed under this module name. */
  hasModule(module: Term): boolean {
    const name = atomName(module)
    return name !== undefined && this.#entries.has(name)
  }

  /** The function that peers call by this name; undefined when there is none. */
  find(module: Term, name: Term, arity: number): ExposedEntry | undefined {
    const arities = this.#findArities(atomName(module), atomName(name))
    return arities?.get(arity) ?? arities?.get(ANY_ARITY)
  }

  /** The numbers of arguments with which a function is exposed. */
  aritiesOf(module: Term, name: Term): number[] {
    return [...(this.#findArities(atomName(module), atomName(name))?.keys() ?? [])]
  }

  #findArities(module: string | undefined, name: string | undefined): Map<number, ExposedEntry> | undefined {
    return module === undefined || name === undefined ? undefined : this.#entries.get(module)?.get(name)
  }

  #add(module: string, name: string, arity: number, entry: ExposedEntry): void {
    const functions = getOrAdd(this.#entries, module, () => new Map<string, Map<number, ExposedEntry>>())
    const arities = getOrAdd(functions, name, () => new Map<number, ExposedEntry>())
    arities.set(arity, entry)
  }

  #remove(module: string, name: string, arity: number): void {
    const functions = this.#entries.get(module)
    const arities = functions?.get(name)
    arities?.delete(arity)
    if (arities?.size === 0) functions?.delete(name)
    if (functions?.size === 0) this.#entries.delete(module)
  }
}

/** Erlang's limit on the number of parameters. */
const checkArity = integer(0, 255, 'a number of arguments')

function normalizeFunction(given: unknown, option: string): { call: ExposedFunction; arities: readonly number[] } {
  if (typeof given === 'function') return { call: given as ExposedFunction, arities: [given.length] }
  const { arity, call } = (given ?? {}) as Partial<ExposedWithArity>
  if (typeof call !== 'function' || arity === undefined) {
    throw new OptionError(option, given, 'a function, or { arity, call }')
  }

  rejectUnknownOptions(given as object, ['arity', 'call'], `${option}.`)
  const arities = typeof arity === 'number' ? [arity] : arity
  if (!Array.isArray(arities) || arities.length === 0) {
    throw new OptionError(`${option}.arity`, arity, 'a number of arguments, or a list of them')
  }
  return { call, arities: [...new Set(arities.map((each: unknown) => checkArity(each, `${option}.arity`)))] }
}

function withSchemas(
  call: ExposedFunction,
  schemas: SchemaPair | undefined,
  module: string,
  name: string,
): ExposedFunction {
  if (schemas === undefined) return call
  const where = `${module}:${name}`
  return async function (...given) {
    const args = await validateArgs(schemas, given, where, name)
    return await validateResult(schemas, await call.call(this, ...args), where)
  }
}

/** Checks the name of a module or function. */
export function checkAtom(name: unknown, option: string): string {
  if (typeof name !== 'string' || name === '') throw new OptionError(option, name, 'a name')
  atom(name)
  return name
}

/** The kinds of peers that a node can list. */
const NODE_KINDS = ['visible', 'hidden', 'connected', 'known'] as const

/**
 * Exposes the functions that every node has: `erlang:nodes/0,1`, which `tsunagi nodes`, `erl_call` and nodes
 * discovering their peers call, and `net_kernel:get_net_ticktime/0`, which must return the same value in the whole
 * cluster.
 *
 * @param netTickTime in milliseconds
 * @param nodes returns this node's peers of the given kind
 */
export function exposeBuiltins(
  exposed: ExposedRegistry,
  netTickTime: number,
  nodes: (kind: (typeof NODE_KINDS)[number]) => readonly string[],
): void {
  exposed.expose('erlang', { nodes: nodeListFunction(NODE_KINDS, nodes) }, { terms: {} })
  // In whole seconds, as in OTP.
  const seconds = Number.isFinite(netTickTime) ? Math.floor(netTickTime / 1000) : atom('ignored')
  exposed.expose('net_kernel', { get_net_ticktime: () => seconds })
}

/**
 * The functions that BEAM code calls through `erpc` to look up another node's name, peers and processes. They have their
 * own registry, so that an application can expose the same names.
 */
export function lookupFunctions(core: NodeCore): ExposedRegistry {
  const { processes, self } = core
  const isAlive = (pid: Term): boolean => {
    if (!(pid instanceof Pid) || pid.nodeAtom !== self) throw new ErlangError(atom('badarg'))
    return processes.isAlive(pid)
  }
  const whereis = (name: Term): Pid | undefined => {
    // These values stand for atoms, but no process can be registered under them.
    if (name === null || name === undefined || typeof name === 'boolean') return undefined
    if (!isAtom(name)) throw new ErlangError(atom('badarg'))
    return processes.whereis(name)
  }
  const whereisOrNil = (name: Term): Pid | null => whereis(name) ?? null
  const whereisOrUndefined = (name: Term): Pid | Atom => whereis(name) ?? atom('undefined')
  const node = (): Atom => self
  const list = nodeListFunction([...NODE_KINDS, 'this'], (kind) => (kind === 'this' ? [self.name] : core.nodes(kind)))

  const registry = new ExposedRegistry()
  const options = { terms: {} }
  registry.expose('erlang', { is_process_alive: isAlive, whereis: whereisOrUndefined, node }, options)
  registry.expose('Elixir.Node', { self: node, list }, options)
  registry.expose('Elixir.Process', { 'alive?': isAlive, whereis: whereisOrNil }, options)
  registry.expose('Elixir.GenServer', { whereis: (to: Term) => (to instanceof Pid ? to : whereisOrNil(to)) }, options)
  return registry
}

/** A function like `erlang:nodes/0,1`, which takes one of `kinds` or a list of them, and defaults to `visible`. */
function nodeListFunction<Kind extends string>(
  kinds: readonly Kind[],
  nodes: (kind: Kind) => readonly string[],
): ExposedWithArity {
  const parseKind = (given: Term): Kind => {
    const kind = kinds.find((known) => isAtom(given) && given.name === known)
    if (kind === undefined) throw new ErlangError(atom('badarg'))
    return kind
  }
  const call = (...args: readonly Term[]): Term => {
    const given = args.length === 0 ? atom('visible') : args[0]
    const wanted: readonly Term[] = isList(given) ? given : [given]
    return [...new Set(wanted.map(parseKind).flatMap(nodes))].map((node) => atom(node))
  }
  return { arity: [0, 1], call }
}
