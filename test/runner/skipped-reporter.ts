import type { Reporter, TestCase, TestModule, Vitest } from 'vitest/node'
import { interopRequired } from '../support/tools.ts'

/** A group whose title says why it was skipped. */
const REASON = /\((?:left out, )?needs /

/**
 * After a run, lists the skipped groups and their prerequisites. With `TSUNAGI_REQUIRE_INTEROP=1` a skipped test fails
 * the run, except those that need something that Debian lacks, such as the libraries in `test/interop/phoenix`.
 */
export class SkippedReporter implements Reporter {
  /** Whether the run was filtered to specific tests, in which case skipped tests are not reported. */
  #isFiltered = false
  #isShort = false

  onInit({ config }: Vitest): void {
    const { tagsFilter = [], testNamePattern } = config
    this.#isFiltered = testNamePattern !== undefined || tagsFilter.some((filter) => filter !== '!long')
    this.#isShort = tagsFilter.includes('!long')
  }

  onTestRunEnd(modules: readonly TestModule[]): void {
    const groups = new Map<string, number>()
    for (const module of modules) {
      for (const test of module.children.allTests('skipped')) {
        const hasReason = REASON.test(test.fullName)
        if (this.#isFiltered && !hasReason) continue
        if (test.tags.includes('long') && !hasReason) continue
        const group = groupOf(test)
        groups.set(group, (groups.get(group) ?? 0) + 1)
      }
    }
    if (this.#isShort) {
      process.stdout.write('\nLEFT OUT of this short run: the long tests. TSUNAGI_TEST=all npm test runs everything.\n')
    }
    if (groups.size === 0) return
    const [leftOut, skipped] = [true, false].map((isLeftOut) =>
      Array.from(groups)
        .filter(([group]) => group.includes('(left out, ') === isLeftOut)
        .map(([group, count]) => `\n  ${group}: ${count} ${count === 1 ? 'test' : 'tests'}`),
    ) as [string[], string[]]
    if (leftOut.length > 0) {
      process.stdout.write(
        `\nLEFT OUT, because they need software that the setup scripts do not install:${leftOut.join('')}\n`,
      )
    }
    if (skipped.length === 0) return
    const why =
      process.env.TSUNAGI_OTP === 'none'
        ? 'LEFT OUT by TSUNAGI_OTP=none'
        : 'SKIPPED on this machine (scripts/{otp,services,released}-setup.sh install what is needed)'
    process.stdout.write(`\n${why}:${skipped.join('')}\n\n`)
    if (!interopRequired) return
    process.stdout.write('TSUNAGI_REQUIRE_INTEROP=1 allows no skipped test.\n')
    process.exitCode = 1
  }
}

/** The outermost group that was skipped with a reason, else the file. */
function groupOf(test: TestCase): string {
  const names = test.fullName.split(' > ')
  return names.find((name) => REASON.test(name)) ?? test.module.relativeModuleId
}
