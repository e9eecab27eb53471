/** @module-tag slow */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'

const top = fileURLToPath(new URL('../../', import.meta.url))

// Repeats the table in scripts/layers.mjs on purpose, because the generated lint rules are under test.
const toLocks = [
  'base',
  'erlang/term',
  'erlang/process',
  'erlang/kernel',
  'node',
  'store/engine',
  'store/values',
  'store/locks',
]
const toStore = [...toLocks, 'store/services', 'store/functions', 'store/backup', 'store']
const core = [...toStore, 'erlang/epmd', 'erlang/link', 'erlang/peers', 'calls', 'cluster', 'pubsub']
const layers: Readonly<Record<string, readonly string[]>> = {
  base: [],
  'erlang/term': ['base'],
  'erlang/epmd': ['base'],
  'erlang/link': ['base', 'erlang/term'],
  'erlang/process': ['base', 'erlang/term'],
  'erlang/peers': ['base', 'erlang/term', 'erlang/epmd', 'erlang/link', 'erlang/process'],
  'erlang/kernel': ['base', 'erlang/term', 'erlang/link', 'erlang/process', 'erlang/peers'],
  calls: ['base', 'erlang/term', 'erlang/link', 'erlang/process', 'erlang/peers', 'erlang/kernel'],
  node: ['base', 'erlang/term', 'erlang/link', 'erlang/process', 'erlang/peers', 'erlang/kernel', 'calls'],
  cluster: ['base', 'erlang/term', 'erlang/peers', 'erlang/kernel', 'node'],
  pubsub: ['base', 'erlang/term', 'erlang/process', 'erlang/kernel', 'node'],
  'store/engine': ['base', 'erlang/term', 'erlang/kernel', 'node'],
  'engines/embedded': ['base', 'erlang/term', 'erlang/process', 'erlang/kernel', 'node', 'store/engine'],
  'engines/nats': ['base', 'erlang/term', 'pubsub'],
  'engines/database': ['base', 'erlang/term', 'store/engine'],
  'store/values': ['base', 'erlang/term', 'store/engine'],
  'store/locks': ['base', 'erlang/term', 'store/engine', 'store/values'],
  'store/services': toLocks,
  'store/functions': ['base', 'erlang/term', 'store/engine'],
  'store/backup': [...toLocks, 'store/functions'],
  store: toStore,
  actors: [...toStore, 'calls', 'pubsub'],
  observe: [...core, 'actors'],
  'elixir/client': ['base', 'erlang/term', 'erlang/kernel', 'node', 'calls'],
  adapters: ['base', 'erlang/term', 'start'],
  'adapters/bullmq': ['base', 'erlang/term', 'start'],
  'elixir/serve': ['base', 'erlang/term'],
  'elixir/codegen': ['base', 'erlang/term', 'elixir/client'],
  start: [...core, 'engines/embedded', 'engines/database', 'actors', 'observe'],
  testing: [...core, 'actors', 'observe', 'start'],
  config: ['base', 'erlang/term', 'cluster', 'start'],
  cli: [...core, 'observe', 'elixir/serve', 'testing', 'config', 'elixir/client', 'elixir/codegen', 'start'],
}
const names = Object.keys(layers)
const subfolders = {
  calls: ['protocol', 'streams', 'context', 'provider', 'caller'],
  'engines/embedded/replication': ['log', 'replica', 'raft'],
  actors: ['api', 'protocol', 'records', 'runtime', 'storage', 'connections', 'tasks', 'activation', 'caller', 'host'],
  observe: ['schema', 'report', 'model', 'problems', 'sections', 'http'],
}

/**
 * Lints the given files with the project's rules, and returns the line numbers of forbidden imports.
 */
function forbidden(planted: Readonly<Record<string, readonly string[]>>): Record<string, number[]> {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-layers-'))
  try {
    const { vcs: _, $schema: __, ...config } = JSON.parse(readFileSync(join(top, 'biome.json'), 'utf8'))
    writeFileSync(join(folder, 'biome.json'), JSON.stringify(config))
    mkdirSync(join(folder, 'scripts'))
    copyFileSync(join(top, config.extends[0]), join(folder, config.extends[0]))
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
    const files = readdirSync(join(top, 'src'), { recursive: true, encoding: 'utf8' })
    const folders = new Set(files.filter((file) => file.endsWith('.ts')).map((file) => dirname(file)))
    const ordered = Object.entries(subfolders).flatMap(([parent, order]) => order.map((name) => `${parent}/${name}`))
    const roots = [...names, ...ordered]
    const needsOwnRule = ['store', ...Object.keys(subfolders)]
    const isCovered = (folder: string): boolean =>
      roots.includes(folder) || (roots.includes(dirname(folder)) && !needsOwnRule.includes(dirname(folder)))
    expect([...folders].filter((folder) => !isCovered(folder))).toEqual(['.'])
  })

  it('reject imports of other layers, in subfolders too', () => {
    const planted: Record<string, string[]> = {}
    const expected: Record<string, number[]> = {}
    for (const [layer, allowed] of Object.entries(layers)) {
      const others = names.filter((name) => name !== layer)
      const lines = others.flatMap((name, index) => (allowed.includes(name) ? [] : [index + 1]))
      for (const folder of [layer, `${layer}/inner`]) {
        const file = `src/${folder}/planted.ts`
        const specifiers = others.map((name) => posix.relative(folder, `${name}/a.ts`).replace(/^(?!\.)/, './'))
        planted[file] = specifiers.map((specifier) => `import '${specifier}'`)
        expected[file] = lines
      }
    }
    expect(forbidden(planted)).toEqual(expected)
  })

  it('let a subfolder import only earlier subfolders and lower layers', () => {
    const planted: Record<string, string[]> = {}
    const expected: Record<string, number[]> = {}
    for (const [parent, order] of Object.entries(subfolders)) {
      const targets = ['base', ...order.map((name) => `${parent}/${name}`), parent, 'start']
      for (const [rank, name] of order.entries()) {
        for (const folder of [`${parent}/${name}`, `${parent}/${name}/inner`]) {
          const file = `src/${folder}/planted.ts`
          const specifiers = targets.map((target) => posix.relative(folder, `${target}/a.ts`).replace(/^(?!\.)/, './'))
          planted[file] = specifiers.map((specifier) => `import '${specifier}'`)
          expected[file] = targets.map((_, index) => index + 1).slice(rank + 2)
        }
      }
    }
    expect(forbidden(planted)).toEqual(expected)
  })

  it('check type imports, re-exports and dynamic imports, and allow local files and Node.js modules', () => {
    expect(
      forbidden({
        'src/erlang/link/kinds.ts': [
          "import type { A } from '../peers/a.ts'",
          "await import('../peers/a.ts')",
          "export { A } from '../peers/a.ts'",
          "export * from '../peers/deep/a.ts'",
        ],
        'src/erlang/link/own.ts': [
          "import './a.ts'",
          "import './inner/a.ts'",
          "import 'node:net'",
          "import 'node:fs/promises'",
        ],
        'src/erlang/link/inner/own.ts': ["import '../a.ts'", "import './a.ts'"],
      }),
    ).toEqual({
      'src/erlang/link/kinds.ts': [1, 2, 3, 4],
      'src/erlang/link/own.ts': [],
      'src/erlang/link/inner/own.ts': [],
    })
  })

  it('allow only higher layers to import the composition root', () => {
    expect(
      forbidden({
        'src/node/planted.ts': ["import '../index.ts'", "import 'tsunagi'", "import 'tsunagi/term'"],
        'src/observe/planted.ts': ["import '../index.ts'"],
        'src/cli/planted.ts': ["import '../index.ts'", "import '../start/tsunagi.ts'"],
        'src/adapters/planted.ts': ["import '../index.ts'", "import '../store/index.ts'", "import '../store/store.ts'"],
        'src/index.ts': ["import './start/tsunagi.ts'", "import './node/a.ts'", "await import('./observe/index.ts')"],
        'src/start/tsunagi.ts': [
          "import '../cli/main.ts'",
          "import '../testing/index.ts'",
          "import '../config/index.ts'",
        ],
      }),
    ).toEqual({
      'src/node/planted.ts': [1, 2, 3],
      'src/observe/planted.ts': [1],
      'src/cli/planted.ts': [],
      'src/adapters/planted.ts': [3],
      'src/index.ts': [],
      'src/start/tsunagi.ts': [1, 2, 3],
    })
  })

  it('limit the dashboard page to the types that the server shares', () => {
    expect(
      forbidden({
        'web/src/panels/planted.tsx': [
          "import type { View } from '../../../src/observe/schema/view.ts'",
          "import type { Action } from '../../../src/observe/schema/observatory.ts'",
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
        'src/engines/nats/pubsub/planted.ts': packages,
        'src/observe/planted.ts': packages,
        'src/cluster/strategies/planted.ts': packages,
      }),
    ).toEqual({
      'src/node/planted.ts': [1, 2, 3, 4],
      'src/cli/planted.ts': [3, 4],
      'src/engines/nats/pubsub/planted.ts': [1, 3, 4],
      'src/observe/planted.ts': [1, 2, 4],
      'src/cluster/strategies/planted.ts': [1, 2, 3],
    })
  })
})
