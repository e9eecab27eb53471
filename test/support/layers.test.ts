import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'

const top = fileURLToPath(new URL('../../', import.meta.url))

// Repeats the table in scripts/layers.mjs on purpose, because the generated lint rules are under test.
const toRoles = ['base', 'term', 'process', 'kernel', 'local-node', 'engine', 'key-value', 'roles']
const toStore = [...toRoles, 'services', 'functions', 'backup', 'store']
const core = [...toStore, 'epmd', 'link', 'node', 'calls', 'cluster', 'pubsub']
const layers: Readonly<Record<string, readonly string[]>> = {
  base: [],
  term: ['base'],
  epmd: ['base'],
  link: ['base', 'term'],
  process: ['base', 'term'],
  node: ['base', 'term', 'epmd', 'link', 'process'],
  kernel: ['base', 'term', 'link', 'process', 'node'],
  calls: ['base', 'term', 'link', 'process', 'node', 'kernel'],
  'local-node': ['base', 'term', 'link', 'process', 'node', 'kernel', 'calls'],
  cluster: ['base', 'term', 'node', 'kernel', 'local-node'],
  pubsub: ['base', 'term', 'process', 'kernel', 'local-node'],
  engine: ['base', 'term', 'kernel', 'local-node'],
  'engine-embedded': ['base', 'term', 'process', 'kernel', 'local-node', 'engine'],
  'engine-nats': ['base', 'term', 'pubsub', 'engine'],
  'engine-database': ['base', 'term', 'engine'],
  'key-value': ['base', 'term', 'engine'],
  roles: ['base', 'term', 'engine', 'key-value'],
  services: toRoles,
  functions: ['base', 'term', 'engine'],
  backup: [...toRoles, 'functions'],
  store: toStore,
  actors: [...toStore, 'calls', 'pubsub'],
  observe: [...core, 'actors'],
  'elixir-client': ['base', 'term', 'kernel', 'local-node', 'calls'],
  adapters: ['base', 'term', 'tsunagi'],
  bullmq: ['base', 'term', 'tsunagi'],
  serve: ['base', 'term'],
  testing: [...core, 'observe', 'tsunagi'],
  config: ['base', 'term', 'cluster', 'tsunagi'],
  cli: [...core, 'observe', 'serve', 'testing', 'config', 'elixir-client', 'tsunagi'],
}
const names = [...Object.keys(layers), 'tsunagi']

/**
 * Lints the given files with the project's rules, and returns the line numbers of forbidden imports.
 */
function forbidden(planted: Readonly<Record<string, readonly string[]>>): Record<string, number[]> {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-layers-'))
  try {
    const { vcs: _, $schema: __, ...config } = JSON.parse(readFileSync(join(top, 'biome.json'), 'utf8'))
    writeFileSync(join(folder, 'biome.json'), JSON.stringify(config))
    copyFileSync(join(top, 'biome.layers.json'), join(folder, 'biome.layers.json'))
    for (const [file, lines] of Object.entries(planted)) {
      mkdirSync(dirname(join(folder, file)), { recursive: true })
      writeFileSync(join(folder, file), `${lines.join('\n')}\n`)
    }
    const found: Record<string, number[]> = Object.fromEntries(Object.keys(planted).map((file) => [file, []]))
    for (const match of lint(folder).matchAll(/noRestrictedImports,file=(\S+?),line=(\d+)/g)) {
      const file = Object.keys(planted).find((name) => match[1]?.endsWith(`/${name}`) || match[1] === name)
      found[file ?? '']?.push(Number(match[2]))
    }
    for (const lines of Object.values(found)) lines.sort((a, b) => a - b)
    return found
  } finally {
    rmSync(folder, { recursive: true })
  }
}

function lint(folder: string): string {
  const biome = join(top, 'node_modules/@biomejs/biome/bin/biome')
  const args = [biome, 'lint', '--only=style/noRestrictedImports', '--reporter=github', '--max-diagnostics=none', '.']
  try {
    return execFileSync(process.execPath, args, { cwd: folder, encoding: 'utf8', stdio: 'pipe' })
  } catch (error) {
    return (error as { stdout: string }).stdout
  }
}

it('no two classes of the source share a name', () => {
  const files = readdirSync(join(top, 'src'), { recursive: true, encoding: 'utf8' }).filter((file) =>
    file.endsWith('.ts'),
  )
  const names = files.flatMap((file) => {
    const text = readFileSync(join(top, 'src', file), 'utf8')
    return Array.from(text.matchAll(/^(?:export )?(?:abstract )?class (\w+)/gm), ([, name]) => name as string)
  })
  expect(names.length).toBeGreaterThan(100)
  expect(names.filter((name, i) => names.indexOf(name) !== i)).toEqual([])
})

describe('the layer rules', () => {
  it('cover every source folder', () => {
    const folders = readdirSync(join(top, 'src'), { withFileTypes: true }).filter((entry) => entry.isDirectory())
    expect(names).toEqual(expect.arrayContaining(folders.map((entry) => entry.name)))
  })

  it('reject imports of other layers, in subfolders too', () => {
    const planted: Record<string, string[]> = {}
    const expected: Record<string, number[]> = {}
    for (const [layer, allowed] of Object.entries(layers)) {
      const others = names.filter((name) => name !== layer)
      const lines = others.flatMap((name, index) => (allowed.includes(name) ? [] : [index + 1]))
      for (const [file, up] of [
        [`src/${layer}/planted.ts`, '../'],
        [`src/${layer}/inner/planted.ts`, '../../'],
      ] as const) {
        planted[file] = others.map((name) => `import '${up}${name === 'tsunagi' ? 'tsunagi.ts' : `${name}/a.ts`}'`)
        expected[file] = lines
      }
    }
    expect(forbidden(planted)).toEqual(expected)
  })

  it('check type imports, re-exports and dynamic imports, and allow local files and Node.js modules', () => {
    expect(
      forbidden({
        'src/link/kinds.ts': [
          "import type { A } from '../node/a.ts'",
          "await import('../node/a.ts')",
          "export { A } from '../node/a.ts'",
          "export * from '../node/deep/a.ts'",
        ],
        'src/link/own.ts': [
          "import './a.ts'",
          "import './inner/a.ts'",
          "import 'node:net'",
          "import 'node:fs/promises'",
        ],
        'src/link/inner/own.ts': ["import '../a.ts'", "import './a.ts'"],
      }),
    ).toEqual({ 'src/link/kinds.ts': [1, 2, 3, 4], 'src/link/own.ts': [], 'src/link/inner/own.ts': [] })
  })

  it('allow only higher layers to import the composition root', () => {
    expect(
      forbidden({
        'src/node/planted.ts': ["import '../index.ts'", "import 'tsunagi'", "import 'tsunagi/term'"],
        'src/observe/planted.ts': ["import '../index.ts'"],
        'src/cli/planted.ts': ["import '../index.ts'", "import '../tsunagi.ts'"],
        'src/adapters/planted.ts': ["import '../index.ts'", "import '../store/index.ts'", "import '../store/store.ts'"],
        'src/index.ts': ["import './tsunagi.ts'", "import './node/a.ts'", "await import('./observe/index.ts')"],
        'src/tsunagi.ts': ["import './cli/main.ts'", "import './testing/index.ts'", "import './config/index.ts'"],
      }),
    ).toEqual({
      'src/node/planted.ts': [1, 2, 3],
      'src/observe/planted.ts': [1],
      'src/cli/planted.ts': [],
      'src/adapters/planted.ts': [3],
      'src/index.ts': [],
      'src/tsunagi.ts': [1, 2, 3],
    })
  })

  it('limit the dashboard page to the types that the server shares', () => {
    expect(
      forbidden({
        'web/src/panels/planted.tsx': [
          "import type { View } from '../../../src/observe/view.ts'",
          "import type { Action } from '../../../src/observe/observatory.ts'",
          "import '../feed/feed.ts'",
          "import 'preact/hooks'",
          "import type { Dashboard } from '../../../src/observe/http/dashboard.ts'",
          "import 'hono'",
          "import 'node:fs'",
        ],
      }),
    ).toEqual({ 'web/src/panels/planted.tsx': [5, 6, 7] })
  })

  it('allow each layer only its own packages', () => {
    const packages = [
      "import 'commander'",
      "import '@nats-io/transport-node'",
      "import 'hono/cors'",
      "import 'postgres'",
    ]
    expect(
      forbidden({
        'src/node/planted.ts': packages,
        'src/cli/planted.ts': packages,
        'src/engine-nats/store/planted.ts': packages,
        'src/observe/planted.ts': packages,
        'src/cluster/strategies/planted.ts': packages,
      }),
    ).toEqual({
      'src/node/planted.ts': [1, 2, 3, 4],
      'src/cli/planted.ts': [2, 3, 4],
      'src/engine-nats/store/planted.ts': [1, 3, 4],
      'src/observe/planted.ts': [1, 2, 4],
      'src/cluster/strategies/planted.ts': [1, 2, 3],
    })
  })
})
