import { isBuiltin } from 'node:module'
import { isAbsolute } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Clock } from '../../base/clock.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import type { Limits } from '../../base/limits.ts'
import type { Logger } from '../../base/logger.ts'
import {
  type Check,
  duration,
  integer,
  listOf,
  oneOf,
  type Resolved,
  required,
  resolveOptions,
  string,
  withoutNulls,
} from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { withTimeout } from '../../base/wait.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { type CheckedSource, type CompiledFunction, compile, stackFileName } from './compile.ts'
import { describeFunction, type FunctionDefinition, FunctionError } from './definition.ts'
import { FunctionThreads, type RunLimits } from './function-threads.ts'
import type { SourceChecker } from './source-checker.ts'

/** The node on which functions run. */
export interface FunctionContext {
  /** The full name of the node. */
  readonly self: string
  readonly clock: Clock
  readonly logger: Logger
  readonly limits: Pick<Limits, 'functionBytes'>
}

/** Options for calling a distributed function. */
export interface RunOptions {
  /** Timeout in milliseconds. Defaults to the store's `functions.timeout`. */
  readonly timeout?: number | undefined
  /** Cancels the call, which rejects with the signal's reason. A worker thread running the call is terminated. */
  readonly signal?: AbortSignal | undefined
  /** Runs the function in a worker thread, regardless of `functions.isolate`. */
  readonly isolate?: 'worker' | undefined
}

/** Describes a function on one node. */
export interface FunctionInfo {
  readonly name: string
  readonly version: number | undefined
  readonly hash: string
  readonly submitter: string
  /** The length of its source in characters. */
  readonly size: number
  /** The file name that stack traces show for the function. */
  readonly file: string
  /** `'refused'` means that this node will not run the function, and `error` gives the reason. */
  readonly state: 'loading' | 'ready' | 'refused'
  readonly error: FunctionError | undefined
  /** The number of calls on this node, across all versions of the function. */
  readonly calls: number
}

/** One version of a function, ready to run. */
interface Compiled {
  readonly fn: CompiledFunction
  readonly checked: CheckedSource
}

/** The state kept for one function name. */
interface Slot {
  /** The latest definition. */
  definition: FunctionDefinition
  state: FunctionInfo['state']
  error: FunctionError | undefined
  /** The version that calls use. While a new version is loading, this is still the previous version. */
  current: Compiled | undefined
  /** Resolves when the latest definition is loaded or refused. */
  loaded: Promise<void>
  calls: number
}

/** Shared, so that the definitions that wait for it continue in the order of their calls. */
let checkerModule: Promise<typeof import('./source-checker.ts')> | undefined

/**
 * Compiles and runs the functions of one node. Each version is compiled once. Running calls finish with the old
 * version, and later calls use the new one.
 */
export class FunctionLibrary {
  readonly #options: ResolvedFunctionOptions
  readonly #context: FunctionContext
  readonly #slots = new Map<string, Slot>()
  /** The functions of `call` that differ from the shared definition of their name. */
  readonly #own = new WeakMap<FunctionDefinition, Compiled>()
  readonly #threads: FunctionThreads
  #checker: SourceChecker | undefined
  #closed = false

  constructor(options: ResolvedFunctionOptions, context: FunctionContext) {
    this.#options = options
    this.#context = context
    this.#threads = new FunctionThreads(options)
  }

  /** Returns the source checker for this node's rules, loading it on first use. */
  async checker(): Promise<SourceChecker> {
    const { globals, imports } = this.#options
    const { functionBytes } = this.#context.limits
    checkerModule ??= import('./source-checker.ts')
    const { SourceChecker } = await checkerModule
    this.#checker ??= new SourceChecker({ functionBytes, globals, imports: new Set(imports.keys()) })
    return this.#checker
  }

  /** The latest definition of a name, even if this node does not run it. */
  definition(name: string): FunctionDefinition | undefined {
    return this.#slots.get(name)?.definition
  }

  /** Whether this node refuses to run the latest definition of a name. */
  isRefused(name: string): boolean {
    return this.#slots.get(name)?.state === 'refused'
  }

  /**
   * Installs a definition, replacing the previous one. The source is checked again, because it may come from another
   * node. Never throws: if the function cannot run on this node, the reason is logged and `run` rejects.
   *
   * @param refusal the reason why this node does not accept the function
   */
  install(definition: FunctionDefinition, refusal?: FunctionError, level: 'warn' | 'debug' = 'warn'): void {
    if (this.#closed) return
    const before = this.#slots.get(definition.name)
    const slot: Slot = {
      definition,
      state: 'loading',
      error: undefined,
      current: before?.current,
      loaded: Promise.resolve(),
      calls: before?.calls ?? 0,
    }

    this.#slots.set(definition.name, slot)
    // A directory and a snapshot can each deliver the same definition.
    const isRepeated = before?.definition.hash === definition.hash && before.error?.message === refusal?.message
    if (refusal !== undefined) this.#refuse(slot, refusal, isRepeated ? 'debug' : level)
    else if (this.#checker !== undefined) this.#load(slot, this.#checker)
    else slot.loaded = this.checker().then((checker) => this.#load(slot, checker))
  }

  /** Removes a function. Running calls continue. Returns whether it existed. */
  uninstall(name: string): boolean {
    return this.#slots.delete(name)
  }

  /** Resolves when the latest definition of a name can be called, or is refused. */
  async settled(name: string): Promise<void> {
    await this.#slots.get(name)?.loaded
  }

  /** See `Functions.run`. */
  async run(name: string, args: readonly unknown[], options?: RunOptions): Promise<unknown> {
    checkArguments(args)
    const current = this.#slots.get(name)?.current
    return current === undefined ? this.#runWhenLoaded(name, args, options) : this.#run(name, current, args, options)
  }

  /** Runs a definition that this process has made, whatever the shared definition of its name is. */
  async runOwn(definition: FunctionDefinition, args: readonly unknown[], options?: RunOptions): Promise<unknown> {
    checkArguments(args)
    const { name, hash, source } = definition
    let compiled = this.#slots.get(name)?.current
    if (compiled?.checked.hash !== hash) compiled = this.#own.get(definition)
    if (compiled === undefined) {
      compiled = this.#compile(name, (await this.checker()).check(source, name))
      this.#own.set(definition, compiled)
    }
    return this.#run(name, compiled, args, options)
  }

  #compile(name: string, checked: CheckedSource): Compiled {
    return { fn: compile({ ...checked, name, modules: this.#options.imports }), checked }
  }

  #run(name: string, { fn, checked }: Compiled, args: readonly unknown[], options: RunOptions | undefined): unknown {
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', 'the store is closed')
    if (options?.signal?.aborted) throw options.signal.reason

    const slot = this.#slots.get(name)
    if (slot !== undefined) slot.calls++
    if (this.#options.isolate === 'worker' || options?.isolate === 'worker') {
      const what = { ...checked, name, modules: this.#options.imports }
      return this.#withTimeout(name, options, (signal) => this.#threads.run(what, args, signal, this.#limits(options)))
    }

    const result = fn(...args)
    return isPromiseLike(result) ? this.#withTimeout(name, options, Promise.resolve(result)) : result
  }

  /** See `Functions.local`. */
  local(name: string): CompiledFunction | undefined {
    return this.#options.isolate === 'worker' ? undefined : this.#slots.get(name)?.current?.fn
  }

  /** All functions, in the order in which their names were first defined. */
  list(): FunctionInfo[] {
    return Array.from(this.#slots.values(), ({ definition, state, error, calls }) => {
      const { name, version, hash, submitter, source } = definition
      return {
        name,
        version,
        hash,
        submitter,
        size: source.length,
        file: stackFileName(definition),
        state,
        error,
        calls,
      }
    })
  }

  /** Terminates all worker threads. Calls running in them reject with `ERR_CLOSED`. Idempotent. */
  async close(): Promise<void> {
    this.#closed = true
    await this.#threads.close()
  }

  #load(slot: Slot, checker: SourceChecker): void {
    const { definition } = slot
    const { name, source, hash, submitter } = definition
    // The function was replaced or removed while the checker was loading.
    if (this.#slots.get(name) !== slot) return

    try {
      const checked = checker.check(source, name)
      if (checked.source !== source || checked.hash !== hash) {
        const message = `the hash of ${describeFunction(name)}, defined by ${submitter}, does not match its source`
        throw new FunctionError('ERR_FUNCTION_REFUSED', message, { function: name })
      }
      if (slot.current?.checked.hash !== hash) slot.current = this.#compile(name, checked)
      slot.state = 'ready'
    } catch (error) {
      this.#refuse(slot, error as FunctionError, 'warn')
    }
  }

  #refuse(slot: Slot, error: FunctionError, level: 'warn' | 'debug'): void {
    const { name, submitter } = slot.definition
    slot.state = 'refused'
    slot.error = error
    // Do not fall back to the previous version, because the other nodes no longer run it.
    slot.current = undefined
    this.#context.logger[level]({ err: error, function: name, node: submitter }, error.message)
  }

  async #runWhenLoaded(name: string, args: readonly unknown[], options: RunOptions | undefined): Promise<unknown> {
    await this.#withTimeout(name, options, this.settled(name))
    const slot = this.#slots.get(name)
    if (slot?.error !== undefined) throw slot.error
    if (slot !== undefined) return this.run(name, args, options)
    throw new FunctionError('ERR_FUNCTION_MISSING', `there is no function ${JSON.stringify(name)}`, { function: name })
  }

  #limits(options: RunOptions | undefined): RunLimits {
    return { timeout: options?.timeout ?? this.#options.timeout, clock: this.#context.clock, signal: options?.signal }
  }

  #withTimeout<T>(
    name: string,
    options: RunOptions | undefined,
    work: Promise<T> | ((signal: AbortSignal) => Promise<T>),
  ): Promise<T> {
    return withTimeout(this.#limits(options), `${describeFunction(name)} did not return`, work)
  }
}

function checkArguments(args: unknown): void {
  if (!Array.isArray(args)) throw new OptionError('args', args, 'an array of arguments')
}

/** The `functions` option of a store. */
export interface FunctionOptions {
  /**
   * The full names of the nodes from which this node accepts functions. List the nodes that define functions, and the
   * nodes that can become the loader and relay them. A node always accepts its own functions. A listed node can run
   * arbitrary code on this node.
   */
  readonly from: readonly string[]
  /**
   * The modules that functions may `import()`, mapped to their locations, for example `{ 'date-fns':
   * import.meta.resolve('date-fns'), 'node:crypto': 'node:crypto' }`. Default: none.
   */
  readonly imports?: Readonly<Record<string, string>> | undefined
  /** Additional globals that functions may use, such as `['process']`. They must exist on every node. */
  readonly globals?: readonly string[] | undefined
  /**
   * `'worker'` runs functions in worker threads, limited by `timeout` and `memory`. The default, `'none'`, runs them on
   * the node's own thread.
   */
  readonly isolate?: 'none' | 'worker' | undefined
  /**
   * The call timeout in milliseconds. A call that exceeds it rejects. In a worker thread, the function is terminated;
   * otherwise it keeps running. Default 5000.
   */
  readonly timeout?: number | undefined
  /** The number of worker threads. Each runs one call at a time. Default 2. */
  readonly workers?: number | undefined
  /** The JavaScript heap limit of each worker thread, in bytes. Default 64 MiB. */
  readonly memory?: number | undefined
}

const MiB = 1024 * 1024
const IDENTIFIER = /^[\p{ID_Start}$_][\p{ID_Continue}$]*$/u

const nodeName: Check<string> = (value, option) => {
  const name = string(value, option)
  if (!/^[^@\s]+@[^@\s]+$/.test(name))
    throw new OptionError(option, value, 'the full name of a node, such as app1@host')
  return name
}

const identifier: Check<string> = (value, option) => {
  if (!IDENTIFIER.test(string(value, option))) throw new OptionError(option, value, 'the name of a global')
  if (!Object.hasOwn(globalThis, value as string)) throw new OptionError(option, value, 'an existing global')
  return value as string
}

const nodeNames = listOf(nodeName, 'an array of names')

const RULES = {
  from: [(value: unknown, option: string) => new Set(nodeNames(value, option)), required],
  imports: [checkImports, new Map<string, string>()],
  globals: [listOf(identifier, 'an array of names'), []],
  isolate: [oneOf('none', 'worker'), 'none'],
  timeout: [duration, 5000],
  workers: [integer(1, 1024, 'a number of threads'), 2],
  memory: [integer(8 * MiB, 2 ** 40, 'bytes'), 64 * MiB],
} as const

/** {@link FunctionOptions} after validation, with defaults applied. */
export type ResolvedFunctionOptions = Resolved<typeof RULES>

/** Validates a store's `functions` option. @throws OptionError */
export function resolveFunctionOptions(options: FunctionOptions): ResolvedFunctionOptions {
  const expected = 'an object such as { from: [names] }'
  return resolveOptions(withoutNulls(options), expected, RULES, 'functions.')
}

function checkImports(value: unknown, option: string): ReadonlyMap<string, string> {
  if (!isPlainObject(value)) {
    throw new OptionError(option, value, 'an object that maps module names to their locations')
  }
  return new Map(
    Object.entries(value).map(([name, url]) => [name, checkModuleLocation(url, `${option}[${JSON.stringify(name)}]`)]),
  )
}

/** The application must resolve package names, because only Tsunagi's own dependencies are resolvable from here. */
function checkModuleLocation(value: unknown, option: string): string {
  const specifier = string(value, option)
  if (isBuiltin(specifier)) return specifier
  if (isAbsolute(specifier)) return pathToFileURL(specifier).href
  if (/^(?:file|data):/.test(specifier) && URL.canParse(specifier)) return specifier
  throw new OptionError(
    option,
    value,
    'a built-in module, an absolute path or a URL, as returned by import.meta.resolve',
  )
}
