import { existsSync, readdirSync } from 'node:fs'
import { posix } from 'node:path'
import type { MarkdownRenderer } from 'vitepress'

/** Files at the top of the repository that are pages of the site. */
const pages: Readonly<Record<string, string>> = {
  'SECURITY.md': 'internals/reporting.md',
  'CONTRIBUTING.md': 'internals/contributing.md',
  'CHANGELOG.md': 'reference/changelog.md',
}

/** Files in `docs/` that are not on the site. The sidebar replaces the index, and `store.md` exists only for an error message. */
export const repositoryOnly = ['README.md', 'store.md']

/** A page that includes a file from the repository root starts with a link to it, because GitHub ignores includes. The site drops the link. */
export function includedPages(md: MarkdownRenderer): void {
  md.core.ruler.before('normalize', 'included-pages', (state) => {
    if (Object.values(pages).includes(state.env.relativePath)) state.src = state.src.replace(/^See \[.*\n/, '')
  })
}

/**
 * Rewrites links, which are written to work in the repository. Links to pages become site links, and a link from a type's
 * name to its source goes to the API reference. Links to other files, such as examples, point to the repository, or become
 * plain text if its URL is not configured.
 */
export function outsideLinks(md: MarkdownRenderer, repository: string | undefined): void {
  const reference = referencePages()

  md.core.ruler.push('outside-links', ({ tokens, env }) => {
    for (const { children } of tokens) {
      // An opening link ends with the next closing one: links do not nest.
      let lost = false
      for (const [index, token] of (children ?? []).entries()) {
        if (token.type === 'link_open') {
          const written = token.attrGet('href') ?? ''
          const typePage = written.startsWith('../src/')
            ? reference.get(children?.[index + 1]?.content ?? '')
            : undefined
          const href = typePage ?? siteLink(written, env.relativePath ?? '', repository)
          lost = href === undefined
          if (href !== undefined) token.attrSet('href', href)
        }
        if (lost && (token.type === 'link_open' || token.type === 'link_close')) {
          lost = token.type === 'link_open'
          token.tag = 'span'
          token.attrs = null
        }
      }
    }
  })
}

/** The pages that TypeDoc has generated, by the name of what they describe. */
function referencePages(): Map<string, string> {
  const directory = new URL('../api', import.meta.url)
  const files = existsSync(directory) ? readdirSync(directory, { recursive: true, encoding: 'utf8' }) : []
  return new Map(
    files.filter((file) => file.endsWith('.md')).map((file) => [posix.basename(file, '.md'), `/api/${file}`]),
  )
}

function siteLink(href: string, page: string, repository: string | undefined): string | undefined {
  if (/^([a-z]+:|#|\/)/.test(href)) return href

  // Links in an included file are relative to the repository root.
  const directory = Object.values(pages).includes(page) ? '.' : posix.join('docs', posix.dirname(page))
  const [path = '', hash = ''] = href.split(/(?=#)/)
  const target = posix.join(directory, path)

  if (target in pages) return `/${pages[target]}${hash}`
  const isPage = /^docs\/.*(\.md|\/)$/.test(target) && !repositoryOnly.includes(target.slice('docs/'.length))
  if (isPage) return `${target.slice('docs'.length)}${hash}`
  return repository === undefined ? undefined : `${repository}/blob/main/${target}${hash}`
}

/** Inline code: Erlang's `{{a, b}, c}` is not for Vue to fill in, and long paths and names may be broken at their joints. */
export function plainCode(md: MarkdownRenderer): void {
  md.renderer.rules.code_inline = (tokens, index) => {
    const text = md.utils.escapeHtml(tokens[index]?.content ?? '')
    return `<code v-pre>${text.replace(/[/_](?=\w)/g, '$&<wbr>')}</code>`
  }
}
