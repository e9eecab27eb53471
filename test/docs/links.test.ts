import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, normalize } from 'node:path'
import { describe, expect, it } from 'vitest'
import { slug } from '../../docs/.vitepress/slug.ts'
import { pages, read, top } from './pages.ts'

/** The anchors that GitHub and the site generate from a page's headings. */
function anchorsOf(page: string): Set<string> {
  const [, included] = /^<!--@include: \.\.\/\.\.\/(\S+)-->$/m.exec(read(page)) ?? []
  const headings = prose(included ?? page).matchAll(/^#{1,6} (.*)$/gm)
  return new Set(
    Array.from(headings, ([, heading]) => slug((heading as string).replace(/\[([^\]]*)\]\([^)]*\)/g, '$1'))),
  )
}

/** A page without its code blocks. */
function prose(page: string): string {
  return read(page).replace(/^(\s*)```[\s\S]*?^\1```$/gm, '')
}

/** Whether a path from the repository root, with an optional anchor, leads somewhere. */
function resolves(link: string): boolean {
  const [page = '', anchor] = link.split('#')
  return existsSync(join(top, page)) && (anchor === undefined || anchorsOf(page).has(anchor))
}

/** The paths into the manual that a folder's files name, outside Markdown links. Each is paired with its file. */
function pathsIn(folder: string): [file: string, path: string][] {
  const isText = /\.([cm]?[jt]sx?|exs?|gleam|md|livemd|ya?ml|toml|json|service|sh)$|Dockerfile$/
  return filesIn(folder)
    .filter((file) => isText.test(file))
    .flatMap((file) => {
      const paths = read(file).match(/(?<![\w/])docs\/[\w./-]+\.(md|json|yml)(#[\w-]+)?/g) ?? []
      return paths.map((path): [string, string] => [file, path])
    })
}

function filesIn(folder: string): string[] {
  return readdirSync(join(top, folder), { withFileTypes: true })
    .filter(({ name }) => !/^(\..*|node_modules|deps|_build|build|dist|results)$/.test(name))
    .flatMap((entry) => (entry.isDirectory() ? filesIn(`${folder}/${entry.name}`) : `${folder}/${entry.name}`))
}

describe('paths into the manual', () => {
  it('exist in messages, comments, examples and the Elixir package', () => {
    const paths = ['src', 'web', 'examples', 'elixir', 'bench', 'scripts', 'docs/grafana'].flatMap(pathsIn)
    expect(paths.length).toBeGreaterThan(20)
    expect(paths.filter(([, path]) => !resolves(path))).toEqual([])
  })

  it('include the one that a store sends to Elixir callers', () => {
    expect(pathsIn('src').map(([, path]) => path)).toContain('docs/store.md')
  })
})

describe('the pages', () => {
  it('have no broken links', () => {
    const dead: string[] = []
    for (const page of [...pages, 'CHANGELOG.md']) {
      for (const [, href = ''] of prose(page)
        .replace(/`[^`]*`/g, '')
        .matchAll(/\]\(([^)\s]+)\)/g)) {
        if (/^https?:/.test(href)) continue
        const [path = '', anchor] = href.split('#')
        const target = path === '' ? page : normalize(join(dirname(page), path))
        // The API reference exists only after the site is built, and the sources are not in the package.
        const isAbsent = target.startsWith('docs/api/') || (target.startsWith('src/') && !page.startsWith('src/'))
        if (isAbsent || !existsSync(join(top, target))) dead.push(`${page}: ${href}`)
        else if (anchor !== undefined && target.endsWith('.md') && !anchorsOf(target).has(anchor))
          dead.push(`${page}: ${href}`)
      }
    }
    expect(dead).toEqual([])
  })
})
