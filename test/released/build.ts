import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe } from 'vitest'
import { describeSkipped } from '../support/tools.ts'

/** The last release. */
export const LAST_RELEASE = '0.7.0'

/** The release that mixed clusters use, unless a test names one. `TSUNAGI_RELEASE=0.4.0` selects an older build. */
export const selectedRelease = process.env.TSUNAGI_RELEASE ?? LAST_RELEASE

/** Where `scripts/released-setup.sh` keeps the build of a release. */
export function directoryOf(version: string): string {
  const last = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
  return version === LAST_RELEASE ? last : `${last}-${version}`
}

export const releasedDirectory = directoryOf(selectedRelease)

/** What `tsunagi` exports. */
export type Build = typeof import('../../src/index.ts')

/**
 * Loads a module as a released build would: either an entry point or a dependency. It uses `require`, because Vitest
 * would transform an imported module.
 */
export function requireReleased(id: string, version = selectedRelease) {
  return createRequire(join(directoryOf(version), 'package.json'))(id)
}

/** A `describe` that loads a released build alongside the current one. Skipped if that build is not installed. */
export function describeRelease(version: string, title: string, body: (released: Build) => void): void {
  const name = `${title} (${version})`
  if (existsSync(directoryOf(version))) describe(name, () => body(requireReleased('tsunagi', version)))
  else describeSkipped(name, ['the released build'], () => body({} as Build))
}

/** Like {@link describeRelease}, for behavior that does not depend on the release. */
export function describeReleased(title: string, body: (released: Build) => void): void {
  describeRelease(selectedRelease, title, body)
}

/** Like {@link describeRelease}, for behavior that needs a fallback when the peer is older. Tests every build. */
export function describeEachRelease(title: string, body: (released: Build, version: string) => void): void {
  for (const version of ['0.3.0', '0.4.0', '0.5.0', '0.6.0', LAST_RELEASE])
    describeRelease(version, title, (released) => body(released, version))
}
