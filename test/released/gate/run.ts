// Runs the last release's short tests against today's source and build, and fails unless `accepted.ts` lists each failure.
// Usage: npm run check:released [-- PART_OF_A_PATH...]
import { chmodSync, mkdtempSync, realpathSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { startVitest, type TestModule } from 'vitest/node'
import { LAST_RELEASE } from '../build.ts'
import { ACCEPTED, type AcceptedFailure } from './accepted.ts'
import { checkOut, linkOlderBuilds } from './checkout.ts'

type Failure = Pick<AcceptedFailure, 'file' | 'title'>

/** Includes the errors of imports and hooks, which belong to no test. */
function failuresOf(module: TestModule): Failure[] {
  const tests = Array.from(module.children.allTests('failed'), ({ fullName }) => fullName)
  const errors = [module, ...module.children.allSuites()].flatMap((suite) => suite.errors())
  return [...tests, ...errors.map(({ message }) => message)].map((title) => ({ file: module.relativeModuleId, title }))
}

function covers(accepted: AcceptedFailure, { file, title }: Failure): boolean {
  return accepted.file === file && title.includes(accepted.title)
}

const work = realpathSync(mkdtempSync(join(tmpdir(), 'tsunagi-gate-')))
process.on('exit', () => rmSync(work, { recursive: true, force: true }))
// Some tests run the build as another user.
chmodSync(work, 0o755)
const [tree, builds] = [join(work, 'tree'), join(work, 'released')]
const skipped = checkOut(tree)
linkOlderBuilds(tree, builds)

process.chdir(tree)
process.env.TSUNAGI_RELEASED_DIR = builds
process.env.TSUNAGI_TEST ??= 'slow'
const vitest = await startVitest('test', process.argv.slice(2), { mode: 'short', run: true })
await vitest.close()

const modules = vitest.state.getTestModules()
const count = (state: 'passed' | 'pending'): number => modules.flatMap((it) => [...it.children.allTests(state)]).length
const unhandled = vitest.state.getUnhandledErrors() as Record<string, string | undefined>[]
const failures = [
  ...modules.flatMap(failuresOf),
  ...unhandled.map((it) => ({
    file: it.VITEST_TEST_PATH?.slice(tree.length + 1) ?? '',
    title: `unhandled error: ${it.message}`,
  })),
]
const breaks = failures.filter((failure) => !ACCEPTED.some((accepted) => covers(accepted, failure)))
const listed = ACCEPTED.filter(({ file }) => modules.some((module) => module.relativeModuleId === file))

const lines = [
  ...skipped.map(([file, missing]) => `skipped   ${file}: ${missing} is gone`),
  ...listed.map((it) => {
    const verdict = failures.some((failure) => covers(it, failure)) ? 'accepted' : 'unneeded'
    return `${verdict}  ${it.file}: ${it.title} (${it.kind}) ${it.reason}`
  }),
  ...breaks.map(({ file, title }) => `BROKEN    ${file}: ${title}`),
  `The tests of ${LAST_RELEASE}: ${count('passed')} passed, ${failures.length - breaks.length} accepted, ` +
    `${breaks.length} broken, ${count('pending')} unfinished. ${modules.length} files ran, and ${skipped.length} were skipped for their imports.`,
]
const hasPassed = breaks.length === 0 && count('pending') === 0 && count('passed') > 0
process.stdout.write(`\n${lines.join('\n')}\n`, () => process.exit(hasPassed ? 0 : 1))
