// Assembles a checkout with a release's tests, manual and examples, and today's product.
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { releasedDirectory } from '../build.ts'
import { adaptImports } from './imports.ts'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const PRODUCT = ['src', 'web', 'elixir', 'dist', 'package.json', 'package-lock.json', 'CHANGELOG.md']

function git(...args: string[]): string[] {
  // In a container, root does not own the mounted repository.
  return execFileSync('git', ['-c', `safe.directory=${resolve(root)}`, ...args], { cwd: root, encoding: 'utf8' }).split(
    '\n',
  )
}

/** Fills a new directory. Returns the test files that it leaves out, each with the internal import that is gone. */
export function checkOut(tree: string): [file: string, missing: string][] {
  const commit = readFileSync(join(releasedDirectory, '.commit'), 'utf8').trim()
  const read = (path: string): string => readFileSync(join(tree, path), 'utf8')
  mkdirSync(tree)
  git('archive', `--output=${tree}.tar`, commit)
  execFileSync('tar', ['-xf', `${tree}.tar`, '-C', tree])

  const exports = JSON.stringify(JSON.parse(read('package.json')).exports)
  const entryPoints = Array.from(exports.matchAll(/dist\/([^"]+)\.js"/g), ([, path]) => `src/${path}.ts`)
  for (const path of PRODUCT) {
    rmSync(join(tree, path), { recursive: true, force: true })
    cpSync(join(root, path), join(tree, path), { recursive: true })
  }
  symlinkSync(join(root, 'node_modules'), join(tree, 'node_modules'))

  const list = (...paths: string[]): string[] => git('ls-tree', '-r', '--name-only', commit, ...paths)
  const sources = new Set(list('src', 'web'))
  const tests = list('test').filter((path) => /\.m?[jt]sx?$/.test(path))
  const renames = git('diff', '--name-status', '--find-renames', '-l0', '--diff-filter=R', commit, '--', 'src', 'web')
  const { adapted, gone } = adaptImports(new Map(tests.map((path) => [path, read(path)])), {
    renames: new Map(renames.map((line) => line.split('\t').slice(1) as [string, string])),
    isInternal: (path) => sources.has(path) && !entryPoints.includes(path),
    read: (path) => (existsSync(join(tree, path)) ? read(path) : undefined),
  })
  for (const [path, text] of adapted) writeFileSync(join(tree, path), text)

  const skipped = [...gone].filter(([path]) => path.endsWith('.test.ts'))
  for (const [path] of skipped) rmSync(join(tree, path))
  return skipped
}

/**
 * Provides the builds that the release's tests form mixed clusters with. Today's nodes no longer support those versions,
 * so the release itself stands in for each of them. Tests of older data and unsupported peers get the real builds.
 */
export function linkOlderBuilds(tree: string, target: string): void {
  const source = readFileSync(join(tree, 'test/released/build.ts'), 'utf8')
  const suffixes = new Set(['', ...(source.match(/\d+\.\d+\.\d+/g) ?? []).map((version) => `-${version}`)])
  for (const suffix of suffixes) symlinkSync(releasedDirectory, target + suffix)

  const setup = readFileSync(join(tree, 'scripts/released-setup.sh'), 'utf8')
  for (const suffix of new Set(setup.match(/(?<=\$released)-[\d.]+/g))) {
    if (!suffixes.has(suffix)) symlinkSync(releasedDirectory + suffix, target + suffix)
  }
}
