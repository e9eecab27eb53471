import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/**
 * Publishes the manual for language models (https://llmstxt.org). The index already has that format, so it becomes
 * `llms.txt`, and each page that it links to is published as Markdown beside its HTML.
 */
export function writeLlmsTxt(docsDir: string, outDir: string): void {
  const index = readFileSync(join(docsDir, 'README.md'), 'utf8')
  writeFileSync(join(outDir, 'llms.txt'), index)

  for (const [, page = ''] of index.matchAll(/^- \[.*?\]\((.*?)\)/gm)) {
    mkdirSync(dirname(join(outDir, page)), { recursive: true })
    writeFileSync(join(outDir, page), markdownOf(join(docsDir, page)))
  }
}

/** A page as its readers see it: with the file that it includes, and without the directives for the tests. */
function markdownOf(file: string): string {
  const text = readFileSync(file, 'utf8')
  const [, included] = /^<!--@include: (\S+)-->$/m.exec(text) ?? []
  if (included === undefined) return text.replace(/^ *<!-- check[\s\S]*?-->\n+/gm, '')

  // The included files are in the repository root, and their pages are one folder deep.
  return readFileSync(join(dirname(file), included), 'utf8').replaceAll('](docs/', '](../')
}
