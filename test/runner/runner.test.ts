/** @module-tag long */
import { expect, test } from 'vitest'
import { OsProcess } from '../support/os-process.ts'
import { closeness } from './changed.ts'

/** Runs a Vitest command on `fixtures/flaky.ts`, or in the mode `short` on `fixtures/tiers.ts`. */
async function run(command: string): Promise<string> {
  const env = { PATH: process.env.PATH, CI: 'true', NO_COLOR: '1', TSUNAGI_OTP: 'none' }
  await using shell = new OsProcess('sh', ['-c', `${command} --config test/runner/fixtures/config.ts`], { env })
  await shell.exited
  return shell.output.join('\n')
}

test('only a test with a real process is retried, and the run lists it with its first error', async () => {
  const output = await run('npx vitest run')

  expect(output).toContain('1 failed | 1 passed')
  expect(output.match(/^RETRIED.*\n.*/gm)).toEqual([expect.stringMatching(/with a process\n.*first attempt/)])
})

test('a run with a random seed retries nothing, and prints a command that repeats each failure', async () => {
  const output = await run('TSUNAGI_SEED=random npx vitest run')
  expect(output).toContain('2 failed (2)')

  const seed = Number(/^TSUNAGI_SEED=(\d+)$/m.exec(output)?.[1])
  const [command = ''] = /TSUNAGI_SEED=.*in memory.*/.exec(output) ?? []
  expect(command).toContain(`TSUNAGI_SEED=${seed + 7} `)
  expect(await run(command)).toContain('1 failed | 1 skipped')
})

test('a short run prints its progress, the output of its tests, and one line for each missing tool', async () => {
  const output = await run('npx vitest run --mode short')

  expect(output).toMatch(/1 of 1 files.*1 passed \| 4 skipped/s)
  expect(output).toContain('a stray line')
  expect(output).not.toContain('tiers.ts')
  expect(output.match(/needs .*/g)).toEqual(['needs ecto: 1 test', 'needs erl: 2 tests', 'needs ip (iproute2): 1 test'])
})

test('a short run in CI includes the slow tests, names its failures, and rejects skipped tests', async () => {
  const output = await run('FAIL=1 TSUNAGI_TEST=slow TSUNAGI_REQUIRE_INTEROP=1 npx vitest run --mode short')

  expect(output).toMatch(/× is short.*1 failed \| 1 passed \| 3 skipped.*allows no skipped test/s)
})

test("a changed file is closest to its own test, then to its folder's tests", () => {
  const tests = ['store/mesh/disk', 'store/mesh/loading', 'store/roles', 'term/encode']

  expect(tests.map((name) => closeness(`test/${name}.test.ts`, 'src/store/mesh/disk.ts'))).toEqual([3, 2, 1, 0])
})
