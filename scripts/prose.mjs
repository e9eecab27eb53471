// Checks Markdown for unidiomatic wording, and for code lines that are too wide for the documentation site.
// Usage: node scripts/prose.mjs [PATH...]. The default is the whole repository.
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join, normalize } from 'node:path'
import { RULES } from './prose-rules.mjs'

// The rules are heuristics, so a few hits are tolerated.
const MAX_HITS_PER_1000_WORDS = 1
const MAX_CODE_COLUMNS = 84

const IGNORED_DIRECTORY = /^(\..*|node_modules|dist|deps|_build|build)$/
const API_REFERENCE = normalize('docs/api')
const COMMENT_OR_CODE_BLOCK = /<!--[\s\S]*?-->|^([ >]*)```[\s\S]*?^[ >]*```/gm

function markdownFiles(path) {
  if (statSync(path).isFile()) return [path]

  return readdirSync(path, { withFileTypes: true })
    .filter((entry) => (entry.isDirectory() ? !IGNORED_DIRECTORY.test(entry.name) : /(?<!\.api)\.md$/.test(entry.name)))
    .map((entry) => join(path, entry.name))
    .filter((child) => child !== API_REFERENCE)
    .flatMap(markdownFiles)
}

const lineAt = (text, index) => text.slice(0, index).split('\n').length

/** Removes everything but the prose. Line breaks are kept, so line numbers stay valid. */
function proseOf(markdown) {
  return markdown
    .replace(COMMENT_OR_CODE_BLOCK, (match) => match.replace(/[^\n]/g, ''))
    .replace(/\]\([^)\n]*\)/g, '')
    .replace(/`[^`\n]*`/g, '§')
    .replace(/https?:\/\/\S+|[[*]/g, '')
    .replace(/[ \t]*\n[ \t]*/g, '\n')
}

function wordingHits(file, prose) {
  const unwrapped = prose.replaceAll('\n', ' ')
  return RULES.flatMap(({ pattern, advice }) =>
    Array.from(
      unwrapped.matchAll(pattern),
      ({ 0: match, index }) => `${file}:${lineAt(prose, index)}: "${match}": write ${advice}`,
    ),
  )
}

function wideCodeLines(file, markdown) {
  const problems = []
  for (const { 0: block, 1: indent, index } of markdown.matchAll(COMMENT_OR_CODE_BLOCK)) {
    const isComment = indent === undefined
    if (isComment) continue

    for (const [offset, line] of block.split('\n').entries()) {
      const columns = [...line].length - indent.length
      if (columns <= MAX_CODE_COLUMNS) continue
      problems.push(`${file}:${lineAt(markdown, index) + offset}: code is ${columns} columns wide`)
    }
  }
  return problems
}

const paths = process.argv.length > 2 ? process.argv.slice(2) : ['.']
const hits = []
const wideLines = []
let words = 0

for (const file of paths.flatMap(markdownFiles)) {
  const markdown = readFileSync(file, 'utf8').replaceAll('\r\n', '\n')
  const prose = proseOf(markdown)
  words += prose.match(/§|[A-Za-z0-9][\w'’.-]*/g)?.length ?? 0
  hits.push(...wordingHits(file, prose))
  wideLines.push(...wideCodeLines(file, markdown))
}

const rate = (1000 * hits.length) / Math.max(words, 1)
for (const problem of [...hits, ...wideLines]) console.log(problem)
console.log(`Wording: ${rate.toFixed(2)} hits per 1,000 words in ${words} words (limit ${MAX_HITS_PER_1000_WORDS})`)
console.log(`Code: ${wideLines.length} lines wider than ${MAX_CODE_COLUMNS} columns`)
if (rate > MAX_HITS_PER_1000_WORDS || wideLines.length > 0) process.exitCode = 1
