/** The tables of the pages have a row for each thing there is, and for nothing else. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { describe, expect, it } from 'vitest'
import { defaultLimits } from '../../src/base/limits.ts'
import { createProgram } from '../../src/cli/program.ts'
import { TERM_OPTIONS } from '../../src/term/term.ts'
import { membersOf, read, top } from './pages.ts'

/** What is code in the first cells of the rows of a page. */
const firstCells = (page: string): string[] =>
  Array.from(read(page).matchAll(/^\| `([^`]+)` \|/gm), ([, cell]) => cell as string)

/** Every source of the package. */
const sources = readdirSync(join(top, 'src'), { recursive: true, encoding: 'utf8' }).filter((file) =>
  file.endsWith('.ts'),
)

describe('docs/cli.md', () => {
  const section = (heading: string): string =>
    read('docs/cli.md')
      .split(/^## /m)
      .find((it) => it.startsWith(`${heading}\n`)) ?? ''
  const flagsIn = (text: string): string[] => Array.from(text.matchAll(/`(--[\w-]+)/g), ([, flag]) => flag as string)
  const flagsOf = (command: Command): string[] => [
    ...command.options.flatMap(({ long }) => long ?? []),
    ...command.commands.flatMap(flagsOf),
  ]
  const shared = flagsIn(section('Rules for all commands'))

  it.each(createProgram().commands.map((command) => [command.name(), command] as const))(
    'has a section for tsunagi %s, with its options and no others',
    (name, command) => {
      const known = new Set(flagsOf(command))
      const described = new Set(flagsIn(section(name)))
      expect(section(name)).not.toBe('')
      expect([...known].filter((flag) => !described.has(flag) && !shared.includes(flag))).toEqual([])
      expect([...described].filter((flag) => !known.has(flag))).toEqual([])
    },
  )
})

describe('docs/errors.md', () => {
  const codes = Array.from(read('src/base/errors.ts').matchAll(/^ {2}\| '(ERR_\w+)'/gm), ([, code]) => code as string)

  it('has an entry for every code, and no other', () => {
    expect(codes.length).toBeGreaterThan(20)
    expect(firstCells('docs/errors.md').sort()).toEqual([...codes].sort())
  })

  it('has no entry for a code that nothing uses', () => {
    const used = new Set<string>()
    for (const file of sources) {
      if (file === 'base/errors.ts') continue
      for (const [, code] of read(join('src', file)).matchAll(/['"`](ERR_[A-Z_]+)['"`]/g)) used.add(code as string)
    }
    expect(codes.filter((code) => !used.has(code))).toEqual([])
  })
})

describe('docs/limits.md', () => {
  it('has an entry for every limit with its default, and no other', () => {
    const rows = Object.entries(defaultLimits).map(([name, value]) => `| \`${name}\` | ${inWords(name, value)} |`)
    for (const row of rows) expect(read('docs/limits.md')).toContain(row)
    expect(firstCells('docs/limits.md')).toEqual(Object.keys(defaultLimits))
  })
})

describe('docs/nodes.md', () => {
  it('has an entry for every option of startNode, and no other', () => {
    const own = membersOf('src/node/node-options.ts', 'NodeOptions')
    expect(own.length).toBeGreaterThan(10)
    expect(firstCells('docs/nodes.md').sort()).toEqual([...own, ...TERM_OPTIONS].sort())
  })
})

describe('the options of startNode', () => {
  it('that are built upon a node are named in docs/nodes.md', () => {
    const options = membersOf('src/tsunagi-node.ts', 'StartOptions')
    expect(options).toContain('topologies')
    const text = read('docs/nodes.md')
    expect(options.filter((option) => !text.includes(`\`${option}\``))).toEqual([])
  })
})

describe('docs/failure-modes.md', () => {
  it('names for each row code and a test that are there', () => {
    const rows = read('docs/failure-modes.md')
      .split('\n')
      .filter((line) => line.startsWith('|') && line.includes('test/'))
    expect(rows.length).toBeGreaterThan(20)
    for (const row of rows) {
      const paths = Array.from(row.matchAll(/`((?:test|src)\/[^`]+)`/g), ([, path]) => path as string)
      for (const path of paths) expect(existsSync(join(top, path)), path).toBe(true)
    }
  })
})

describe('the API reference', () => {
  it('has every entry of the package', () => {
    const { exports } = JSON.parse(read('package.json')) as { exports: Record<string, unknown> }
    const { entryPoints } = JSON.parse(read('docs/typedoc.json')) as { entryPoints: string[] }
    const files = Object.values(exports).filter((it) => typeof it === 'object') as { default: { types: string } }[]
    const sources = files.map((it) => it.default.types.replace('./dist/', '../src/').replace('.d.ts', '.ts'))
    const patterns = new Set(sources.map((it) => it.replace(/(?<=adapters\/).*/, '*.ts')))
    expect([...entryPoints].sort()).toEqual([...patterns].sort())
  })
})

/** 128 MiB, 4 KiB, 16,000,000. */
function inWords(name: string, value: number): string {
  if (!/Bytes$|^link/.test(name)) return value.toLocaleString('en')
  return value >= 2 ** 20 ? `${value / 2 ** 20} MiB` : `${value / 2 ** 10} KiB`
}
