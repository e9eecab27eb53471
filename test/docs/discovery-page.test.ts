import { describe, expect, it } from 'vitest'
import { membersOf, read } from './pages.ts'

/** The inline code in the first column of a section's table. */
function cellsOf(page: string, heading: string): string[] {
  const section = read(page)
    .split(/^#+ /m)
    .find((it) => it.startsWith(`${heading}\n`))
  return Array.from(section?.matchAll(/^\| ([^|]+) \|/gm) ?? [], ([, cell]) => cell as string).flatMap((cell) =>
    Array.from(cell.matchAll(/`([\w:-]+)`/g), ([, code]) => code as string),
  )
}

describe('docs/clusters/discovery.md', () => {
  const page = 'docs/clusters/discovery.md'

  it('has an entry for every option of a topology, and no other', () => {
    const options = membersOf('src/cluster/topology-options.ts', 'TopologyOptions')
    expect(options.length).toBeGreaterThan(5)
    expect(cellsOf(page, 'Configure a topology').sort()).toEqual(options.sort())
  })

  it('has an entry for every event, and for every channel', () => {
    const events = membersOf('src/cluster/topology-reports.ts', 'TopologyEvents')
    const channels = Array.from(
      read('src/cluster/topology-reports.ts').matchAll(/channelWithoutContext\('([^']+)'\)/g),
      ([, name]) => name,
    )
    expect(cellsOf(page, 'Listen for events').sort()).toEqual([...events, ...channels].sort())
  })

  it('has a section for every strategy', () => {
    const exports = read('src/cluster/index.ts').matchAll(/export \{([^}]*)\} from '\.\/strategies\//g)
    const names = Array.from(exports, ([, list]) => (list as string).split(',').map((name) => name.trim())).flat()
    const strategies = names.filter((name) => !name.startsWith('type '))
    expect(strategies).toContain('localEpmd')
    for (const name of strategies) {
      expect(read(page)).toContain(`| [\`${name}\`](#${name.toLowerCase()}) |`)
      expect(read(page)).toContain(`\n### ${name}\n`)
    }
  })
})
