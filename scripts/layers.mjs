// Generates biome.layers.json beside this file: the lint rules that limit what each group and layer may import.
// Usage: node scripts/layers.mjs [--check]
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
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
const UP_TO_ACTORS = [...UP_TO_STORE, EPMD, LINK, PEERS, 'calls', 'cluster', 'pubsub']
const SCHEMA = '@standard-schema/spec'
const PUBLIC_ENTRIES = ['index.ts', '{pubsub,store}/index.ts']

/**
 * The three groups of `src/`, from the bottom up. No group imports a later one. From an earlier group, a layer sees only
 * the files that the group `offers`, and the exceptions in its own `files`.
 */
const GROUPS = {
  core: {
    folders: ['base', 'erlang', 'calls', 'node', 'cluster', 'pubsub'],
    offers: [
      'base/**',
      'erlang/term/**',
      'erlang/process/{process,gen-server,service-process,from}.ts',
      'erlang/kernel/pg/pg-scope.ts',
      'node/{local-node,internals,node-internals,readiness,shutdown,shutdown-phases}.ts',
      'cluster/{index,topology,strategy}.ts',
      'pubsub/{index,pubsub,pubsub-options,engine}.ts',
    ],
  },
  state: {
    folders: ['store', 'engines', 'actors'],
    offers: [
      'store/{index,store,store-options,store-defaults}.ts',
      'store/engine/{engine,store-error,version}.ts',
      'engines/database/*/index.ts',
      'actors/api/*.ts',
    ],
  },
  optional: { folders: ['elixir', 'observe', 'start', 'adapters', 'testing', 'config', 'cli'], offers: [] },
}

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
  'elixir/client': {
    layers: ['base', TERM, 'node'],
    files: ['calls/{caller/selector,protocol/proxy}.ts', 'erlang/{kernel/rpc/outcome,process/redaction}.ts'],
  },
  'elixir/codegen': { layers: ['base', TERM, 'elixir/client'] },
  'store/engine': { layers: ['base', TERM, KERNEL, 'node'] },
  'store/values': { layers: UP_TO_ENGINE, packages: [SCHEMA] },
  'store/locks': { layers: [...UP_TO_ENGINE, 'store/values'] },
  'store/services': { layers: UP_TO_LOCKS, files: ['erlang/process/failing-calls.ts'] },
  'store/functions': { layers: UP_TO_ENGINE, packages: ['acorn', 'eslint-scope'] },
  'store/backup': { layers: [...UP_TO_LOCKS, 'store/functions'] },
  store: { layers: UP_TO_STORE },
  'engines/embedded': { layers: [...UP_TO_NODE, 'store/engine'], files: ['node/initial-discovery.ts'] },
  'engines/nats': {
    layers: ['base', TERM, 'pubsub'],
    files: ['node/{internals,readiness,shutdown}.ts', 'pubsub/pattern.ts'],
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
  // An actor call is a typed call with its own routing.
  actors: { layers: [...UP_TO_STORE, 'pubsub'], files: ['calls/**', 'erlang/kernel/rpc/exposed.ts'] },
  // Reports read the counters and states of the other groups.
  observe: {
    layers: [...UP_TO_ACTORS, 'actors'],
    files: [
      'calls/**',
      'actors/**',
      'erlang/{link,peers,process}/**',
      'erlang/kernel/rpc/outcome.ts',
      'cluster/topology-reports.ts',
      'pubsub/pubsub-{impl,reports}.ts',
      'store/{store-impl,locks/candidates}.ts',
      'store/engine/{actor-keys,loggable-key}.ts',
      'store/values/{key-search,store-core}.ts',
    ],
    packages: ['hono', '@hono/node-server', 'prom-client', '@opentelemetry/api'],
  },
  // The composition root builds the implementations.
  start: {
    layers: [...UP_TO_ACTORS, 'engines/database', 'actors', 'observe'],
    files: [
      'node/*.ts',
      'cluster/*.ts',
      'store/*.ts',
      'erlang/{epmd/options,peers/node-core,peers/node-options,process/call-trace}.ts',
      'pubsub/pubsubs.ts',
      'store/{engine/bookkeeping,services/service-client}.ts',
      'actors/**',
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
  testing: {
    layers: [...UP_TO_ACTORS, 'actors', 'observe', 'start'],
    files: [
      'index.ts',
      'calls/context/current-call.ts',
      'cluster/answer.ts',
      'erlang/link/{carrier,errors,memory}.ts',
      'erlang/peers/{epmd-directory,network}.ts',
    ],
  },
  config: { layers: ['base', TERM, 'cluster', 'start'], files: ['erlang/link/tls-options.ts'] },
  cli: {
    layers: [
      ...UP_TO_ACTORS,
      'observe',
      'testing',
      'config',
      'elixir/serve',
      'elixir/client',
      'elixir/codegen',
      'start',
    ],
    files: [
      'index.ts',
      'erlang/{epmd,peers}/*.ts',
      'erlang/link/{errors,plaintext}.ts',
      'cluster/{diagnose,strategies/epmd,strategies/postgres-database}.ts',
      'pubsub/embedded/embedded-engine.ts',
      'store/{backup/*,engine/folder-name,store-impl}.ts',
      'engines/embedded/embedded-engine.ts',
      'engines/embedded/founding/{messages,recovery}.ts',
      'engines/embedded/disk/*',
      'engines/database/postgres/{postgres-engine,schema}.ts',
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

const contains = (folder, path) => path.startsWith(`${folder}/`)
const layerOf = (path) =>
  Object.keys(LAYERS).find((name) => contains(name, path) && !layersInside(name).some((inner) => contains(inner, path)))

function groupOf(path) {
  const group = Object.values(GROUPS).find(({ folders }) => folders.includes(path.split('/')[0]))
  if (group === undefined) throw new Error(`src/${path} belongs to no group: add it to GROUPS`)
  return group
}

/** The files of `layer` that the layer `importer` may see. */
function visibleFiles(importer, layer) {
  const group = groupOf(layer)
  if (group !== groupOf(importer)) return group.offers.filter((path) => layerOf(path) === layer)
  return [`${layer}/${layersInside(layer).length > 0 ? '*.ts' : '**'}`]
}

function checkGroups() {
  const rank = (path) => Object.values(GROUPS).indexOf(groupOf(path))
  for (const folder of readdirSync(new URL('../src', import.meta.url))) if (!folder.includes('.')) groupOf(folder)

  for (const [name, { layers, files = [] }] of Object.entries(LAYERS)) {
    const later = [...layers, ...files].find((path) => !PUBLIC_ENTRIES.includes(path) && rank(path) > rank(name))
    if (later !== undefined) throw new Error(`${name} must not import ${later}, which is in a later group`)
  }
}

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
  const message = `Layers that ${name} may import: ${list([...layers, ...files])}. Of another group's layers, it sees only what the group offers. See scripts/layers.mjs.`
  const denied = [posix.dirname(name), ...layersInside(name)].map((path) => `${path}/**`)
  const allowed = layers.filter((layer) => layer !== name).flatMap((layer) => visibleFiles(name, layer))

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

checkGroups()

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
