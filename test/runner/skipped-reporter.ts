import type { Reporter, TestCase, TestModule, Vitest } from 'vitest/node'
import { interopRequired } from '../support/tools.ts'

/** The end of a title that says why its tests were skipped. */
const REASON = /\((left out, )?needs (.+)\)$/
/** The tags that `npm test` can leave out. */
const TIERS = ['slow', 'long']

/**
 * After a run, prints one line for each missing prerequisite. With `TSUNAGI_REQUIRE_INTEROP=1` a skipped test fails the
 * run, except those that need something that Debian lacks, such as the libraries in `test/interop/phoenix`.
 */
export class SkippedReporter implements Reporter {
  /** Whether the run was filtered to specific tests, in which case skipped tests are not reported. */
  #isFiltered = false
  #omittedTiers: string[] = []

  onInit({ config }: Vitest): void {
    const { tagsFilter = [], testNamePattern } = config
    this.#omittedTiers = TIERS.filter((tag) => tagsFilter.includes(`!${tag}`))
    this.#isFiltered = testNamePattern !== undefined || tagsFilter.length > this.#omittedTiers.length
  }

  onTestRunEnd(modules: readonly TestModule[]): void {
    const [leftOut, skipped]: [string[], string[]] = [[], []]
    for (const test of modules.flatMap((module) => [...module.children.allTests('skipped')])) {
      const [, isLeftOut, needs] = reasonOf(test) ?? []
      if (needs !== undefined) (isLeftOut ? leftOut : skipped).push(...needs.split(', ').map((it) => `needs ${it}`))
      else if (!this.#isExcluded(test)) skipped.push(test.module.relativeModuleId)
    }

    if (this.#omittedTiers.length > 0) {
      const tiers = this.#omittedTiers.join(' and ')
      process.stdout.write(`LEFT OUT of this run: the ${tiers} tests. TSUNAGI_TEST=all npm test runs everything.\n`)
    }
    printCounts('LEFT OUT, because they need software that the setup scripts do not install', leftOut)
    const where = process.env.TSUNAGI_OTP === 'none' ? 'on this machine or by TSUNAGI_OTP=none' : 'on this machine'
    printCounts(`SKIPPED ${where} (docs/internals/testing.md lists the setup scripts)`, skipped)

    if (skipped.length === 0 || !interopRequired) return
    process.stdout.write('TSUNAGI_REQUIRE_INTEROP=1 allows no skipped test.\n')
    process.exitCode = 1
  }

  #isExcluded({ tags }: TestCase): boolean {
    return this.#isFiltered || tags.some((tag) => tag === 'long' || this.#omittedTiers.includes(tag))
  }
}

/** The reason of the outermost group that has one. */
function reasonOf(test: TestCase): RegExpExecArray | undefined {
  return test.fullName
    .split(' > ')
    .map((title) => REASON.exec(title))
    .find((match) => match !== null)
}

/** @param causes has an entry for each test that a cause has skipped */
function printCounts(heading: string, causes: readonly string[]): void {
  if (causes.length === 0) return
  const lines = [...new Set(causes)].sort().map((cause) => {
    const count = causes.filter((each) => each === cause).length
    return `  ${cause}: ${count} ${count === 1 ? 'test' : 'tests'}\n`
  })
  process.stdout.write(`\n${heading}:\n${lines.join('')}`)
}
