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

describe('links to the manual', () => {
  it('work in messages and comments of the source', () => {
    const links = readdirSync(join(top, 'src'), { recursive: true, encoding: 'utf8' })
      .filter((file) => file.endsWith('.ts'))
      .flatMap((file) => read(`src/${file}`).match(/(?<![\w/])docs\/[\w./-]+\.md(#[\w-]+)?/g) ?? [])
    expect(links.length).toBeGreaterThan(20)
    expect(links.filter((link) => !resolves(link))).toEqual([])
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
        if (/^(docs\/api|src)\//.test(target) || !existsSync(join(top, target))) dead.push(`${page}: ${href}`)
        else if (anchor !== undefined && target.endsWith('.md') && !anchorsOf(target).has(anchor))
          dead.push(`${page}: ${href}`)
      }
    }
    expect(dead).toEqual([])
  })

  it('are all in the sidebar of the site', () => {
    const config = read('docs/.vitepress/config.ts')
    const names = pages
      .filter((page) => page !== 'docs/store.md')
      .flatMap((page) => /^docs\/(.*)\.md$/.exec(page)?.[1] ?? [])
    const links = names.map((name) => `link: '/${name === 'index' ? '' : name}'`)
    expect(links.filter((link) => !config.includes(link))).toEqual([])
  })
})
