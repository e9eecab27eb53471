import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** The repository root. */
export const top = fileURLToPath(new URL('../../', import.meta.url))

/** Reads a file, given its path from the repository root. */
export const read = (path: string): string => readFileSync(join(top, path), 'utf8')

/**
 * A fenced code block, or hidden code that supplies what a page leaves out. HTML comments control how blocks are
 * checked (see CONTRIBUTING.md):
 *
 *     <!-- check: run -->          the next block is run
 *     <!-- check: skip REASON -->  the next block is skipped
 *     <!-- check ts                code the page needs here and does not show
 *     declare const url: string
 *     -->
 */
export interface Block {
  /** The page's path from the repository root. */
  readonly page: string
  /** The line number of the block's first line. */
  readonly line: number
  /** The fence's language, or an empty string if it has none. */
  readonly language: string
  readonly text: string
  readonly hidden: boolean
  readonly run: boolean
  /** Why it is not checked. */
  readonly skip: string | undefined
  /** The file name, if the block's first line marks it as a separate file: `// a.mjs`, `# a.exs`. */
  readonly file: string | undefined
}

/** All pages with code: in the repository root, in `docs/` and in the examples. */
export const pages: readonly string[] = [
  'README.md',
  'CONTRIBUTING.md',
  'SECURITY.md',
  'examples/README.md',
  'bench/README.md',
  ...['docs', 'docs/internals'].flatMap((directory) =>
    readdirSync(join(top, directory))
      .filter((file) => file.endsWith('.md'))
      .map((file) => `${directory}/${file}`),
  ),
]

const fileName = /^(?:\/\/|#) ([\w./-]+\.\w+)$/m

/** Returns a page's blocks in order. Throws on an unknown directive, or one that is not followed by a block. */
export function blocksOf(page: string, text: string = read(page)): Block[] {
  const lines = text.split('\n')
  const blocks: Block[] = []
  let directive: { run: boolean; skip: string | undefined } | undefined
  const fail = (line: number, message: string): never => {
    throw new Error(`${page}:${line}: ${message}`)
  }
  for (let at = 0; at < lines.length; at++) {
    const line = lines[at] as string
    const [, told] = /^\s*<!-- check: (.*) -->$/.exec(line) ?? []
    if (told !== undefined) {
      const [, skip] = /^skip (\S.*)$/.exec(told) ?? []
      if (told !== 'run' && skip === undefined) fail(at + 1, `nobody knows what <!-- check: ${told} --> means`)
      directive = { run: told === 'run', skip }
      continue
    }
    const [, hidden] = /^\s*<!-- check (\w+)$/.exec(line) ?? []
    if (hidden !== undefined) {
      const end = lines.findIndex((it, index) => index > at && it.trim() === '-->')
      if (end < 0) fail(at + 1, 'the comment has no end')
      const body = outdented(lines.slice(at + 1, end), line)
      blocks.push({
        page,
        line: at + 2,
        language: hidden,
        text: body,
        hidden: true,
        run: true,
        skip: undefined,
        file: undefined,
      })
      at = end
      continue
    }
    const [, fence, language] = /^\s*(`{3,})(\S*)/.exec(line) ?? []
    if (fence !== undefined) {
      const end = lines.findIndex((it, index) => index > at && it.trim() === fence)
      if (end < 0) fail(at + 1, 'the block has no end')
      const isDiff = language === 'diff'
      const body = outdented(lines.slice(at + 1, end), line)
      const [first = ''] = body.split('\n')
      blocks.push({
        page,
        line: at + 2,
        language: isDiff ? 'ts' : (language ?? ''),
        text: isDiff ? patched(body) : body,
        hidden: false,
        run: directive?.run ?? false,
        skip: directive?.skip,
        file: fileName.exec(first)?.[1],
      })
      directive = undefined
      at = end
    } else if (directive !== undefined && line.trim() !== '') fail(at + 1, 'a check without a block')
  }
  return blocks
}

/** Returns the lines that result from applying a diff. */
function patched(diff: string): string {
  return diff.replace(/^(-.*|[+ ])/gm, '')
}

/** Removes the indentation that lines have inside a list item. */
function outdented(lines: readonly string[], above: string): string {
  const indent = /^\s*/.exec(above)?.[0].length ?? 0
  return lines.map((line) => line.slice(Math.min(indent, line.length))).join('\n')
}

/** The members of an interface, as a file declares them. */
export function membersOf(file: string, name: string): string[] {
  const [, body = ''] = new RegExp(`export interface ${name}[^{]*\\{([\\s\\S]*?)\\n\\}`).exec(read(file)) ?? []
  return Array.from(body.matchAll(/^ {2}(?:readonly )?'?([\w-]+)'?\??:/gm), ([, member]) => member as string)
}
