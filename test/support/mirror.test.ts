/** Keeps `test/` a mirror of `src/`, so that a reader finds the tests of a folder by its path. */
import { existsSync, readdirSync } from 'node:fs'
import { join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { findTaggedFiles } from '../runner/tagged-files.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))

/** The suites in `test/` whose subject is not one folder of `src/`. Each may have subfolders. */
const SPANNING_SUITES = [
  'actors/model',
  'agents',
  'async-context',
  'beam-libraries',
  'browser',
  'differential',
  'docs',
  'environments',
  'fault',
  'frameworks',
  'histories',
  'interop',
  'libraries',
  'observe/alert-scenarios',
  'released',
  'runner',
  'runtimes',
  'scale',
  'support',
  'web',
]

/** Returns the folders, relative to `root`, that directly contain a file with a matching name. */
function foldersWith(root: string, name: RegExp, folder = ''): string[] {
  const entries = readdirSync(join(top, root, folder), { withFileTypes: true })
  const below = entries
    .filter((entry) => entry.isDirectory() && !/^(\.|node_modules$)/.test(entry.name))
    .flatMap((entry) => foldersWith(root, name, folder === '' ? entry.name : `${folder}/${entry.name}`))
  return entries.some((entry) => entry.isFile() && name.test(entry.name)) ? [folder, ...below] : below
}

const sourceFolders = foldersWith('src', /\.ts$/)
const testFolders = foldersWith('test', /\.test\.ts$/)

/** A source file with many test files can have its own folder, as `dns.ts` has in `test/cluster/strategies/dns`. */
function mirrorsSource(folder: string): boolean {
  return [folder, `${folder}.ts`].some((path) => existsSync(join(top, 'src', path)))
}

function isInSuite(folder: string, suite: string): boolean {
  return `${folder}/`.startsWith(`${suite}/`)
}

it('every folder of src/ has tests at the same path in test/', () => {
  const problems = sourceFolders
    .filter((folder) => !testFolders.includes(folder))
    .map((folder) => `src/${folder} has no tests at its path. Move them to test/${folder}, or write one there.`)

  expect(problems).toEqual([])
})

// The READMEs in src/ test their folders with `--mode short`.
it('every folder of src/ has a test in the short suite', () => {
  const leftOut = new Set(['long', 'slow'].flatMap((tag) => findTaggedFiles(tag)))
  const hasShortTest = (folder: string): boolean =>
    readdirSync(join(top, 'test', folder)).some(
      (name) => name.endsWith('.test.ts') && !leftOut.has(posix.join('test', folder, name)),
    )
  const problems = sourceFolders
    .filter((folder) => testFolders.includes(folder) && !hasShortTest(folder))
    .map((folder) => `Every file in test/${folder} is tagged long or slow. Add a fast test there.`)

  expect(problems).toEqual([])
})

it('every folder with tests mirrors src/, unless its suite spans folders', () => {
  const problems = testFolders
    .filter((folder) => !mirrorsSource(folder) && !SPANNING_SUITES.some((suite) => isInSuite(folder, suite)))
    .map(
      (folder) =>
        `test/${folder} has tests, but src/${folder} does not exist. Move them to the path of the code that they test. ` +
        'If they span folders, add the folder to SPANNING_SUITES in test/support/mirror.test.ts.',
    )

  expect(problems).toEqual([])
})

it('every suite that is listed as spanning folders has tests, and mirrors nothing', () => {
  const problems = SPANNING_SUITES.filter(
    (suite) => mirrorsSource(suite) || !testFolders.some((folder) => isInSuite(folder, suite)),
  ).map((suite) => `Remove '${suite}' from SPANNING_SUITES in test/support/mirror.test.ts.`)

  expect(problems).toEqual([])
})
