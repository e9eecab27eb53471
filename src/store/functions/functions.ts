import { hasCode, OptionError } from '../../base/errors.ts'
import { getOrAdd, setLatest } from '../../base/maps.ts'
import { oneOf, rejectUnknownOptions } from '../../base/options.ts'
import { WAIT_OPTIONS, withTimeout } from '../../base/wait.ts'
import { submitAbortable } from '../engine/aborted-writes.ts'
import type { Applied, Change, Delete, Put, StoreEngine } from '../engine/engine.ts'
import { FUNCTION_PREFIX } from '../engine/function-keys.ts'
import { isConflict } from '../engine/store-error.ts'
import type { CompiledFunction } from './compile.ts'
import {
  definitionTerm,
  describeFunction,
  type FunctionDefinition,
  FunctionError,
  isFunctionName,
  isVersion,
  readDefinition,
  staleVersionError,
} from './definition.ts'
import {
  type FunctionContext,
  type FunctionInfo,
  FunctionLibrary,
  type FunctionOptions,
  type RunOptions,
  resolveFunctionOptions,
} from './function-library.ts'

/** A function value that can be distributed. */
export type Distributable<A extends readonly unknown[] = never[], R = unknown> = (...args: A) => R

/** A function with a version, for `define`. */
export interface VersionedSource<F = Distributable> {
  /** A function, or the JavaScript source of a function expression. */
  readonly source: F | string
  /**
   * A non-negative integer. `define` rejects a lower version than the current one. Without versions, the last definition wins.
   */
  readonly version?: number | undefined
}

const RUN_OPTIONS = [...WAIT_OPTIONS, 'isolate']

/** Options for waiting until a definition takes effect. */
export interface DefineOptions {
  /** Timeout in milliseconds. Defaults to the store's write timeout. */
  readonly timeout?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** The maximum number of attempts to define a versioned function while other nodes are defining it concurrently. */
const MAX_DEFINE_ATTEMPTS = 20

/** Bounds the memory of a program that generates a new source for each call. */
const MAX_SOURCES_PER_NAME = 100

/** The default time to wait for another node's definition to arrive. */
const DEFINITION_TIMEOUT_MS = 10_000

/**
 * The distributed functions of a store on one node. `store.define`, `call` and `run` are shortcuts for its methods.
 * Without the `functions` option, the feature is disabled: the node does not compile other nodes' definitions, and all
 * methods reject with `ERR_FUNCTION_REFUSED`.
 */
export interface Functions {
  /** The number of keys that functions have in the engine. */
  readonly size: number

  /**
   * Defines or replaces a function on every node that accepts functions from this one. Prefer the shorter
   * `store.define`, which does the same.
   *
   * @throws FunctionError `ERR_FUNCTION_SOURCE` with every problem in the source; `ERR_FUNCTION_REFUSED` if the loader
   *   does not accept the function or has a newer version
   */
  define(name: string, given: Distributable | string | VersionedSource, options?: DefineOptions): Promise<FunctionInfo>

  /**
   * Runs the function that `make` returns on this node. If the name is not defined yet, that function is defined on all
   * nodes first. An existing definition is never replaced, and never runs instead of the caller's function. `make`
   * runs on every call. `timeout` applies to the definition, and then to the run. Prefer the shorter `store.call`,
   * which does the same.
   *
   * @throws the same errors as {@link define} and {@link run}
   */
  call<A extends unknown[], R>(
    name: string,
    args: A,
    make: () => Distributable<A, R> | string | Promise<Distributable<A, R> | string>,
    options?: RunOptions,
  ): Promise<Awaited<R>>

  /**
   * Runs a function on this node. Prefer the shorter `store.run`, which does the same.
   *
   * Without a worker thread, the arguments and the result are passed by reference, and an `async` function keeps
   * running after a timeout or an abort. In a worker thread, they are copied as terms, and a timeout or an abort
   * terminates the thread.
   *
   * @throws any error from the function; FunctionError `ERR_FUNCTION_MISSING`, `ERR_FUNCTION_REFUSED`,
   *   `ERR_FUNCTION_SOURCE`, `ERR_FUNCTION_ENDED`; EncodeError if a worker is used and an argument or the result cannot
   *   be encoded; TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`
   */
  run(name: string, args: readonly unknown[], options?: RunOptions): Promise<unknown>

  /**
   * Returns the current version of a function for direct, synchronous calls, for example in a hot loop. Returns
   * undefined if the function is missing or runs in a worker thread.
   */
  local(name: string): CompiledFunction | undefined

  /**
   * Removes a function on all nodes. Running calls continue. Returns whether it existed.
   *
   * @throws FunctionError `ERR_FUNCTION_REFUSED` if the loader does not list this node in `functions.from`
   */
  remove(name: string, options?: DefineOptions): Promise<boolean>

  /** Whether a function of this name is defined. */
  has(name: string): boolean

  /** All functions, with their state on this node. */
  list(): FunctionInfo[]
}

export class FunctionsImpl implements Functions {
  readonly #context: FunctionContext
  /** The nodes from which functions are accepted, or undefined if functions are disabled. */
  readonly #from: ReadonlySet<string> | undefined
  readonly #library: FunctionLibrary
  /** Replicates the definitions. */
  #engine!: StoreEngine
  /** The engine keys that hold function definitions. */
  readonly #keys = new Set<string>()
  /** The engine has not read its directory yet, which may contain definitions. */
  #awaitsDirectory = false
  /** The checked functions of `call`, by name and then by source. */
  readonly #made = new Map<string, Map<string, FunctionDefinition>>()

  constructor(options: FunctionOptions | undefined, context: FunctionContext) {
    const resolved = resolveFunctionOptions(options ?? { from: [] })
    this.#context = context
    this.#from = options === undefined ? undefined : resolved.from
    this.#library = new FunctionLibrary(resolved, context)
  }

  async define(
    name: string,
    given: Distributable | string | VersionedSource,
    options: DefineOptions = {},
  ): Promise<FunctionInfo> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const definition = await this.#definition(name, given)
    if (definition.version === undefined) await this.#submit(toPut(definition), options)
    else await this.#replaceOlder(definition, options)

    await this.#library.settled(name)
    const info = this.#library.list().find((info) => info.name === name)
    if (info === undefined) throw missing(name)
    if (info.error !== undefined) throw info.error
    return info
  }

  async call<A extends unknown[], R>(
    name: string,
    args: A,
    make: () => Distributable<A, R> | string | Promise<Distributable<A, R> | string>,
    options?: RunOptions,
  ): Promise<Awaited<R>> {
    checkRunOptions(options)
    this.#rejectIfSplit()
    if (this.#mayBeInTransit(name) && this.#engine.session !== undefined) await this.#catchUp(options)
    const own = await this.#make(name, make)
    if (this.#library.definition(name) === undefined) {
      await this.#add(own, options)
      await this.#library.settled(name)
    }
    return (await this.#library.runOwn(own, args, options)) as Awaited<R>
  }

  /** Only its result tells what a factory makes, because it may be a closure such as `() => fn`. */
  async #make(name: string, make: () => unknown): Promise<FunctionDefinition> {
    this.#assertEnabled(name)
    if (typeof make !== 'function') throw new OptionError('make', make, 'a function that returns the function to run')

    const given = (await make()) as Distributable | string
    if (typeof given !== 'string' && typeof given !== 'function') return this.#definition(name, given)

    const source = typeof given === 'string' ? given : Function.prototype.toString.call(given)
    const made = getOrAdd(this.#made, name, () => new Map<string, FunctionDefinition>())
    const definition = made.get(source) ?? (await this.#definition(name, given))
    setLatest(made, source, definition, MAX_SOURCES_PER_NAME)
    return definition
  }

  async run(name: string, args: readonly unknown[], options?: RunOptions): Promise<unknown> {
    checkRunOptions(options)
    this.#rejectIfSplit()
    const run = (): Promise<unknown> => this.#library.run(name, args, options)
    return this.#mayBeInTransit(name) ? this.#catchUp(options).then(run) : run()
  }

  local(name: string): CompiledFunction | undefined {
    this.#rejectIfSplit()
    this.#loadDirectory()
    return this.#library.local(name)
  }

  async remove(name: string, options: DefineOptions = {}): Promise<boolean> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    this.#assertEnabled(name)
    return (await this.#submit({ kind: 'delete', key: functionKey(name) }, options)).changed[0] === true
  }

  has(name: string): boolean {
    this.#loadDirectory()
    return this.#library.definition(name) !== undefined
  }

  list(): FunctionInfo[] {
    this.#loadDirectory()
    return this.#library.list()
  }

  /**
   * Validates a function definition on the loader before the write is sequenced.
   *
   * @param peer the node that sent the definition over its connection, or this node
   * @throws FunctionError `ERR_FUNCTION_REFUSED`, `ERR_FUNCTION_SOURCE`
   */
  async admit(definition: FunctionDefinition, peer: string): Promise<void> {
    const { name, submitter, source, hash } = definition
    if (submitter !== peer) throw refused(name, `${peer} sent it in the name of ${submitter}`)
    const refusal = this.#refusal(definition, peer)
    if (refusal !== undefined) throw refusal
    const checked = (await this.#library.checker()).check(source, name)
    if (checked.source !== source || checked.hash !== hash) throw refused(name, 'its hash does not match its source')
    // Check the version last, because a newer one may have been installed during the `await`.
    const stale = staleVersionError(this.#library.definition(name), definition)
    if (stale !== undefined) throw stale
  }

  /**
   * Called on the loader before it orders the removal of a function.
   *
   * @throws FunctionError `ERR_FUNCTION_REFUSED`
   */
  admitRemoval(name: string, peer: string): void {
    const refusal = this.#refusal({ name, submitter: peer }, peer)
    if (refusal !== undefined) throw refusal
  }

  /** Whether this node accepts functions from `peer`, which must be listed in `functions.from` or be this node. */
  trusts(peer: string): boolean {
    return this.#from !== undefined && (peer === this.#context.self || this.#from.has(peer))
  }

  /**
   * Installs a definition that the loader has ordered. Both the submitter and `peer`, the node that delivered it, must
   * be trusted, because `peer` could claim any submitter. Never throws.
   */
  install(definition: FunctionDefinition, peer: string): void {
    // A node with functions disabled does not need to warn about other nodes' definitions.
    this.#library.install(definition, this.#refusal(definition, peer), this.#from === undefined ? 'debug' : 'warn')
  }

  /** Uninstalls a function after an ordered removal. `peer` is as for {@link Functions.install}. */
  uninstall(name: string, peer: string): void {
    if (this.trusts(peer) && this.#library.uninstall(name)) this.#made.delete(name)
  }

  /** Terminates all worker threads. Idempotent. */
  close(): Promise<void> {
    return this.#library.close()
  }

  get size(): number {
    return this.#keys.size
  }

  /**
   * Called when the engine is open. Definitions loaded from disk are treated as delivered by this node, but their
   * submitters must still be trusted.
   */
  attach(engine: StoreEngine): void {
    this.#engine = engine
    for (const [key, entry] of engine.entries()) this.changed({ key, entry, source: this.#context.self })

    const { opening } = engine
    this.#awaitsDirectory = opening !== undefined && this.#from !== undefined
    // This runs before any peer message is handled, so a received definition is never mistaken for one from disk.
    if (this.#awaitsDirectory) void opening?.({ timeout: Number.POSITIVE_INFINITY }).then(() => this.#loadDirectory())
  }

  /** Installs the definitions of a directory that was being loaded in the background, finishing the load if needed. */
  #loadDirectory(): void {
    if (!this.#awaitsDirectory) return
    this.#engine.finishLoading?.()
    if (this.#engine.opening === undefined) this.attach(this.#engine)
  }

  /** The definitions of a split copy may have been replaced or removed in the history that the store has continued. */
  #rejectIfSplit(): void {
    const { failure } = this.#engine
    if (failure !== undefined) throw failure
  }

  /** A definition is acknowledged before every node has it, so the loader or the server must confirm a miss. */
  #mayBeInTransit(name: string): boolean {
    return !this.has(name) && this.#from !== undefined
  }

  async #catchUp({ timeout = DEFINITION_TIMEOUT_MS, signal }: DefineOptions = {}): Promise<void> {
    const limits = { timeout, clock: this.#context.clock, signal }
    await withTimeout(limits, 'the definitions did not arrive', async (limit) => {
      await this.#engine.ready({ timeout: Number.POSITIVE_INFINITY, signal: limit })
      await this.#engine.catchUp(limit)
    })
  }

  /** Handles an engine change. Returns whether the key belongs to a function. */
  changed({ key, entry, source }: Pick<Change, 'key' | 'entry' | 'source'>): boolean {
    if (!key.startsWith(FUNCTION_PREFIX)) return false
    if (entry === undefined) this.#keys.delete(key)
    else this.#keys.add(key)

    const name = functionName(key)
    const definition = readDefinition(entry?.value)
    if (definition?.name === name) this.install(definition, source)
    else this.uninstall(name, source)
    if (entry !== undefined && definition?.name !== name) {
      const message = `${describeFunction(name)}, received from ${source}, is not a valid definition`
      this.#context.logger.warn({ function: name, node: source }, message)
    }

    return true
  }

  /** See `EngineContext.admit`. */
  async admitWrite(write: Put | Delete, peer: string): Promise<void> {
    const name = functionName(write.key)
    if (write.kind === 'delete') return this.admitRemoval(name, peer)
    const definition = readDefinition(write.value)
    if (definition?.name !== name) {
      throw new FunctionError('ERR_FUNCTION_REFUSED', `${peer} sent an invalid definition of a function`)
    }
    await this.admit(definition, peer)
  }

  async #definition(name: string, given: Distributable | string | VersionedSource): Promise<FunctionDefinition> {
    if (!isFunctionName(name)) throw new OptionError('name', name, 'a name of 1 to 1024 characters')
    this.#assertEnabled(name)
    const { source, version } =
      typeof given === 'object' && given !== null ? checkVersionedSource(given) : { source: given }
    if (typeof source !== 'string' && typeof source !== 'function') {
      throw new OptionError('source', source, 'a function, or the text of a function')
    }

    const checked = (await this.#library.checker()).check(source as Distributable | string, name)
    return { name, hash: checked.hash, source: checked.source, version, submitter: this.#context.self }
  }

  /** Writes a definition or, if another node has already defined the function, waits for that definition to arrive. */
  async #add(definition: FunctionDefinition, options: DefineOptions = {}): Promise<void> {
    try {
      await this.#submit({ ...toPut(definition), expected: 'absent', isComputed: true }, options)
    } catch (error) {
      if (!isConflict(error)) throw error
      if (!this.has(definition.name)) await this.#catchUp(options)
    }
  }

  /** Writes a definition only if it is newer than the current one. */
  async #replaceOlder(definition: FunctionDefinition, options: DefineOptions): Promise<void> {
    // Every process defines its functions when it starts, which must not reload them on all other nodes.
    const isInstalled = (): boolean => {
      const { hash, version } = this.#library.definition(definition.name) ?? {}
      return version === definition.version && hash === definition.hash && !this.#library.isRefused(definition.name)
    }
    if (isInstalled()) await this.#catchUp(options)
    if (isInstalled()) return

    const put = toPut(definition)
    for (let attempt = 1; ; attempt++) {
      const entry = this.#engine.read(put.key)
      const stale = staleVersionError(readDefinition(entry?.value), definition)
      if (stale !== undefined) throw stale

      try {
        await this.#submit({ ...put, expected: entry?.version ?? 'absent' }, options)
        return
      } catch (error) {
        if (!isConflict(error) || attempt === MAX_DEFINE_ATTEMPTS) throw error
        // The loader has a newer definition, which may not have arrived here yet.
        await this.#catchUp(options)
      }
    }
  }

  /** @throws FunctionError as thrown by {@link Functions.admitWrite} on the loader */
  async #submit(write: Put | Delete, options: DefineOptions): Promise<Applied> {
    try {
      return await submitAbortable(options.signal, () => this.#engine.submit(write, options))
    } catch (error) {
      if (!hasCode(error, 'ERR_STORE_REFUSED')) throw error
      // The message names the function already.
      const { message } = error as Error
      throw new FunctionError('ERR_FUNCTION_REFUSED', message, { function: functionName(write.key), cause: error })
    }
  }

  /** The message names this node, because a loader's refusal is thrown on the node that sent the definition. */
  #refusal(
    { name, submitter }: Pick<FunctionDefinition, 'name' | 'submitter'>,
    peer: string,
  ): FunctionError | undefined {
    const { self } = this.#context
    if (this.#from === undefined) {
      const fix = 'open the store with `functions.from` there, and on every node that can become its loader'
      return refused(name, `functions are off on ${self}: ${fix}`)
    }
    const untrusted = [peer, submitter].find((node) => !this.trusts(node))
    if (untrusted === undefined) return undefined
    const fix =
      untrusted === submitter ? '' : ', and relayed it as the loader: list it, or call `define` after it has left'
    return refused(name, `${untrusted} is not in \`functions.from\` on ${self}${fix}`)
  }

  #assertEnabled(name: string): void {
    const { self } = this.#context
    if (this.#from === undefined) throw this.#refusal({ name, submitter: self }, self)
  }
}

function refused(name: string, why: string): FunctionError {
  return new FunctionError('ERR_FUNCTION_REFUSED', `${describeFunction(name)} is refused: ${why}`, { function: name })
}

function missing(name: string): FunctionError {
  return new FunctionError('ERR_FUNCTION_MISSING', `${describeFunction(name)} was removed`, { function: name })
}

function checkVersionedSource(given: VersionedSource): { source: unknown; version: number | undefined } {
  rejectUnknownOptions(given, ['source', 'version'])
  const { source, version } = given
  if (version !== undefined && !isVersion(version)) {
    throw new OptionError('version', version, 'a non-negative integer')
  }
  return { source, version }
}

function checkRunOptions(options: RunOptions | undefined): void {
  rejectUnknownOptions(options, RUN_OPTIONS)
  if (options?.isolate !== undefined) oneOf('worker')(options.isolate, 'isolate')
}

function functionKey(name: string): string {
  return FUNCTION_PREFIX + name
}

function functionName(key: string): string {
  return key.slice(FUNCTION_PREFIX.length)
}

function toPut(definition: FunctionDefinition): Put {
  return { kind: 'put', key: functionKey(definition.name), value: definitionTerm(definition) }
}
