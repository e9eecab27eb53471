/** @module-tag slow */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'

const top = fileURLToPath(new URL('../../', import.meta.url))

// Repeats the table in scripts/layers.mjs on purpose, because the generated lint rules are under test. It lists the layers
// of which any file may be imported. Of another group's layers, most offer only a few files.
const shared = ['base', 'erlang/term']
const toLocks = [...shared, 'store/engine', 'store/values', 'store/locks']
const toStore = [...toLocks, 'store/services', 'store/functions', 'store/backup', 'store']
const layers: Readonly<Record<string, readonly string[]>> = {
  base: [],
  'erlang/term': ['base'],
  'erlang/epmd': ['base'],
  'erlang/link': shared,
  'erlang/process': shared,
  'erlang/peers': [...shared, 'erlang/epmd', 'erlang/link', 'erlang/process'],
  'erlang/kernel': [...shared, 'erlang/link', 'erlang/process', 'erlang/peers'],
  calls: [...shared, 'erlang/link', 'erlang/process', 'erlang/peers', 'erlang/kernel'],
  node: [...shared, 'erlang/link', 'erlang/process', 'erlang/peers', 'erlang/kernel', 'calls'],
  cluster: [...shared, 'erlang/peers', 'erlang/kernel', 'node'],
  pubsub: [...shared, 'erlang/process', 'erlang/kernel', 'node'],
  'store/engine': shared,
  'engines/embedded': [...shared, 'store/engine'],
  'engines/nats': shared,
  'engines/database': [...shared, 'store/engine'],
  'store/values': [...shared, 'store/engine'],
  'store/locks': [...shared, 'store/engine', 'store/values'],
  'store/services': toLocks,
  'store/functions': [...shared, 'store/engine'],
  'store/backup': [...toLocks, 'store/functions'],
  store: toStore,
  actors: [...toStore, 'calls'],
  observe: [...shared, 'erlang/link', 'erlang/process', 'erlang/peers', 'calls', 'actors'],
  'elixir/client': shared,
  adapters: [...shared, 'start'],
  'adapters/bullmq': [...shared, 'start'],
  'elixir/serve': shared,
  'elixir/codegen': [...shared, 'elixir/client'],
  start: [...shared, 'node', 'cluster', 'store', 'engines/embedded', 'actors', 'observe'],
  testing: [...shared, 'observe', 'start'],
  config: [...shared, 'start'],
  cli: [
    ...[...shared, 'erlang/epmd', 'erlang/peers', 'store/backup'],
    ...['observe', 'elixir/serve', 'testing', 'config', 'elixir/client', 'elixir/codegen', 'start'],
  ],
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

  it('allow only the files that another group offers', () => {
    expect(
      forbidden({
        'src/store/planted.ts': ["import '../node/local-node.ts'", "import '../node/a.ts'"],
        'src/testing/planted.ts': ["import '../store/store.ts'", "import '../store/store-impl.ts'"],
      }),
    ).toEqual({ 'src/store/planted.ts': [2], 'src/testing/planted.ts': [2] })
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
