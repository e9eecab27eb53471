// Generates biome.layers.json beside this file: the lint rules that limit what each layer may import.
// Usage: node scripts/layers.mjs [--check]
import { readFileSync, writeFileSync } from 'node:fs'
import { posix } from 'node:path'

const [TERM, EPMD, LINK, PROCESS, PEERS, KERNEL] = ['term', 'epmd', 'link', 'process', 'peers', 'kernel'].map(
  (name) => `erlang/${name}`,
)
const UP_TO_KERNEL = ['base', TERM, LINK, PROCESS, PEERS, KERNEL]
const UP_TO_NODE = ['base', TERM, PROCESS, KERNEL, 'node']
const UP_TO_ENGINE = ['base', TERM, 'store/engine']
const UP_TO_LOCKS = [...UP_TO_NODE, 'store/engine', 'store/values', 'store/locks']
const UP_TO_STORE = [...UP_TO_LOCKS, 'store/services', 'store/functions', 'store/backup', 'store']
/** Everything below `actors`, except for the engines. */
const CORE = [...UP_TO_STORE, EPMD, LINK, PEERS, 'calls', 'cluster', 'pubsub']
const SCHEMA = '@standard-schema/spec'
const PUBLIC_ENTRIES = ['index.ts', '{pubsub,store}/index.ts']

/**
 * The folders of `src/`, with the layers, packages and single files that each may import. A folder that is listed here
 * is not part of its parent's layer.
 */
const LAYERS = {
  base: { layers: [], packages: ['fastest-levenshtein', 'tinyqueue'] },
  [TERM]: { layers: ['base'] },
  [EPMD]: { layers: ['base'] },
  [LINK]: { layers: ['base', TERM] },
  [PROCESS]: { layers: ['base', TERM], packages: [SCHEMA] },
  [PEERS]: { layers: ['base', TERM, EPMD, LINK, PROCESS] },
  [KERNEL]: { layers: UP_TO_KERNEL, packages: [SCHEMA] },
  calls: { layers: UP_TO_KERNEL, packages: [SCHEMA] },
  node: { layers: [...UP_TO_KERNEL, 'calls'] },
  cluster: { layers: ['base', TERM, PEERS, KERNEL, 'node'], packages: ['postgres', '@kubernetes/client-node'] },
  pubsub: { layers: UP_TO_NODE, packages: [SCHEMA] },
  'elixir/serve': { layers: ['base', TERM] },
  'elixir/client': { layers: ['base', TERM, KERNEL, 'node', 'calls'], files: ['erlang/process/redaction.ts'] },
  'elixir/codegen': { layers: ['base', TERM, 'elixir/client'] },
  'store/engine': { layers: ['base', TERM, KERNEL, 'node'] },
  'store/values': { layers: UP_TO_ENGINE, packages: [SCHEMA] },
  'store/locks': { layers: [...UP_TO_ENGINE, 'store/values'] },
  'store/services': { layers: UP_TO_LOCKS },
  'store/functions': { layers: UP_TO_ENGINE, packages: ['acorn', 'eslint-scope'] },
  'store/backup': { layers: [...UP_TO_LOCKS, 'store/functions'] },
  store: { layers: UP_TO_STORE },
  'engines/embedded': { layers: [...UP_TO_NODE, 'store/engine'] },
  'engines/nats': {
    layers: ['base', TERM, 'pubsub'],
    files: ['node/{internals,readiness,shutdown}.ts'],
    packages: ['@nats-io/*'],
  },
  'engines/database': {
    layers: UP_TO_ENGINE,
    files: [
      'node/{internals,readiness}.ts',
      'cluster/strategies/{postgres-database,postgres-client,staggered-race}.ts',
    ],
    packages: ['ioredis'],
  },
  actors: { layers: [...UP_TO_STORE, 'calls', 'pubsub'] },
  observe: {
    layers: [...CORE, 'actors'],
    packages: ['hono', '@hono/node-server', 'prom-client', '@opentelemetry/api'],
  },
  start: {
    layers: [...CORE, 'engines/database', 'actors', 'observe'],
    files: [
      'engines/embedded/*.ts',
      'engines/embedded/disk/*',
      'engines/embedded/founding/founding.ts',
      'config/start-variables.ts',
    ],
  },
  adapters: {
    layers: ['base', TERM, 'start'],
    files: [...PUBLIC_ENTRIES, 'node/internals.ts', 'pubsub/pubsub-impl.ts'],
    packages: [
      'socket.io',
      'socket.io-adapter',
      'express-session',
      'rate-limiter-flexible',
      '@nestjs/microservices',
      'graphql-subscriptions',
    ],
  },
  'adapters/bullmq': {
    layers: ['base', TERM, 'start'],
    files: [...PUBLIC_ENTRIES, 'node/internals.ts', 'store/services/{reply-wrappers,service-client}.ts'],
    packages: ['bullmq'],
  },
  testing: { layers: [...CORE, 'actors', 'observe', 'start'], files: ['index.ts'] },
  config: { layers: ['base', TERM, 'cluster', 'start'], files: ['erlang/link/tls-options.ts'] },
  cli: {
    layers: [...CORE, 'observe', 'testing', 'config', 'elixir/serve', 'elixir/client', 'elixir/codegen', 'start'],
    files: [
      'index.ts',
      'engines/embedded/embedded-engine.ts',
      'engines/embedded/founding/{messages,recovery}.ts',
      'engines/embedded/disk/*',
      'engines/database/postgres/schema.ts',
      'engines/database/*/index.ts',
      'engines/nats/{connection,tls}.ts',
    ],
    packages: ['commander', 'pino', '@nats-io/*'],
  },
}

/** The subfolders of large folders, from the bottom up. Each may import the earlier ones, but no file of its parent. */
const SUBFOLDERS = {
  calls: ['protocol', 'streams', 'context', 'provider', 'caller'],
  'engines/embedded/replication': ['log', 'replica', 'raft'],
  actors: ['api', 'protocol', 'records', 'runtime', 'storage', 'connections', 'tasks', 'activation', 'caller', 'host'],
  observe: ['schema', 'report', 'model', 'problems', 'sections', 'http'],
}

const list = (names) => (names.length === 0 ? 'none' : names.join(', '))
const layersInside = (name) => Object.keys(LAYERS).filter((other) => other.startsWith(`${name}/`))

function override(includes, ...patterns) {
  return {
    includes,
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

/** The specifier with which a file in `folder` imports `path`. Both are relative to `src/`. */
function specifier(folder, path) {
  return posix.relative(folder, path).replace(/^(?!\.\.)/, './')
}

/**
 * The rules for a layer, or for one of its subfolders. Biome matches specifiers rather than resolved paths, so the files of
 * `root` and those in its subfolders need separate rules. The last override, and the last pattern, that matches decides.
 */
function layerOverrides(name, root = name, ...restrictions) {
  const { layers, files = [], packages = [] } = LAYERS[name]
  const message = `Layers that ${name} may import: ${list([...layers, ...files])}. See scripts/layers.mjs.`
  const denied = [posix.dirname(name), ...layersInside(name)].map((path) => `${path}/**`)
  const allowed = layers
    .filter((layer) => layer !== name)
    .map((layer) => `${layer}/${layersInside(layer).length > 0 ? '*.ts' : '**'}`)

  return [root, `${root}/*`].map((folder) => {
    const group = [
      ...denied.map((path) => specifier(folder, path)),
      ...[...allowed, ...files].map((path) => `!${specifier(folder, path)}`),
    ]
    const includes =
      folder === root
        ? [`src/${root}/*`]
        : [`src/${folder}/**`, ...layersInside(name).map((inner) => `!src/${inner}/**`)]
    const others = restrictions.map((restrict) => restrict(folder))
    return override(includes, { group, message }, onlyPackages(name, packages), ...others)
  })
}

function subfolderOverrides([parent, order]) {
  const layer = Object.keys(LAYERS).find((name) => `${parent}/`.startsWith(`${name}/`))
  return order.flatMap((name, index) =>
    layerOverrides(layer, `${parent}/${name}`, (folder) => ({
      group: ['*.ts', ...order.slice(index + 1).map((later) => `${later}/**`)].map((path) =>
        specifier(folder, `${parent}/${path}`),
      ),
      message: `Folders of ${parent} that ${name} may import: ${list(order.slice(0, index))}. See scripts/layers.mjs.`,
    })),
  )
}

const overrides = [
  ...Object.keys(LAYERS).flatMap((name) => layerOverrides(name)),
  ...Object.entries(SUBFOLDERS).flatMap(subfolderOverrides),
  override(
    ['src/index.ts'],
    {
      group: ['../**', './{adapters,cli,config,elixir,testing}/**', './**/replication/**'],
      message: 'The main entry point may import the layers up to start. See scripts/layers.mjs.',
    },
    onlyPackages('the main entry point', []),
  ),
  override(
    ['web/src/**'],
    {
      group: ['../**/src/**', '!../**/src/observe/schema/view.ts', '!../**/src/observe/schema/observatory.ts'],
      message: "The dashboard page may import only the server's types in view.ts and observatory.ts.",
    },
    onlyPackages('the dashboard page', ['preact', 'uplot', 'd3-force'], []),
  ),
]

const file = new URL('biome.layers.json', import.meta.url)
const text = `{"overrides": [\n${overrides.map((each) => JSON.stringify(each)).join(',\n')}\n]}\n`

if (!process.argv.includes('--check')) writeFileSync(file, text)
else if (readFileSync(file, 'utf8') !== text)
  throw new Error('biome.layers.json is outdated: run node scripts/layers.mjs')
