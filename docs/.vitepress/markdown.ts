import { posix } from 'node:path'
import type { MarkdownRenderer } from 'vitepress'

/** Files at the top of the repository that are pages of the site. */
const pages: Readonly<Record<string, string>> = {
  'SECURITY.md': 'reporting.md',
  'CONTRIBUTING.md': 'contributing.md',
  'CHANGELOG.md': 'changelog.md',
}

/**
 * Rewrites links, which are written to work in the repository. Links to pages become site links. Links to other files,
 * such as examples, point to the repository, or become plain text if its URL is not configured.
 */
export function outsideLinks(md: MarkdownRenderer, repository: string | undefined): void {
  md.core.ruler.push('outside-links', ({ tokens, env }) => {
    for (const { children } of tokens) {
      // An opening link ends with the next closing one: links do not nest.
      let lost = false
      for (const token of children ?? []) {
        if (token.type === 'link_open') {
          const href = siteLink(token.attrGet('href') ?? '', env.relativePath ?? '', repository)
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

function siteLink(href: string, page: string, repository: string | undefined): string | undefined {
  if (/^([a-z]+:|#|\/)/.test(href)) return href

  // Links in an included file are relative to the repository root.
  const directory = Object.values(pages).includes(page) ? '.' : posix.join('docs', posix.dirname(page))
  const [path = '', hash = ''] = href.split(/(?=#)/)
  const target = posix.join(directory, path)

  if (target in pages) return `/${pages[target]}${hash}`
  if (/^docs\/.*(\.md|\/)$/.test(target)) return `${target.slice('docs'.length)}${hash}`
  return repository === undefined ? undefined : `${repository}/blob/main/${target}${hash}`
}

/** Inline code: Erlang's `{{a, b}, c}` is not for Vue to fill in, and long paths and names may be broken at their joints. */
export function plainCode(md: MarkdownRenderer): void {
  md.renderer.rules.code_inline = (tokens, index) => {
    const text = md.utils.escapeHtml(tokens[index]?.content ?? '')
    return `<code v-pre>${text.replace(/[/_](?=\w)/g, '$&<wbr>')}</code>`
  }
}
