import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'
import { describe } from 'vitest'

/** Whether `program` is on the PATH. */
export function hasTool(program: string): boolean {
  const file = process.platform === 'win32' ? `${program}.exe` : program
  return (process.env.PATH ?? '').split(delimiter).some((directory) => {
    try {
      accessSync(join(directory, file), constants.X_OK)
      return true
    } catch {
      return false
    }
  })
}

/** Set by `.ci/run`: a missing prerequisite fails the test instead of skipping it. */
export const interopRequired = process.env.TSUNAGI_REQUIRE_INTEROP === '1'

/** `describe` when all `tools` are on the PATH, else skipped. */
export function describeTools(title: string, tools: readonly string[], body: () => void): void {
  const missing = tools.filter((tool) => !hasTool(tool))
  describeNeeding(title, missing, body)
}

/** `describe` when no prerequisite is `missing`, else skipped. */
export function describeNeeding(title: string, missing: readonly string[], body: () => void): void {
  if (missing.length === 0) describe(title, body)
  else describeSkipped(title, missing, body)
}

/**
 * Skips a group with the reason in its title, which `skipped-reporter.ts` repeats at the end; fails under `.ci/run`.
 */
export function describeSkipped(title: string, missing: readonly string[], body: () => void): void {
  const name = `${title} (needs ${missing.join(', ')})`
  if (interopRequired) throw new Error(`${name}: run scripts/{otp,services,released}-setup.sh`)
  describe.skipIf(true)(name, body)
}

/**
 * Skips a group that needs a library of the Mix project in `test/interop/phoenix`, or Gleam. Only this is allowed under
 * `.ci/run`.
 */
export function describeLeftOut(title: string, library: string, body: () => void): void {
  describe.skipIf(true)(`${title} (left out, needs ${library})`, body)
}
