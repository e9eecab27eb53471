/** @module-tag slow */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { top } from './pages.ts'

function check(markdown: string): { status: number | null; stdout: string } {
  const cwd = mkdtempSync(join(tmpdir(), 'tsunagi-prose-'))
  try {
    writeFileSync(join(cwd, 'page.md'), markdown)
    return spawnSync(process.execPath, [join(top, 'scripts/prose.mjs')], { cwd, encoding: 'utf8' })
  } finally {
    rmSync(cwd, { recursive: true, force: true })
  }
}

const codeBlock = (line: string, indent = ''): string => ['```ts', line, '```\n'].map((it) => indent + it).join('\n')

describe('the prose check', () => {
  it('reports unidiomatic wording with its line, even across a line break', () => {
    const { status, stdout } = check(`# Title\n\n${codeBlock('a()')}\nSet the\noption \`lag\`.\n`)
    expect(stdout).toContain('page.md:7: "the option §": write the `x` option')
    expect(status).toBe(1)
  })

  it('tolerates one hit per 1,000 words, and no more', () => {
    expect(check(`Start anew. ${'word '.repeat(998)}`).status).toBe(0)
    expect(check(`Start anew. ${'word '.repeat(997)}`).status).toBe(1)
  })

  it('ignores wording in code and comments', () => {
    expect(check(`Call \`anew\`.\n<!-- anew -->\n${codeBlock('// anew')}`).status).toBe(0)
  })

  it('rejects visible code that is wider than 84 columns, not counting list indentation', () => {
    expect(check(codeBlock('x'.repeat(84), '   ')).status).toBe(0)
    expect(check(`<!-- check ts\n${'x'.repeat(100)}\n-->\n`).status).toBe(0)

    const { status, stdout } = check(codeBlock('x'.repeat(85)))
    expect(stdout).toContain('page.md:2: code is 85 columns wide')
    expect(status).toBe(1)
  })
})
