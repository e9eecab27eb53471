import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../..', import.meta.url))

/** Returns the test files that have a tag as a whole, relative to the repository's root. */
export function findTaggedFiles(tag: string, directory = 'test'): string[] {
  return readdirSync(join(root, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = `${directory}/${entry.name}`
    if (entry.isDirectory()) return /^(\.|node_modules$)/.test(entry.name) ? [] : findTaggedFiles(tag, path)
    if (!path.endsWith('.test.ts')) return []
    return readFileSync(join(root, path), 'utf8').includes(`@module-tag ${tag}`) ? [path] : []
  })
}
