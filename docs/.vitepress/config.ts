import { existsSync, readFileSync } from 'node:fs'
import { defineConfig } from 'vitepress'
import { writeLlmsTxt } from './llms.ts'
import { includedPages, outsideLinks, plainCode, repositoryOnly } from './markdown.ts'
import { miniSearch } from './search.ts'
import { sidebar } from './sidebar.ts'
import { slug } from './slug.ts'

/** Where the source is on the web, such as https://github.com/owner/tsunagi: with it come edit links and a link to it. */
const repository = process.env.DOCS_REPOSITORY

export default defineConfig({
  title: 'Tsunagi',
  description: 'Erlang-style clustering for Node.js',
  lang: 'en-US',
  cleanUrls: true,
  srcExclude: repositoryOnly,
  buildEnd: ({ srcDir, outDir }) => writeLlmsTxt(srcDir, outDir),
  // Once for all pages, not within each: there are hundreds, most of the reference.
  metaChunk: true,
  head: [['link', { rel: 'icon', type: 'image/svg+xml', href: '/icon.svg' }]],
  markdown: {
    anchor: { slugify: slug },
    config: (md) => md.use(includedPages).use(plainCode).use(outsideLinks, repository),
  },
  themeConfig: {
    logo: { light: '/logo.svg', dark: '/logo-dark.svg' },
    nav: [
      { text: 'Getting started', link: '/start/getting-started' },
      { text: 'Production', link: '/operate/production' },
      { text: 'Guarantees', link: '/guarantees/failure-modes' },
      { text: 'API', link: '/api/', activeMatch: '^/api/' },
      { text: manifest('version'), link: '/reference/changelog' },
    ],
    // Only the current page's section is open, so that it stays in view.
    sidebar: { '/': sidebar.map((section) => ({ ...section, collapsed: true })), ...apiSidebars() },
    search: { provider: 'local', options: { miniSearch } },
    outline: [2, 3],
    ...(repository !== undefined && {
      editLink: { pattern: `${repository}/edit/main/docs/:path`, text: 'Edit this page' },
      socialLinks: [{ icon: 'github', link: repository }],
    }),
    footer: { message: 'MIT licensed' },
  },
})

interface Entry {
  readonly text: string
  readonly link?: string
  readonly items?: readonly Entry[]
}

/** What TypeDoc wrote beside its pages; nothing while it has not run. A page shows what its own module exports, and the others. */
function apiSidebars(): Record<string, Entry[]> {
  const file = new URL('../api/typedoc-sidebar.json', import.meta.url)
  if (!existsSync(file)) return {}
  const modules: Entry[] = JSON.parse(readFileSync(file, 'utf8')).flatMap((entry: Entry) => modulesOf(entry, ''))
  const links = modules.map(({ text, link = '' }) => ({ text, link }))
  const own = modules.map(({ link = '', items = [] }): [string, Entry[]] => [
    link,
    links.map((it) => (it.link === link ? { ...it, items } : it)),
  ])
  return { '/api/': links, ...Object.fromEntries(own) }
}

/** A module, whose name is in small letters, and those within it; what they export is in groups with other names. */
function modulesOf({ text, items = [], ...entry }: Entry, parent: string): Entry[] {
  const name = `${parent}${text}`
  const isModule = (it: Entry) => /^[a-z]/.test(it.text) && it.link?.endsWith('/') === true
  const own = { ...entry, text: name, items: items.filter((it) => !isModule(it)) }
  return [own, ...items.filter(isModule).flatMap((it) => modulesOf(it, `${name}/`))]
}

function manifest(field: string): string {
  return JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8'))[field]
}
