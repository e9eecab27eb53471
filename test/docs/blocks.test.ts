/** @module-tag long */
/** Checks every code block on every page. See `pages.ts` and CONTRIBUTING.md for the comment directives. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as kubernetes from '@kubernetes/client-node'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'
import { availableReleases } from '../support/releases.ts'
import { describeSkipped } from '../support/tools.ts'
import { elixirProblems } from './elixir.ts'
import { type Block, blocksOf, pages } from './pages.ts'
import { problemsOf } from './shell.ts'
import { Programs, programOf } from './type-script.ts'

const blocks = pages.flatMap((page) => blocksOf(page))
const checked = blocks.filter(({ skip }) => skip === undefined)
const of = (...languages: string[]): Block[] => checked.filter(({ language }) => languages.includes(language))

const scripts = ['ts', 'js', 'mts', 'mjs']
const known = [...scripts, 'json', 'yaml', 'sh', 'elixir', 'erlang', 'text']

/** Pages whose blocks need other nodes to run, and have a test that starts them. */
const apart = new Set(['docs/beam/phoenix.md'])

/** The allowed reasons for skipping a block. Add new reasons here. */
const skipped = /^(quoted from \S|untyped, and run by \S|for another tool: \S|\S+ is not a dependency$)/

describe('the code blocks on all pages', () => {
  it('use a language that is checked, or give a reason for being skipped', () => {
    const strange = blocks.filter(({ language, skip }) => skip === undefined && !known.includes(language))
    expect(strange.map(({ page, line, language }) => `${page}:${line}: ${language}`)).toEqual([])
    const unexplained = blocks.filter(({ skip }) => skip !== undefined && !skipped.test(skip))
    expect(unexplained.map(({ page, line, skip }) => `${page}:${line}: ${skip}`)).toEqual([])
    const counts: Record<string, number> = {}
    for (const { language, skip, hidden } of blocks) {
      const key = hidden ? `hidden ${language}` : skip === undefined ? language : 'skipped'
      counts[key] = (counts[key] ?? 0) + 1
    }
    process.stdout.write(`Blocks of the pages: ${JSON.stringify(counts)}\n`)
    expect(of(...scripts).length).toBeGreaterThan(50)
  })

  it('are valid JSON or YAML if they are labeled as such', () => {
    for (const { text } of of('json')) expect(() => JSON.parse(text), text).not.toThrow()
    for (const { text } of of('yaml')) expect(kubernetes.loadAllYaml(text), text).not.toEqual([])
  })

  it('use only CLI options and scripts that exist', () => {
    const problems = of('sh').flatMap((block) => {
      const files = blocks.filter(({ page, file }) => page === block.page && file !== undefined)
      return problemsOf(block, new Set(files.map(({ file }) => file as string)))
    })
    // Commands that are shown together with their output.
    const shown = of('text').flatMap((block) => {
      const text = Array.from(block.text.matchAll(/^\$ .*$/gm), ([line]) => line).join('\n')
      return problemsOf({ ...block, text }, new Set())
    })
    expect([...problems, ...shown]).toEqual([])
  })
})

describe('the TypeScript of the pages', () => {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-docs-'))
  const programs = new Programs(folder)
  const running: string[] = []
  let errors: string[]
  afterAll(() => rmSync(folder, { recursive: true, force: true }))

  beforeAll(async () => {
    for (const page of pages) {
      const all = of(...scripts).filter((block) => block.page === page)
      const name = page.replace(/\.md$/, '')
      const own = all.filter(({ file }) => file === undefined)
      if (own.length > 0) programs.add(`${name}/page`, programOf(own))
      const run = own.filter((block) => block.run)
      if (run.some(({ hidden }) => !hidden) && !apart.has(page)) {
        programs.add(`${name}/run`, programOf(run))
        running.push(`${name}/run`)
      }
      const files = all.filter(({ file }) => file !== undefined)
      for (const [index, block] of files.entries()) {
        programs.addFile(`${name}/file-${index}/${block.file?.replace(/\.\w+$/, '')}`, block)
      }
    }
    errors = await programs.errors()
  })

  it('includes runnable examples, and has no type errors outside the pages', () => {
    expect(running.length).toBeGreaterThan(3)
    expect(errors.filter((error) => !pages.some((page) => error.startsWith(`${page}:`)))).toEqual([])
  })

  const withScripts = pages.filter((page) => of(...scripts).some((block) => block.page === page))

  it.each(withScripts)('in %s type-checks against the built package, and its examples run', async (page) => {
    expect(errors.filter((error) => error.startsWith(`${page}:`))).toEqual([])

    const name = `${page.replace(/\.md$/, '')}/run`
    if (!running.includes(name)) return
    const env = { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'docs' }
    const script =
      'const [, file] = process.argv; import(file).then(() => process.exit(), (error) => { console.error(error); process.exit(1) })'
    await using program = startNodeProcess(['-e', script, programs.compiled(name)], { env, cwd: folder })
    const { code } = await program.exited
    expect(code, program.output.join('\n')).toBe(0)
  })
})

const release = availableReleases().find(({ elixir }) => elixir !== undefined)
const group = 'the Elixir and Erlang of the pages'
if (release === undefined) {
  describeSkipped(group, ['elixir'], () => it('is compiled', () => expect.hasAssertions()))
} else {
  describe(`${group} (${release.title})`, () => {
    it('is compiled', () => {
      expect(of('elixir').length).toBeGreaterThan(10)
      expect(elixirProblems(release, of('elixir', 'erlang'))).toEqual([])
    })
  })
}
