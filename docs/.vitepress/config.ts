import { existsSync, readFileSync } from 'node:fs'
import { defineConfig } from 'vitepress'
import { outsideLinks, plainCode } from './markdown.ts'
import { miniSearch } from './search.ts'
import { slug } from './slug.ts'

/** Where the source is on the web, such as https://github.com/owner/tsunagi: with it come edit links and a link to it. */
const repository = process.env.DOCS_REPOSITORY

// In reading order; a new page adds its line here.
const sidebar = [
  {
    text: 'Start',
    items: [
      { text: 'Introduction', link: '/' },
      { text: 'Getting started', link: '/start/getting-started' },
      { text: 'Concepts', link: '/start/concepts' },
      { text: 'Which API do I need?', link: '/start/choosing-an-api' },
      { text: 'Where data lives', link: '/start/where-data-lives' },
      { text: 'Maturity', link: '/start/maturity' },
    ],
  },
  {
    text: 'Guides',
    items: [
      {
        text: 'Clusters',
        collapsed: true,
        items: [
          { text: 'Nodes', link: '/clusters/nodes' },
          { text: 'Several applications', link: '/clusters/several-applications' },
          { text: 'Discovery', link: '/clusters/discovery' },
        ],
      },
      {
        text: 'Calls',
        collapsed: true,
        items: [
          { text: 'Typed calls', link: '/calls/typed-calls' },
          { text: 'Streams and uploads', link: '/calls/streams' },
          { text: 'Interceptors', link: '/calls/interceptors' },
          { text: 'TypeScript', link: '/calls/typescript' },
          { text: 'Data types', link: '/calls/data-types' },
        ],
      },
      {
        text: 'Actors',
        collapsed: true,
        items: [
          { text: 'Actors', link: '/actors/actors' },
          { text: 'Alarms and tasks', link: '/actors/alarms-and-tasks' },
          { text: 'WebSockets', link: '/actors/websockets' },
        ],
      },
      {
        text: 'Shared state',
        collapsed: true,
        items: [
          { text: 'Store', link: '/state/store' },
          { text: 'Distributed locks', link: '/state/locks' },
          { text: 'Services', link: '/state/services' },
          { text: 'Distributed functions', link: '/state/functions' },
        ],
      },
      {
        text: 'Messaging',
        collapsed: true,
        items: [
          { text: 'Pub/sub', link: '/messaging/pubsub' },
          { text: 'Presence', link: '/messaging/presence' },
          { text: 'GenServers', link: '/messaging/genservers' },
          { text: 'Process groups', link: '/messaging/groups-and-names' },
        ],
      },
      {
        text: 'Web frameworks',
        collapsed: true,
        items: [
          { text: 'Next.js', link: '/frameworks/nextjs' },
          { text: 'SvelteKit', link: '/frameworks/sveltekit' },
          { text: 'Nuxt', link: '/frameworks/nuxt' },
        ],
      },
      {
        text: 'Replace Redis',
        collapsed: true,
        items: [
          { text: 'Migrating from Redis', link: '/adapters/from-redis' },
          { text: 'Socket.IO', link: '/adapters/socket.io' },
          { text: 'BullMQ', link: '/adapters/bullmq' },
          { text: 'Sessions and caches', link: '/adapters/sessions-and-caches' },
          { text: 'Rate limiting', link: '/adapters/rate-limiting' },
          { text: 'NestJS', link: '/adapters/nestjs' },
          { text: 'node-cron', link: '/adapters/node-cron' },
          { text: 'GraphQL subscriptions', link: '/adapters/graphql' },
        ],
      },
      {
        text: 'Erlang and Elixir',
        collapsed: true,
        items: [
          { text: 'Joining a Phoenix cluster', link: '/beam/phoenix' },
          { text: 'Calling Elixir', link: '/beam/calling-elixir' },
          { text: 'Erlang RPC', link: '/beam/erpc' },
          { text: 'JavaScript for Elixir', link: '/beam/javascript-for-elixir' },
          { text: 'Gleam', link: '/beam/gleam' },
          { text: 'Migrating from BEAM libraries', link: '/beam/from-beam-libraries' },
        ],
      },
      { text: 'Testing', link: '/start/testing' },
    ],
  },
  {
    text: 'Operate',
    items: [
      { text: 'Recommended setup', link: '/operate/production' },
      { text: 'Deployment', link: '/operate/deployment' },
      { text: 'Containers', link: '/operate/containers' },
      { text: 'Devices', link: '/operate/devices' },
      { text: 'Rolling deploys and shutdown', link: '/operate/shutdown' },
      { text: 'Stop a broken rollout', link: '/operate/bootstrap' },
      { text: 'PostgreSQL and Redis', link: '/operate/postgres-and-redis' },
      { text: 'Disks and members', link: '/operate/disks-and-members' },
      { text: 'NATS', link: '/operate/nats' },
      { text: 'Restarts and backups', link: '/operate/backups' },
      { text: 'Upgrading', link: '/operate/upgrading' },
      { text: 'Security', link: '/operate/security' },
      { text: 'TLS', link: '/operate/tls' },
      { text: 'Monitoring and alerts', link: '/operate/monitoring' },
      { text: 'Troubleshooting', link: '/operate/troubleshooting' },
    ],
  },
  {
    text: 'Guarantees',
    collapsed: true,
    items: [
      { text: 'Failure modes', link: '/guarantees/failure-modes' },
      { text: 'Clusters', link: '/guarantees/clusters' },
      { text: 'Calls', link: '/guarantees/calls' },
      { text: 'Stores', link: '/guarantees/stores' },
      { text: 'Actors', link: '/guarantees/actors' },
      { text: 'Shutdown', link: '/guarantees/shutdown' },
      { text: 'Socket.IO', link: '/guarantees/socket.io' },
      { text: 'Database engines', link: '/guarantees/databases' },
    ],
  },
  {
    text: 'Reference',
    collapsed: true,
    items: [
      { text: 'Configuration', link: '/reference/configuration' },
      { text: 'Options', link: '/reference/options' },
      { text: 'CLI', link: '/reference/cli' },
      { text: 'Error codes', link: '/reference/errors' },
      { text: 'Scale and limits', link: '/reference/limits' },
      { text: 'Compatibility', link: '/reference/compatibility' },
      { text: 'Value conversions', link: '/reference/conversions' },
      { text: 'Actor reference', link: '/reference/actors' },
      { text: 'WebSocket reference', link: '/reference/websockets' },
      { text: 'BullMQ reference', link: '/guarantees/bullmq' },
      { text: 'Elixir types', link: '/reference/elixir-types' },
      { text: 'Metrics and problems', link: '/reference/metrics' },
      { text: 'Changelog', link: '/reference/changelog' },
      { text: 'Benchmarks', link: '/reference/benchmarks' },
      { text: 'API reference', link: '/api/' },
      {
        text: 'Project',
        collapsed: true,
        items: [
          { text: 'Architecture', link: '/internals/architecture' },
          { text: 'Replication without members', link: '/internals/open-replication' },
          { text: 'Protocol support', link: '/internals/protocol' },
          { text: 'Wire and file formats', link: '/internals/formats' },
          { text: 'Contributing', link: '/internals/contributing' },
          { text: 'Reporting vulnerabilities', link: '/internals/reporting' },
        ],
      },
    ],
  },
]

export default defineConfig({
  title: 'Tsunagi',
  description: 'Erlang-style clustering for Node.js',
  lang: 'en-US',
  cleanUrls: true,
  // Once for all pages, not within each: there are hundreds, most of the reference.
  metaChunk: true,
  head: [['link', { rel: 'icon', type: 'image/svg+xml', href: '/icon.svg' }]],
  markdown: { anchor: { slugify: slug }, config: (md) => md.use(plainCode).use(outsideLinks, repository) },
  themeConfig: {
    logo: { light: '/logo.svg', dark: '/logo-dark.svg' },
    nav: [
      { text: 'Getting started', link: '/start/getting-started' },
      { text: 'Replace Redis', link: '/adapters/from-redis' },
      { text: 'Production', link: '/operate/production' },
      { text: 'API', link: '/api/', activeMatch: '^/api/' },
      { text: manifest('version'), link: '/reference/changelog' },
    ],
    sidebar: { '/': sidebar, ...apiSidebars() },
    search: { provider: 'local', options: { miniSearch } },
    outline: [2, 3],
    ...(repository !== undefined && {
      editLink: { pattern: `${repository}/edit/main/docs/:path`, text: 'Edit this page' },
      socialLinks: [{ icon: 'github', link: repository }],
    }),
    footer: { message: 'MIT licensed' },
  },
})

interface Entry {
  readonly text: string
  readonly link?: string
  readonly items?: readonly Entry[]
}

/** What TypeDoc wrote beside its pages; nothing while it has not run. A page shows what its own module exports, and the others. */
function apiSidebars(): Record<string, Entry[]> {
  const file = new URL('../api/typedoc-sidebar.json', import.meta.url)
  if (!existsSync(file)) return {}
  const modules: Entry[] = JSON.parse(readFileSync(file, 'utf8')).flatMap((entry: Entry) => modulesOf(entry, ''))
  const links = modules.map(({ text, link = '' }) => ({ text, link }))
  const own = modules.map(({ link = '', items = [] }): [string, Entry[]] => [
    link,
    links.map((it) => (it.link === link ? { ...it, items } : it)),
  ])
  return { '/api/': links, ...Object.fromEntries(own) }
}

/** A module, whose name is in small letters, and those within it; what they export is in groups with other names. */
function modulesOf({ text, items = [], ...entry }: Entry, parent: string): Entry[] {
  const name = `${parent}${text}`
  const isModule = (it: Entry) => /^[a-z]/.test(it.text) && it.link?.endsWith('/') === true
  const own = { ...entry, text: name, items: items.filter((it) => !isModule(it)) }
  return [own, ...items.filter(isModule).flatMap((it) => modulesOf(it, `${name}/`))]
}

function manifest(field: string): string {
  return JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8'))[field]
}
