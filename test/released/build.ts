import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe } from 'vitest'
import { describeSkipped } from '../support/tools.ts'

/** The last release. */
export const LAST_RELEASE = '1.1.0'

/** Where `scripts/released-setup.sh` keeps the build of a release. */
export function directoryOf(version: string): string {
  const last = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
  return version === LAST_RELEASE ? last : `${last}-${version}`
}

export const releasedDirectory = directoryOf(LAST_RELEASE)

/** What `tsunagi` exports. */
export type Build = typeof import('../../src/index.ts')

/**
 * Loads a module as a released build would: either an entry point or a dependency. It uses `require`, because Vitest
 * would transform an imported module.
 */
export function requireReleased(id: string, version = LAST_RELEASE) {
  return createRequire(join(directoryOf(version), 'package.json'))(id)
}

/** A `describe` that loads a released build alongside the current one. Skipped if that build is not installed. */
export function describeRelease(version: string, title: string, body: (released: Build) => void): void {
  const name = `${title} (${version})`
  if (existsSync(directoryOf(version))) describe(name, () => body(requireReleased('tsunagi', version)))
  else describeSkipped(name, ['the released build'], () => body({} as Build))
}

/** Like {@link describeRelease}, for the last release. */
export function describeReleased(title: string, body: (released: Build) => void): void {
  describeRelease(LAST_RELEASE, title, body)
}
