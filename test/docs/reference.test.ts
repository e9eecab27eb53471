/** Checks that the reference tables list everything that exists, and nothing else. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Command, Option } from 'commander'
import { describe, expect, it } from 'vitest'
import { defaultLimits } from '../../src/base/limits.ts'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'
import { createProgram } from '../../src/cli/program.ts'
import { TERM_OPTIONS } from '../../src/erlang/term/term.ts'
import { membersOf, read, top } from './pages.ts'

/** The inline code in the first column of a page's tables. */
const firstCells = (page: string): string[] =>
  Array.from(read(page).matchAll(/^\| `([^`]+)` \|/gm), ([, cell]) => cell as string)

/** All source files of the package. */
const sources = readdirSync(join(top, 'src'), { recursive: true, encoding: 'utf8' }).filter((file) =>
  file.endsWith('.ts'),
)

describe('docs/reference/cli.md', () => {
  const page = read('docs/reference/cli.md')
  const { commands } = createProgram()
  const optionsOf = (command: Command): Option[] => [...command.options, ...command.commands.flatMap(optionsOf)]
  const options = commands.flatMap(optionsOf)

  it('has a heading for every command, and no other', () => {
    const documented = Array.from(page.matchAll(/^### (.*)/gm), ([, names]) => (names as string).split(', ')).flat()
    expect(documented.sort()).toEqual(commands.map((command) => command.name()).sort())
  })

  it('mentions only flags that exist', () => {
    const flags = Array.from(page.matchAll(/`(--[\w-]+)/g), ([, flag]) => flag)
    expect(flags.filter((flag) => !options.some(({ long }) => long === flag))).toEqual([])
  })

  it('can leave the other flags to --help, which describes all of them', () => {
    expect(options.filter(({ description }) => description === '').map(({ long }) => long)).toEqual([])
  })
})

describe('docs/reference/errors.md', () => {
  const codes = Array.from(read('src/base/errors.ts').matchAll(/^ {2}\| '(ERR_\w+)'/gm), ([, code]) => code as string)

  it('has an entry for every code, and no other', () => {
    expect(codes.length).toBeGreaterThan(20)
    const listed = read('docs/reference/errors.md').match(/^\| `[^|]+/gm) ?? []
    expect(listed.flatMap((cell) => cell.match(/ERR_\w+/g) ?? []).sort()).toEqual([...codes].sort())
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

describe('docs/reference/limits.md', () => {
  it('has an entry for every limit with its default, and no other', () => {
    const rows = Object.entries(defaultLimits).map(([name, value]) => `| \`${name}\` | ${inWords(name, value)} |`)
    for (const row of rows) expect(read('docs/reference/limits.md')).toContain(row)
    expect(firstCells('docs/reference/limits.md')).toEqual(Object.keys(defaultLimits))
  })
})

describe('docs/reference/configuration.md', () => {
  it('has an entry for every option of startNode, and no other', () => {
    const [, section = ''] = read('docs/reference/configuration.md').split(/^## /m)
    const documented = Array.from(section.matchAll(/^\| `(\w+)` \|/gm), ([, option]) => option)
    const options = new Set([
      ...membersOf('src/erlang/peers/node-options.ts', 'NodeOptions'),
      ...membersOf('src/start/start-options.ts', 'StartOptions'),
    ])
    expect(documented.sort()).toEqual([...options].sort())
    expect(TERM_OPTIONS.filter((option) => !section.includes(`\`${option}\``))).toEqual([])
  })
})

describe('docs/reference/options.md', () => {
  const sections = read('docs/reference/options.md').split(/^## /m)

  it.each([
    ['Modules and actors', 'ProviderOptions'],
    ['Modules and actors', 'HostActorsOptions'],
    ['Actor storage', 'StorageListOptions'],
    ['Stores', 'StoreOptions'],
    ['Stores', 'StoreEvents'],
    ['Services', 'ServiceInstance'],
    ['Distributed functions', 'FunctionOptions'],
    ['Discovery', 'CommonDnsOptions'],
    ['Discovery', 'GossipOptions'],
    ['Discovery', 'KubernetesOptions'],
    ['Presence', 'PresenceOptions'],
    ['TLS', 'TlsRoleOptions'],
    ['TLS', 'TlsOptions'],
    ['Monitoring', 'DashboardAccess'],
    ['Monitoring', 'OpenTelemetryOptions'],
    ['Monitoring', 'Condition'],
    ['NestJS', 'TsunagiClientOptions'],
    ['NestJS', 'TsunagiServerOptions'],
  ])('lists under "%s" every property of %s', (heading, name) => {
    const declaration = new RegExp(`export interface ${name}\\b`)
    const file = sources.find((source) => declaration.test(read(`src/${source}`)))
    const properties = membersOf(`src/${file}`, name)
    const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? ''
    expect(properties).not.toEqual([])
    expect(properties.filter((property) => !new RegExp(`\\b${property}[:,('\`]`).test(section))).toEqual([])
  })
})

describe('docs/adapters/from-redis.md', () => {
  it('lists the library versions that the adapters accept', () => {
    const rows = Array.from(read('docs/adapters/from-redis.md').matchAll(/^\| \[`([^`]+)`\]\S+ \| (\S+) to (\d+)\.x/gm))
    expect(rows.length).toBeGreaterThan(8)
    for (const [, name = '', oldest, newest] of rows) {
      expect(OPTIONAL_PACKAGES[name], name).toMatchObject({ oldest, newest: Number(newest) })
    }
  })
})

describe('docs/guarantees/failure-modes.md', () => {
  /** The tests that demonstrate each section. */
  const evidence: Readonly<Record<string, readonly string[]>> = {
    'A node crashes or disconnects': [
      'erlang/process/calls',
      'erlang/process/monitors',
      'erlang/process/links',
      'erlang/kernel/rpc/calls',
      'interop/failures',
      'interop/pg',
      'interop/presence-faults',
      'erlang/peers/connector',
    ],
    'A node hangs': [
      'interop/failures',
      'engines/embedded/replication/voter-schedules',
      'fault/store-locks',
      'fault/store-computing',
    ],
    'A receiver is too slow': [
      'fault/slow-reader',
      'erlang/process/mailbox',
      'pubsub/embedded/embedded-engine',
      'pubsub/local-delivery',
    ],
    'A network partition': [
      'fault/partition',
      'fault/store-partition',
      'fault/unreachable',
      'interop/global-partitions',
    ],
    'Discovery or a server fails': [
      'erlang/epmd/takeover',
      'erlang/epmd/registration',
      'cluster/topology',
      'erlang/link/tls',
      'engines/database/faults',
      'engines/nats/pubsub/pubsub',
    ],
    'Rare conditions': ['erlang/epmd/takeover'],
  }

  it('has tests for every section', () => {
    const headings = Array.from(
      read('docs/guarantees/failure-modes.md').matchAll(/^## (.*)/gm),
      ([, heading]) => heading,
    )
    expect(headings).toEqual([expect.stringMatching(/^Example: /), ...Object.keys(evidence)])
    const files = Object.values(evidence).flat()
    expect(files.filter((file) => !existsSync(join(top, `test/${file}.test.ts`)))).toEqual([])
  })
})

describe('the API reference', () => {
  it('has every entry of the package', () => {
    const { exports } = JSON.parse(read('package.json')) as { exports: Record<string, unknown> }
    const { entryPoints } = JSON.parse(read('docs/typedoc.json')) as { entryPoints: string[] }
    const files = Object.values(exports).filter((it) => typeof it === 'object') as { default: { types: string } }[]
    const sources = files.map((it) => it.default.types.replace('./dist/', '../src/').replace('.d.ts', '.ts'))
    const patterns = new Set(sources.map((it) => it.replace(/(?<=adapters\/)[^/]*$/, '*.ts')))
    expect([...entryPoints].sort()).toEqual([...patterns].sort())
  })
})

/** 128 MiB, 4 KiB, 16,000,000. */
function inWords(name: string, value: number): string {
  if (!/Bytes$|^link/.test(name)) return value.toLocaleString('en')
  return value >= 2 ** 20 ? `${value / 2 ** 20} MiB` : `${value / 2 ** 10} KiB`
}
