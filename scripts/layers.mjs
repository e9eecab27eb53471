// Generates biome.layers.json, the lint rules that limit what each layer may import.
// Usage: node scripts/layers.mjs [--check]
import { readFileSync, writeFileSync } from 'node:fs'

/** Stands for the composition root: `src/index.ts` and `src/tsunagi*.ts`. */
const ROOT = 'tsunagi'
const UP_TO_NODE = ['base', 'term', 'process', 'kernel', 'local-node']
const UP_TO_ROLES = [...UP_TO_NODE, 'engine', 'key-value', 'roles']
const UP_TO_STORE = [...UP_TO_ROLES, 'services', 'functions', 'backup', 'store']
/** Everything below `actors`, except for the engines. */
const CORE = [...UP_TO_STORE, 'epmd', 'link', 'node', 'calls', 'cluster', 'pubsub']
const ENGINES = ['engine-embedded', 'engine-database', 'engine-nats']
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
  calls: { layers: ['base', 'term', 'link', 'process', 'node', 'kernel'], packages: [SCHEMA] },
  'local-node': { layers: ['base', 'term', 'link', 'process', 'node', 'kernel', 'calls'] },
  cluster: {
    layers: ['base', 'term', 'node', 'kernel', 'local-node'],
    packages: ['postgres', '@kubernetes/client-node'],
  },
  pubsub: { layers: UP_TO_NODE, packages: [SCHEMA] },
  engine: { layers: ['base', 'term', 'kernel', 'local-node'] },
  'engine-embedded': { layers: [...UP_TO_NODE, 'engine'] },
  'engine-nats': { layers: ['base', 'term', 'pubsub', 'engine'], packages: ['@nats-io/*'] },
  'engine-database': {
    layers: ['base', 'term', 'engine'],
    files: ['../../cluster/strategies/postgres-database.ts', '../../cluster/strategies/postgres-client.ts'],
    packages: ['ioredis'],
  },
  'key-value': { layers: ['base', 'term', 'engine'], packages: [SCHEMA] },
  roles: { layers: ['base', 'term', 'engine', 'key-value'] },
  services: { layers: UP_TO_ROLES },
  functions: { layers: ['base', 'term', 'engine'], packages: ['acorn', 'eslint-scope'] },
  backup: { layers: [...UP_TO_ROLES, 'functions'] },
  store: { layers: UP_TO_STORE },
  actors: { layers: [...UP_TO_STORE, 'calls', 'pubsub'] },
  observe: {
    layers: [...CORE, 'actors'],
    packages: ['hono', '@hono/node-server', 'prom-client', '@opentelemetry/api'],
  },
  serve: { layers: ['base', 'term'] },
  'elixir-client': { layers: ['base', 'term', 'kernel', 'local-node', 'calls'] },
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
  testing: { layers: [...CORE, 'observe', ROOT] },
  config: { layers: ['base', 'term', 'cluster', ROOT] },
  cli: {
    layers: [...CORE, 'observe', 'serve', 'testing', 'config', 'elixir-client', ROOT],
    files: [
      '../../engine-embedded/embedded-engine.ts',
      '../../engine-embedded/disk/*',
      '../engine-database/postgres/schema.ts',
      '../../engine-database/*/index.ts',
    ],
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
      group: [`./${layersExcept([...CORE, ...ENGINES, 'actors', 'observe'])}/**`, './**/replication/**', '../**'],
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
