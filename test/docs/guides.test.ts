/** Keeps the guides and the Guarantees pages short. CONTRIBUTING.md says where other topics belong. */
import { describe, expect, it } from 'vitest'
import { pages, read } from './pages.ts'

const MAX_WORDS = 900
const MAX_LIMITS = 5
const MAX_GUARANTEE_WORDS = 3500

const guides = pages.filter((page) => /^docs\/(?!guarantees|reference|internals)\w+\//.test(page))

/** Counts words as `scripts/prose.mjs` does: tables count, code blocks do not, and inline code is one word. */
function wordsOf(markdown: string): number {
  const prose = markdown
    .replace(/<!--[\s\S]*?-->|^[ >]*```[\s\S]*?^[ >]*```/gm, '')
    .replace(/\]\([^)\n]*\)/g, '')
    .replace(/`[^`\n]*`/g, '§')
  return prose.match(/§|[A-Za-z0-9][\w'’.-]*/g)?.length ?? 0
}

function limitsOf(markdown: string): number {
  const section = markdown.split(/^## /m).find((it) => it.startsWith('Limits\n'))
  return section?.match(/^- /gm)?.length ?? 0
}

describe('the pages outside Guarantees, Reference and Internals', () => {
  it(`have fewer than ${MAX_WORDS} words of prose`, () => {
    expect(guides.length).toBeGreaterThan(30)
    expect(guides.filter((page) => wordsOf(read(page)) >= MAX_WORDS)).toEqual([])
  })

  it(`list at most ${MAX_LIMITS} limits`, () => {
    expect(guides.filter((page) => limitsOf(read(page)) > MAX_LIMITS)).toEqual([])
  })
})

it(`the Guarantees pages have fewer than ${MAX_GUARANTEE_WORDS} words of prose`, () => {
  const guarantees = pages.filter((page) => page.startsWith('docs/guarantees/'))
  expect(guarantees.length).toBeGreaterThan(5)
  expect(guarantees.filter((page) => wordsOf(read(page)) >= MAX_GUARANTEE_WORDS)).toEqual([])
})
