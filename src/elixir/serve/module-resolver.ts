import { existsSync, statSync } from 'node:fs'
import { createRequire, Module } from 'node:module'
import { isAbsolute, join, relative, resolve, sep } from 'node:path'

/** Where a module is, and so how it must be loaded. */
export type ResolvedModule =
  /** An absolute path, or the name of a built-in. `query` is a suffix such as `?v=2`, or empty. */
  | { readonly file: string; readonly query: string }
  /** A package entry that only `import` can resolve. */
  | { readonly import: () => Promise<unknown> }

/**
 * Which modules a caller may name.
 *
 * - `folder`: files inside the folder, and packages in its own `node_modules`.
 * - `nodejs`: also everything that the `nodejs` Elixir package finds: built-ins, absolute paths, parent folders, and
 *   files inside packages.
 */
export type ResolutionScope = 'folder' | 'nodejs'

/** Resolves the module names that callers use. */
export class ModuleResolver {
  readonly require: NodeJS.Require
  readonly #root: string
  readonly #scope: ResolutionScope

  /** @param root the real path of the folder */
  constructor(root: string, scope: ResolutionScope) {
    this.#root = root
    this.#scope = scope
    this.require = createRequire(join(root, 'index.js'))
  }

  /** @throws Error if there is no such module */
  resolve(name: string): ResolvedModule {
    const found = this.#find(name) ?? this.#findWithQuery(name)
    if (found !== undefined) return found

    const path = resolve(this.#root, name)
    const extension = ['.mjs', '.ts', '.mts', '.cts'].find((it) => existsSync(path + it))
    const hint = extension === undefined ? '' : `. Did you mean '${name}${extension}'?`
    throw new Error(`Cannot find module '${name}' in ${this.#root}${hint}`)
  }

  /** Callers append a query string, as in `page.mjs?v=2`, to get a new instance of an ES module. */
  #findWithQuery(name: string): ResolvedModule | undefined {
    const start = name.indexOf('?')
    const found = start > 0 ? this.#find(name.slice(0, start)) : undefined
    return found !== undefined && 'file' in found ? { file: found.file, query: name.slice(start) } : found
  }

  #find(name: string): ResolvedModule | undefined {
    for (const request of this.#requestsFor(name)) {
      try {
        const file = this.require.resolve(request)
        // A package can have the name of a built-in, which takes precedence.
        if (isAbsolute(file) || this.#scope === 'nodejs') return { file, query: '' }
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException
        if (code === 'ERR_PACKAGE_PATH_NOT_EXPORTED') return this.#findUnexported(name)
        if (code !== 'MODULE_NOT_FOUND') throw error
      }
    }
    return undefined
  }

  /** The arguments to try `require.resolve` with, in order. */
  #requestsFor(name: string): string[] {
    const path = resolve(this.#root, name)
    // That package joins even an absolute name to the folder when it loads an ES module.
    if (this.#scope === 'nodejs') return name === '' ? [] : [path, name, join(this.#root, name)]
    if (!isInside(this.#root, path)) return []
    // Without this check, Node.js built-ins and packages in parent folders would resolve too.
    return this.#hasPackage(name) ? [path, name] : [path]
  }

  /** Handles a name that its package's `exports` map does not offer to `require`. It may be offered to `import`. */
  #findUnexported(name: string): ResolvedModule {
    const file = join(this.#root, 'node_modules', name)
    if (this.#scope === 'nodejs' && statSync(file, { throwIfNoEntry: false })?.isFile() === true) {
      return { file, query: '' }
    }
    return { import: () => importFrom(this.#root, name) }
  }

  #hasPackage(name: string): boolean {
    const [scope = '', ...rest] = name.split('/')
    return existsSync(join(this.#root, 'node_modules', scope, scope.startsWith('@') ? (rest[0] ?? '') : ''))
  }
}

/**
 * Imports a package as a file in `folder` would. `import.meta.resolve` takes a parent only behind a flag, and `vm`'s
 * loader prints a warning, so this compiles a one-line module at that location.
 */
function importFrom(folder: string, name: string): Promise<unknown> {
  const file = join(folder, 'index.cjs')
  const importer = new Module(file) as Module & { _compile(source: string, file: string): void }
  importer._compile('module.exports = (name) => import(name)', file)
  return importer.exports(name)
}

function isInside(folder: string, path: string): boolean {
  const relativePath = relative(folder, path)
  return (
    relativePath !== '' && relativePath !== '..' && !relativePath.startsWith(`..${sep}`) && !isAbsolute(relativePath)
  )
}
