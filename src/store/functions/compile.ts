import { compileFunction } from 'node:vm'
import { atom, tuple } from '../../erlang/term/index.ts'
import { describeFunction, FunctionError, sourceError } from './definition.ts'

/**
 * The code that wraps a function's source for compilation. The checker parses the same wrapped code, so a source cannot
 * close the parentheses and inject more code. The function starts on the second line.
 */
export const SOURCE_PREFIX = '"use strict";return (\n'
export const SOURCE_SUFFIX = '\n)'

/** The source of a function that has passed the check. */
export interface CheckedSource {
  /** Only the function expression. All nodes compile this text. */
  readonly source: string
  /** The source's hash, from `hashSource`. */
  readonly hash: string
  /** The offset of each `import()` in the source. */
  readonly imports: readonly number[]
}

export type CompiledFunction = (...args: unknown[]) => unknown

/** Everything needed to compile a function. Plain data, so that it can be sent to a worker thread. */
export interface Compilable extends CheckedSource {
  readonly name: string
  /** The modules that the function can import, and their locations. */
  readonly modules: ReadonlyMap<string, string>
}

/**
 * Compiles a function in strict mode. It runs in the caller's realm, so `instanceof` works for its arrays and errors.
 * Stack traces show the file name from {@link stackFileName}, with line numbers relative to the function's source.
 *
 * @throws FunctionError `ERR_FUNCTION_SOURCE` if this version of Node.js does not support the syntax
 */
export function compile(compilable: Compilable): CompiledFunction {
  const { imports, name, source } = compilable
  // Code that is compiled at runtime belongs to no module and cannot import, so a function replaces each `import` keyword.
  // Its name has the same length as the keyword, which preserves column numbers.
  const importer = unusedName(source)
  const text = SOURCE_PREFIX + replaceAt(source, imports, 'import', importer) + SOURCE_SUFFIX
  try {
    const make = compileFunction(text, ['atom', 'tuple', '__name', importer], {
      filename: stackFileName(compilable),
      lineOffset: -1,
    })
    return make(atom, tuple, setName, createImporter(compilable)) as CompiledFunction
  } catch (cause) {
    const message = `this version of Node.js does not support its syntax: ${(cause as Error).message}`
    throw sourceError(name, [{ message, line: errorLine(cause), column: 1 }], cause)
  }
}

/** Returns the file name that stack traces show for a function. */
export function stackFileName({ name, hash }: { readonly name: string; readonly hash: string }): string {
  return `tsunagi:function/${encodeURIComponent(name)}@${hash.slice(0, 8)}.js`
}

/** Replaces the occurrences of `word` that start at the given offsets, which must be in ascending order. */
export function replaceAt(source: string, offsets: readonly number[], word: string, replacement: string): string {
  const starts = [0, ...offsets.map((offset) => offset + word.length)]
  return starts.map((start, i) => source.slice(start, offsets[i])).join(replacement)
}

/** Returns a name that is as long as `import` and does not occur in the source. */
function unusedName(source: string): string {
  for (let i = 0; ; i++) {
    const name = `$${i.toString(36).padStart(5, '_')}`
    if (!source.includes(name)) return name
  }
}

function createImporter({ name, modules }: Compilable): (specifier: string) => Promise<unknown> {
  return async (specifier) => {
    const url = modules.get(specifier)
    if (url !== undefined) return import(url)
    const message = `${describeFunction(name)}: \`functions.imports\` does not allow ${JSON.stringify(specifier)}`
    throw new FunctionError('ERR_FUNCTION_REFUSED', message, { function: name })
  }
}

/** Implements the `__name` helper that esbuild emits calls to when `keepNames` is set, as it is under `tsx`. */
function setName<T extends object>(target: T, value: string): T {
  return Object.defineProperty(target, 'name', { value, configurable: true })
}

/** In V8, the stack of a SyntaxError begins with `file:line`. */
function errorLine(error: unknown): number {
  return Number(/^tsunagi:function\/\S*:(\d+)$/m.exec((error as Error).stack ?? '')?.[1] ?? 1)
}
