import { configDefaults, defineConfig, type TestProjectConfiguration, type TestUserConfig } from 'vitest/config'
import { ClosestFirstSequencer, TimeLimitReporter } from './test/runner/changed.ts'
import { ProgressReporter } from './test/runner/progress-reporter.ts'
import { RetryReporter } from './test/runner/retry-reporter.ts'
import { SeedReporter } from './test/runner/seed-reporter.ts'
import { SkippedReporter } from './test/runner/skipped-reporter.ts'
import { findTaggedFiles } from './test/runner/tagged-files.ts'

const report = process.env.TSUNAGI_TEST_REPORT

const common = {
  tags: [
    {
      name: 'slow',
      description: 'Left out of `npm test`, which must finish within 90 seconds. `.ci/run` runs those of some folders.',
    },
    { name: 'long', description: 'Left out of `npm test`, and of `.ci/run` unless that script lists the file.' },
    { name: 'build', description: 'Uses the built package, so `npm run test:changed` leaves it out.' },
    {
      name: 'isolated',
      description: 'Mocks modules, or depends on process-wide state such as atom ids or a cold JIT.',
    },
    { name: 'phoenix', description: 'Needs the libraries of the Mix project in `test/interop/phoenix`.' },
  ],
  include: ['test/**/*.test.ts'],
  setupFiles: [
    './test/runner/retry-setup.ts',
    './test/runner/state-setup.ts',
    ...(process.env.TSUNAGI_TEST_STORE ? ['./test/support/store-server-setup.ts'] : []),
  ],
  // Processes rather than threads, because tests send signals and start worker threads.
  pool: 'forks',
  // Each interop test starts one or two BEAM nodes.
  maxWorkers: 2,
  // These catch hangs. A test that waits for something fails with its own message much earlier.
  testTimeout: 60_000,
  hookTimeout: 120_000,
  // Only for tests with real processes (see retry-setup.ts), and never in a search for rare failures with new seeds.
  retry: process.env.CI === 'true' && !process.env.TSUNAGI_SEED ? 1 : 0,
  expect: { requireAssertions: true },
  // Keeps transformed modules between runs. Transforming the source takes longer than most files' tests.
  experimental: { fsModuleCache: true },
} satisfies TestUserConfig

/** Every test, with a process per file. */
const fullSuite = {
  ...common,
  typecheck: {
    enabled: true,
    checker: 'tsc',
    include: ['test/**/*.test-d.ts'],
    tsconfig: './test/tsconfig.json',
    // `npm run typecheck` reports those.
    ignoreSourceErrors: true,
  },
} satisfies TestUserConfig

/**
 * Most files share a process, because importing and warming up the source for each file doubles the CPU time. The
 * full suite pays that cost, so that its results do not depend on the order of the files.
 */
function suiteWithout(...tags: string[]): TestUserConfig {
  // The tag filter alone would still import these files.
  const exclude = [...configDefaults.exclude, ...tags.flatMap((tag) => findTaggedFiles(tag))]
  const isolated = findTaggedFiles('isolated')
  // Short tests often wait for a timer, so a third worker keeps two cores busy.
  const short = { ...common, maxWorkers: 3, tagsFilter: tags.map((tag) => `!${tag}`) }
  const projects: TestProjectConfiguration[] = [
    { test: { ...short, name: 'shared', exclude: [...exclude, ...isolated], isolate: false } },
    { test: { ...short, name: 'isolated', include: isolated, exclude } },
  ]
  return { ...short, projects }
}

/** `npm test` runs in the mode `short`, and `npm run test:changed` and `npm run coverage` in the mode `source`. */
function selectSuite(mode: string): TestUserConfig {
  if (mode === 'source') {
    process.env.TSUNAGI_OTP = 'none'
    return { ...suiteWithout('long', 'build'), sequence: { sequencer: ClosestFirstSequencer } }
  }
  if (mode === 'short' && process.env.TSUNAGI_TEST !== 'all') {
    process.env.TSUNAGI_OTP ||= 'one'
    return process.env.TSUNAGI_TEST === 'slow' ? suiteWithout('long') : suiteWithout('long', 'slow')
  }
  return fullSuite
}

export default defineConfig(({ mode }) => ({
  test: {
    ...selectSuite(mode),
    globalSetup: './test/runner/global-setup.ts',
    teardownTimeout: 10_000,
    coverage: { provider: 'v8', include: ['src/**/*.ts'], reporter: ['text-summary', 'html'], reportOnFailure: true },
    reporters: [
      mode === 'short' ? new ProgressReporter() : 'default',
      process.argv.includes('--changed') ? new TimeLimitReporter() : new SkippedReporter(),
      new RetryReporter(),
      new SeedReporter(),
      ...(report === undefined ? [] : ['json']),
    ],
    outputFile: report === undefined ? {} : { json: report },
  },
}))
