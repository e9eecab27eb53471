import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { isAbsolute, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { OptionError } from '../../base/errors.ts'
import { ModuleResolver, type ResolutionScope } from './module-resolver.ts'

/** The result of `import()`, or the exports of a CommonJS module. */
export type ModuleNamespace = { readonly [name: string]: unknown }

/** Matches an `import` or `require` of a relative path. */
const RELATIVE_IMPORT = /\b(?:from|import|require)\s*\(?\s*['"](\.\.?\/[^'"]+)['"]/g

/** Loads modules and packages from a folder. */
export class ModuleFolder {
  readonly #resolver: ModuleResolver
  readonly #loaded = new Map<string, ModuleNamespace>()
  /** Modification times of the loaded files, excluding packages. Not tracked in production. */
  readonly #modified = new Map<string, number>()
  readonly #isProduction = process.env.NODE_ENV === 'production'

  /** @throws OptionError if there is no such folder */
  constructor(folder: string, scope: ResolutionScope) {
    if (!existsSync(folder)) throw new OptionError('folder', folder, 'a folder that exists')
    this.#resolver = new ModuleResolver(realpathSync(folder), scope)
  }

  /** Whether a file has changed since it was loaded. Node.js can't reload an ES module within the same process. */
  get isOutdated(): boolean {
    for (const [file, time] of this.#modified) if (modifiedAt(file) !== time) return true
    return false
  }

  /** Returns a promise only for a module that can't be loaded synchronously, such as one with a top-level `await`. */
  load(name: string): ModuleNamespace | Promise<ModuleNamespace> {
    const loaded = this.#loaded.get(name)
    if (loaded !== undefined) return loaded

    const found = this.#resolver.resolve(name)
    if ('import' in found) return found.import().then((namespace) => this.#cache(name, namespace as ModuleNamespace))

    const { file, query } = found
    if (!this.#isProduction && isAbsolute(file)) this.#watch(file)
    // Not cached here, because a caller may use a new query string for every call.
    if (query !== '') return import(pathToFileURL(file).href + query)

    try {
      // Faster than `import()`, whose loader Node.js would have to start first.
      return this.#cache(name, this.#resolver.require(file))
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code !== 'ERR_REQUIRE_ASYNC_MODULE' && code !== 'ERR_REQUIRE_ESM') throw withFile(error, file)
      return import(pathToFileURL(file).href).then((namespace) => this.#cache(name, namespace))
    }
  }

  #cache(name: string, namespace: ModuleNamespace): ModuleNamespace {
    this.#loaded.set(name, namespace)
    return namespace
  }

  /** Records the modification times of a file and, recursively, of its relative imports. */
  #watch(file: string): void {
    if (this.#modified.has(file) || file.includes(`${sep}node_modules${sep}`)) return
    this.#modified.set(file, modifiedAt(file))
    const { resolve } = createRequire(file)
    for (const [, path = ''] of readFileSync(file, 'utf8').matchAll(RELATIVE_IMPORT)) {
      try {
        this.#watch(resolve(path))
      } catch {
        // Not a file: the match may have been inside a comment.
      }
    }
  }
}

/** Adds the file name to a syntax error. For ES modules, Node.js prints the location but omits it from the error. */
function withFile(error: unknown, file: string): unknown {
  if (!(error instanceof SyntaxError)) return error
  const location = error.stack?.includes(file) === true ? '' : `, in ${file} or a module that it imports`
  const hint = syntaxErrorHint(file)
  return location === '' && hint === '' ? error : new SyntaxError(`${error.message}${location}${hint}`)
}

function syntaxErrorHint(file: string): string {
  if (/\.[jt]sx$/.test(file)) return '. Node.js cannot run JSX: compile or bundle the file'
  const { typescript } = process.features as { readonly typescript?: string | false }
  if (!/\.[cm]?ts$/.test(file) || typescript) return ''
  return `. Node.js ${process.version} cannot run TypeScript: use version 22.18 or newer, or compile the file`
}

/** Returns 0 if the file no longer exists. */
function modifiedAt(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
