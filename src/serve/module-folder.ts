import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { isAbsolute, join, relative, resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { OptionError } from '../base/errors.ts'

/** The result of `import()`, or the exports of a CommonJS module. */
export type ModuleNamespace = { readonly [name: string]: unknown }

/** Matches an `import` or `require` of a relative path. */
const RELATIVE_IMPORT = /\b(?:from|import|require)\s*\(?\s*['"](\.\.?\/[^'"]+)['"]/g

/** Loads modules and packages from one folder, and from nowhere else. */
export class ModuleFolder {
  readonly #root: string
  readonly #require: NodeJS.Require
  readonly #loaded = new Map<string, ModuleNamespace>()
  /** Modification times of the loaded files, excluding packages. Not tracked in production. */
  readonly #modified = new Map<string, number>()
  readonly #isProduction = process.env.NODE_ENV === 'production'

  /** @throws OptionError if there is no such folder */
  constructor(folder: string) {
    if (!existsSync(folder)) throw new OptionError('folder', folder, 'a folder that exists')
    this.#root = realpathSync(folder)
    this.#require = createRequire(join(this.#root, 'index.js'))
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

    const file = this.#find(name)
    if (!this.#isProduction) this.#watch(file)
    try {
      // Faster than `import()`, whose loader Node.js would have to start first.
      return this.#cache(name, this.#require(file))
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

  /** Resolves a name, which is either a path inside the folder or a package in its `node_modules`. */
  #find(name: string): string {
    const path = resolve(this.#root, name)
    if (isInside(this.#root, path)) {
      for (const request of [path, name]) {
        // Without this check, Node.js built-ins and packages in parent folders would resolve too.
        if (request === name && !this.#hasPackage(name)) continue
        try {
          const file = this.#require.resolve(request)
          if (isAbsolute(file)) return file
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'MODULE_NOT_FOUND') throw error
        }
      }
    }

    const extension = ['.mjs', '.ts', '.mts', '.cts'].find((it) => existsSync(path + it))
    const hint = extension === undefined ? '' : `. Did you mean '${name}${extension}'?`
    throw new Error(`Cannot find module '${name}' in ${this.#root}${hint}`)
  }

  #hasPackage(name: string): boolean {
    const [scope = '', ...rest] = name.split('/')
    return existsSync(join(this.#root, 'node_modules', scope, scope.startsWith('@') ? (rest[0] ?? '') : ''))
  }
}

function isInside(folder: string, path: string): boolean {
  const relativePath = relative(folder, path)
  return (
    relativePath !== '' && relativePath !== '..' && !relativePath.startsWith(`..${sep}`) && !isAbsolute(relativePath)
  )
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
