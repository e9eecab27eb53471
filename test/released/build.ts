import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe } from 'vitest'
import { describeSkipped } from '../support/tools.ts'

/** Where `scripts/released-setup.sh` keeps the released build. */
export const releasedDirectory = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'

/** What `tsunagi` exports. */
type Build = typeof import('../../src/index.ts')

/** Loads a module as the released build would: either an entry point or a dependency. */
export const requireReleased = createRequire(join(releasedDirectory, 'package.json'))

/** A `describe` that loads the released build alongside the current one. Skipped if that build is not installed. */
export function describeReleased(title: string, body: (released: Build) => void): void {
  const entry = join(releasedDirectory, 'dist/index.js')
  // Use `require`, because Vitest would transform an imported module.
  if (existsSync(entry)) describe(title, () => body(requireReleased(entry) as Build))
  else describeSkipped(title, ['the released build'], () => body({} as Build))
}
