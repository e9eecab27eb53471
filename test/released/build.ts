import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe } from 'vitest'
import { describeSkipped } from '../support/tools.ts'

/** The last release. */
export const LAST_RELEASE = '1.1.0'

/** Where `scripts/released-setup.sh` keeps its build. */
export const releasedDirectory = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'

/** What `tsunagi` exports. */
export type Build = typeof import('../../src/index.ts')

/**
 * Loads a module as a released build would: either an entry point or a dependency. It uses `require`, because Vitest
 * would transform an imported module.
 */
export function requireReleased(id: string) {
  return createRequire(join(releasedDirectory, 'package.json'))(id)
}

/** A `describe` that loads the last release alongside the current one. Skipped if that build is not installed. */
export function describeReleased(title: string, body: (released: Build) => void): void {
  const name = `${title} (${LAST_RELEASE})`
  if (existsSync(releasedDirectory)) describe(name, () => body(requireReleased('tsunagi')))
  else describeSkipped(name, ['the released build'], () => body({} as Build))
}
