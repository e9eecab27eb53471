import type { Reporter, TestCase } from 'vitest/node'

/** Variables that the runner sets for itself. The other `TSUNAGI_` variables can change what a test does. */
const INTERNAL = /^TSUNAGI_(SEED|OTP_INSTALLED|TEST_REPORT|RETRY_LOG|COOKIE)$/

/** When a test fails with `TSUNAGI_SEED` set, prints the command that repeats it: immediately, and again at the end. */
export class SeedReporter implements Reporter {
  readonly #messages: string[] = []

  onTestCaseResult(test: TestCase): void {
    if (test.result().state !== 'failed' || !process.env.TSUNAGI_SEED) return
    const message = `\nRepeat this failure, and pin its seed in a test with the fix:\n  ${repeatCommand(test)}\n`
    process.stdout.write(message)
    this.#messages.push(message)
  }

  onTestRunEnd(): void {
    process.stdout.write(this.#messages.splice(0).join(''))
  }
}

function repeatCommand(test: TestCase): string {
  // Simulators try consecutive seeds and name the one that failed. Starting there skips the schedules that passed.
  const [, seed = process.env.TSUNAGI_SEED] = /seed[ =](\d+)/i.exec(test.result().errors?.[0]?.message ?? '') ?? []
  const variables = Object.entries(process.env)
    .filter(([name]) => name.startsWith('TSUNAGI_') && !INTERNAL.test(name))
    .map(([name, value = '']) => `${name}=${quote(value)}`)
  // Some group titles contain the seed, so only the test's own title is matched.
  const pattern = `${test.name.replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&')}$`

  return [
    `TSUNAGI_SEED=${seed}`,
    ...variables,
    `npx vitest run ${test.module.relativeModuleId} --testTimeout=${test.project.config.testTimeout} -t ${quote(pattern)}`,
  ].join(' ')
}

function quote(word: string): string {
  return /^[\w,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}
