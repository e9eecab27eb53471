// Adapts a release's tests to today's source files. All paths are relative to the repository's root.
import { posix } from 'node:path'

export interface Source {
  /** New paths by old path. */
  readonly renames: ReadonlyMap<string, string>
  /** Whether an old path is a source file, but no entry point. A missing public export must fail its tests. */
  isInternal(path: string): boolean
  /** Returns today's content, or undefined if there is no such file. */
  read(path: string): string | undefined
}

/** A relative path in quotes, with the import clause before it if there is one. */
const REFERENCE = /((?:import|export) (type )?\{([^}]*)\} from )?'(\.\.?\/[^'\n]+)'/g

/** Returns the files with updated paths, and for each file that cannot be loaded, the internal import that is gone. */
export function adaptImports(files: ReadonlyMap<string, string>, source: Source) {
  const adapted = new Map<string, string>()
  const gone = new Map<string, string>()
  const imports: [importer: string, imported: string][] = []

  for (const [file, text] of files) {
    const directory = posix.dirname(file)
    const adapt = (match: string, clause = '', typeOnly = '', names = '', specifier = ''): string => {
      const path = posix.join(directory, specifier)
      const moved = source.renames.get(path)
      if (typeOnly === '') {
        imports.push([file, path])
        const missing = source.isInternal(path) ? findMissing(source.read(moved ?? path), names) : undefined
        if (missing !== undefined) gone.set(file, `${missing} of ${path}`)
      }
      return moved === undefined ? match : `${clause}'${posix.relative(directory, moved)}'`
    }
    adapted.set(file, text.replace(REFERENCE, adapt))
  }

  // The iteration includes the entries that it adds, so it also reaches indirect importers.
  for (const [file, what] of gone) {
    for (const [importer, imported] of imports) if (imported === file && !gone.has(importer)) gone.set(importer, what)
  }
  return { adapted, gone }
}

/** In doubt, a name counts as present, so that its tests run. */
function findMissing(module: string | undefined, names: string): string | undefined {
  if (module === undefined) return 'all'
  if (module.includes('export * from')) return undefined
  return names
    .split(',')
    .flatMap((name) => /^(?!type )\w+/.exec(name.trim()) ?? [])
    .find((name) => !new RegExp(`^export [^=(']*\\b${name}\\b`, 'm').test(module))
}
