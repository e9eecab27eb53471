/** @module-tag slow */
/** Keeps the manual's folders, the site's sidebar, the index and the package in step. */
import { execSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { writeLlmsTxt } from '../../docs/.vitepress/llms.ts'
import { sidebar } from '../../docs/.vitepress/sidebar.ts'
import { pages, read, sections, top } from './pages.ts'

const manual = pages.filter((page) => page.startsWith('docs/'))

/** The sidebar with the paths that the index uses. The API reference is generated, so it has no page in the repository. */
const listed = sidebar.map(({ text, items }) => ({
  text,
  items: items.filter(({ link }) => link !== '/api/').map((it) => ({ text: it.text, path: `${it.link.slice(1)}.md` })),
}))

describe('the sidebar', () => {
  it("has one section per folder, with exactly that folder's pages", () => {
    const inFolders = sections.map((folder) => manual.filter((page) => page.startsWith(`docs/${folder}/`)).sort())
    const inSections = listed.map(({ items }) => items.map(({ path }) => `docs/${path}`).sort())
    expect(inSections.sort()).toEqual(inFolders.sort())
  })

  it('leaves out only the index, the home page and the page that Elixir callers are sent to', () => {
    const outside = manual.filter((page) => page.split('/').length === 2)
    expect(outside.sort()).toEqual(['docs/README.md', 'docs/index.md', 'docs/store.md'])
  })
})

describe('docs/README.md', () => {
  it("has the sidebar's sections and pages, in order, and describes each page", () => {
    const [, ...parts] = read('docs/README.md').split(/^## /m)
    const index = parts.map((part) => ({
      text: part.split('\n')[0],
      items: Array.from(part.matchAll(/^- \[(.*?)\]\((.*?)\): \S/gm), ([, text, path]) => ({ text, path })),
    }))
    expect(index).toEqual(listed)
  })

  it('is published as llms.txt, with the Markdown of every page', () => {
    const site = mkdtempSync(join(tmpdir(), 'tsunagi-site-'))
    onTestFinished(() => rmSync(site, { recursive: true }))
    const published = (path: string): string => readFileSync(join(site, path), 'utf8')

    writeLlmsTxt(join(top, 'docs'), site)

    expect(published('llms.txt')).toMatch(/^# .*\n\n> /)
    const paths = listed.flatMap(({ items }) => items.map(({ path }) => path))
    expect(paths.filter((path) => !existsSync(join(site, path)))).toEqual([])
    expect(published('reference/changelog.md')).toMatch(/^# Changelog\n/)
    expect(published('start/where-data-lives.md')).not.toContain('<!--')
  })
})

it('the package has every page of the manual', { tags: ['long'], timeout: 120_000 }, () => {
  const report = execSync('npm pack --dry-run --json --ignore-scripts', { cwd: top, encoding: 'utf8', stdio: 'pipe' })
  const [{ files }] = JSON.parse(report) as [{ files: { path: string }[] }]
  const packed = new Set(files.map(({ path }) => path))
  expect(manual.filter((page) => !packed.has(page))).toEqual([])
})
