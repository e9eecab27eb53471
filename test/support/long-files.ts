import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../..', import.meta.url))

/** Returns the test files that are tagged `long` as a whole, relative to the repository's root. */
export function findLongFiles(directory = 'test'): string[] {
  return readdirSync(join(root, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = `${directory}/${entry.name}`
    if (entry.isDirectory()) return /^(\.|node_modules$)/.test(entry.name) ? [] : findLongFiles(path)
    return path.endsWith('.test.ts') && readFileSync(join(root, path), 'utf8').includes('@module-tag long')
      ? [path]
      : []
  })
}
