// Generates biome.layers.json, the lint rules that limit what each layer may import.
// Usage: node scripts/layers.mjs [--check]
import { readFileSync, writeFileSync } from 'node:fs'

/** Stands for the composition root: `src/index.ts` and `src/tsunagi*.ts`. */
const ROOT = 'tsunagi'
const UP_TO_NATS = ['base', 'term', 'epmd', 'link', 'process', 'node', 'kernel', 'cluster', 'pubsub', 'store', 'nats']
const SCHEMA = '@standard-schema/spec'
const PUBLIC_ENTRIES = ['../{pubsub,store}/index.ts']

/** The folders of `src/`, with the layers, packages and single files that each may import. */
const LAYERS = {
  base: { layers: [] },
  term: { layers: ['base'] },
  epmd: { layers: ['base'] },
  link: { layers: ['base', 'term'] },
  process: { layers: ['base', 'term'], packages: [SCHEMA] },
  node: { layers: ['base', 'term', 'epmd', 'link', 'process'] },
  kernel: { layers: ['base', 'term', 'link', 'process', 'node'], packages: [SCHEMA] },
  cluster: { layers: ['base', 'term', 'node', 'kernel'], packages: ['postgres', '@kubernetes/client-node'] },
  pubsub: { layers: ['base', 'term', 'process', 'kernel'], packages: [SCHEMA] },
  store: { layers: ['base', 'term', 'process', 'kernel'], packages: [SCHEMA, 'acorn', 'eslint-scope'] },
  nats: { layers: ['base', 'term', 'pubsub', 'store'], packages: ['@nats-io/*'] },
  servers: {
    layers: ['base', 'term', 'store'],
    files: ['../../cluster/strategies/postgres-database.ts'],
    packages: ['ioredis'],
  },
  actors: { layers: ['base', 'term', 'process', 'kernel', 'pubsub', 'store'] },
  observe: {
    layers: [...UP_TO_NATS, 'actors'],
    packages: ['hono', '@hono/node-server', 'prom-client', '@opentelemetry/api'],
  },
  serve: { layers: ['base', 'term'] },
  'elixir-client': { layers: ['base', 'term', 'kernel'] },
  adapters: {
    layers: ['base', 'term', ROOT],
    files: PUBLIC_ENTRIES,
    packages: [
      'socket.io',
      'socket.io-adapter',
      'express-session',
      'rate-limiter-flexible',
      '@nestjs/microservices',
      'graphql-subscriptions',
    ],
  },
  bullmq: { layers: ['base', 'term', ROOT], files: PUBLIC_ENTRIES, packages: ['bullmq'] },
  testing: { layers: [...UP_TO_NATS, 'observe', ROOT] },
  config: { layers: ['base', 'term', 'cluster', ROOT] },
  cli: {
    layers: [...UP_TO_NATS, 'observe', 'serve', 'testing', 'config', 'elixir-client', ROOT],
    packages: ['commander', 'pino'],
  },
}

const list = (names) => (names.length === 0 ? 'none' : names.join(', '))
const layersExcept = (allowed) => `{${Object.keys(LAYERS).filter((name) => !allowed.includes(name))}}`

function override(files, ...patterns) {
  return {
    includes: [files],
    linter: { rules: { style: { noRestrictedImports: { level: 'error', options: { patterns } } } } },
  }
}

function onlyPackages(subject, packages, builtins = ['node:*']) {
  const allowed = [...builtins, ...packages].flatMap((name) => [`!${name}`, `!${name}/**`])
  return {
    group: ['**', '!./**', '!../**', ...allowed],
    message: `Packages that ${subject} may import: ${list(packages)}.`,
  }
}

function layerOverride([name, { layers, files = [], packages = [] }]) {
  const root = layers.includes(ROOT) ? [] : ['../**/tsunagi*.ts', '../index.ts', '../../index.ts']
  const group = [
    `../**/${layersExcept([name, ...layers])}/**`,
    ...files.map((file) => `!${file}`),
    ...root,
    '../**/web/**',
  ]
  const message = `Layers that ${name} may import: ${list([...layers, ...files])}. See scripts/layers.mjs.`
  return override(`src/${name}/**`, { group, message }, onlyPackages(name, packages))
}

const overrides = [
  ...Object.entries(LAYERS).map(layerOverride),
  override(
    'src/*.ts',
    {
      group: [`./${layersExcept([...UP_TO_NATS, 'servers', 'actors', 'observe'])}/**`, '../**'],
      message: 'The composition root may import the layers up to observe. See scripts/layers.mjs.',
    },
    onlyPackages('the composition root', []),
  ),
  override(
    'web/src/**',
    {
      group: ['../**/src/**', '!../**/src/observe/view.ts', '!../**/src/observe/observatory.ts'],
      message: "The dashboard page may import only the server's types in view.ts and observatory.ts.",
    },
    onlyPackages('the dashboard page', ['preact', 'uplot', 'd3-force'], []),
  ),
]

const file = new URL('../biome.layers.json', import.meta.url)
const text = `{"overrides": [\n${overrides.map((each) => JSON.stringify(each)).join(',\n')}\n]}\n`

if (!process.argv.includes('--check')) writeFileSync(file, text)
else if (readFileSync(file, 'utf8') !== text)
  throw new Error('biome.layers.json is outdated: run node scripts/layers.mjs')
