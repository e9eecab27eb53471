import { configDefaults, defineConfig } from 'vitest/config'
import { findLongFiles } from './test/support/long-files.ts'
import { SkippedReporter } from './test/support/skipped-reporter.ts'

// `npm test` runs in this mode, unless everything is asked for.
const isShort = (mode: string): boolean => mode === 'short' && process.env.TSUNAGI_TEST !== 'all'

const console = ['default', new SkippedReporter()] as const
const report = process.env.TSUNAGI_TEST_REPORT

export default defineConfig(({ mode }) => {
  if (isShort(mode)) process.env.TSUNAGI_OTP ||= 'one'
  return {
    test: {
      tags: [
        { name: 'long', description: 'Left out of `npm test`, which is to answer within five minutes.' },
        { name: 'phoenix', description: 'Needs the libraries of the Mix project in `test/interop/phoenix`.' },
      ],
      tagsFilter: isShort(mode) ? ['!long'] : [],
      include: ['test/**/*.test.ts'],
      // The tag filter alone would start a process for each of these files, and import it.
      exclude: [...configDefaults.exclude, ...(isShort(mode) ? findLongFiles() : [])],
      globalSetup: './test/support/global-setup.ts',
      setupFiles: process.env.TSUNAGI_TEST_STORE ? ['./test/support/store-server-setup.ts'] : [],
      // A process per file: tests kill, stop and flood, and start workers of their own.
      pool: 'forks',
      // Each interop test brings one or two emulators along.
      maxWorkers: 2,
      // For what hangs, not for what is slow: a test that waits fails with its own message long before.
      testTimeout: 60_000,
      hookTimeout: 120_000,
      teardownTimeout: 10_000,
      // Real processes race in thousands of ways, on machines that stall. The report names what passed only the second time.
      retry: process.env.CI === 'true' ? 1 : 0,
      expect: { requireAssertions: true },
      typecheck: {
        enabled: !isShort(mode),
        checker: 'tsc',
        include: ['test/**/*.test-d.ts'],
        tsconfig: './tsconfig.json',
        // `npm run typecheck` reports those.
        ignoreSourceErrors: true,
      },
      reporters: report === undefined ? [...console] : [...console, ['json', { outputFile: report }]],
    },
  }
})
