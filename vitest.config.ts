import { configDefaults, defineConfig, type TestProjectConfiguration, type TestUserConfig } from 'vitest/config'
import { SkippedReporter } from './test/support/skipped-reporter.ts'
import { findTaggedFiles } from './test/support/tagged-files.ts'

const console = ['default', new SkippedReporter()] as const
const isCi = process.env.CI === 'true'
const report = process.env.TSUNAGI_TEST_REPORT

const common = {
  tags: [
    { name: 'long', description: 'Left out of `npm test`, which must finish within five minutes.' },
    {
      name: 'isolated',
      description: 'Mocks modules, or depends on process-wide state such as atom ids or a cold JIT.',
    },
    { name: 'phoenix', description: 'Needs the libraries of the Mix project in `test/interop/phoenix`.' },
  ],
  include: ['test/**/*.test.ts'],
  setupFiles: process.env.TSUNAGI_TEST_STORE ? ['./test/support/store-server-setup.ts'] : [],
  // Processes rather than threads, because tests send signals and start worker threads.
  pool: 'forks',
  // Each interop test starts one or two BEAM nodes.
  maxWorkers: 2,
  // These catch hangs. A test that waits for something fails with its own message much earlier.
  testTimeout: 60_000,
  hookTimeout: 120_000,
  // CI machines can stall for seconds. The report names the tests that needed the retry.
  retry: isCi ? 1 : 0,
  expect: { requireAssertions: true },
} satisfies TestUserConfig

/** Every test, with a process per file. */
const fullSuite = {
  ...common,
  typecheck: {
    enabled: true,
    checker: 'tsc',
    include: ['test/**/*.test-d.ts'],
    tsconfig: './tsconfig.json',
    // `npm run typecheck` reports those.
    ignoreSourceErrors: true,
  },
} satisfies TestUserConfig

/**
 * Most files share a process, because importing and warming up the source for each file doubles the CPU time. CI pays
 * that cost, so that its results do not depend on the order of the files.
 */
function shortSuite(): TestUserConfig {
  // The tag filter alone would still import these files.
  const exclude = [...configDefaults.exclude, ...findTaggedFiles('long')]
  const isolated = findTaggedFiles('isolated')
  const short = { ...common, tagsFilter: ['!long'] }
  const projects: TestProjectConfiguration[] = [
    { test: { ...short, name: 'shared', exclude: [...exclude, ...isolated], isolate: isCi } },
    { test: { ...short, name: 'isolated', include: isolated, exclude } },
  ]
  return { ...short, projects }
}

export default defineConfig(({ mode }) => {
  // `npm test` runs in this mode.
  const isShort = mode === 'short' && process.env.TSUNAGI_TEST !== 'all'
  if (isShort) process.env.TSUNAGI_OTP ||= 'one'
  return {
    test: {
      ...(isShort ? shortSuite() : fullSuite),
      globalSetup: './test/support/global-setup.ts',
      teardownTimeout: 10_000,
      reporters: report === undefined ? [...console] : [...console, ['json', { outputFile: report }]],
    },
  }
})
