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
      { text: 'Getting started', link: '/getting-started' },
      { text: 'Concepts', link: '/concepts' },
      { text: 'Which API do I need?', link: '/choosing-an-api' },
      { text: 'Where data lives', link: '/where-data-lives' },
      { text: 'Maturity', link: '/maturity' },
    ],
  },
  {
    text: 'Guides',
    items: [
      {
        text: 'Clusters',
        collapsed: true,
        items: [
          { text: 'Nodes', link: '/nodes' },
          { text: 'Several applications', link: '/clusters' },
          { text: 'Discovery', link: '/discovery' },
        ],
      },
      {
        text: 'Calls',
        collapsed: true,
        items: [
          { text: 'Typed calls', link: '/rpc' },
          { text: 'Streams and uploads', link: '/streams' },
          { text: 'Interceptors', link: '/interceptors' },
          { text: 'TypeScript', link: '/typescript' },
          { text: 'Data types', link: '/data-types' },
        ],
      },
      {
        text: 'Actors',
        collapsed: true,
        items: [
          { text: 'Actors', link: '/actors' },
          { text: 'Alarms and tasks', link: '/actor-tasks' },
          { text: 'WebSockets', link: '/websockets' },
        ],
      },
      {
        text: 'Shared state',
        collapsed: true,
        items: [
          { text: 'Store', link: '/store' },
          { text: 'Distributed locks', link: '/locks' },
          { text: 'Services', link: '/services' },
          { text: 'Distributed functions', link: '/functions' },
        ],
      },
      {
        text: 'Messaging',
        collapsed: true,
        items: [
          { text: 'Pub/sub', link: '/pubsub' },
          { text: 'Presence', link: '/presence' },
          { text: 'GenServers', link: '/processes' },
          { text: 'Process groups', link: '/groups-and-names' },
        ],
      },
      {
        text: 'Web frameworks',
        collapsed: true,
        items: [
          { text: 'Next.js', link: '/nextjs' },
          { text: 'SvelteKit', link: '/sveltekit' },
          { text: 'Nuxt', link: '/nuxt' },
        ],
      },
      {
        text: 'Replace Redis',
        collapsed: true,
        items: [
          { text: 'Migrating from Redis', link: '/from-redis' },
          { text: 'Socket.IO', link: '/socket.io' },
          { text: 'BullMQ', link: '/bullmq' },
          { text: 'Sessions and caches', link: '/sessions-and-caches' },
          { text: 'Rate limiting', link: '/rate-limiting' },
          { text: 'NestJS', link: '/nestjs' },
          { text: 'node-cron', link: '/node-cron' },
          { text: 'GraphQL subscriptions', link: '/graphql' },
        ],
      },
      {
        text: 'Erlang and Elixir',
        collapsed: true,
        items: [
          { text: 'Joining a Phoenix cluster', link: '/phoenix' },
          { text: 'Calling Elixir', link: '/calling-elixir' },
          { text: 'Erlang RPC', link: '/erpc' },
          { text: 'JavaScript for Elixir', link: '/javascript-for-elixir' },
          { text: 'Gleam', link: '/gleam' },
          { text: 'Migrating from BEAM libraries', link: '/from-beam-libraries' },
        ],
      },
      { text: 'Testing', link: '/testing' },
    ],
  },
  {
    text: 'Operate',
    items: [
      { text: 'Recommended setup', link: '/production' },
      { text: 'Deployment', link: '/deployment' },
      { text: 'Containers', link: '/containers' },
      { text: 'Devices', link: '/devices' },
      { text: 'Rolling deploys and shutdown', link: '/shutdown' },
      { text: 'Stop a broken rollout', link: '/bootstrap' },
      { text: 'PostgreSQL and Redis', link: '/postgres-and-redis' },
      { text: 'Disks and members', link: '/replication' },
      { text: 'NATS', link: '/nats' },
      { text: 'Restarts and backups', link: '/backups' },
      { text: 'Upgrading', link: '/upgrading' },
      { text: 'Security', link: '/security' },
      { text: 'TLS', link: '/tls' },
      { text: 'Monitoring and alerts', link: '/monitoring' },
      { text: 'Troubleshooting', link: '/troubleshooting' },
    ],
  },
  {
    text: 'Guarantees',
    collapsed: true,
    items: [
      { text: 'Failure modes', link: '/failure-modes' },
      { text: 'Clusters', link: '/cluster-guarantees' },
      { text: 'Calls', link: '/call-guarantees' },
      { text: 'Stores', link: '/store-guarantees' },
      { text: 'Actors', link: '/actor-guarantees' },
      { text: 'Shutdown', link: '/shutdown-guarantees' },
      { text: 'Socket.IO', link: '/socket.io-guarantees' },
      { text: 'Database engines', link: '/database-engines' },
    ],
  },
  {
    text: 'Reference',
    collapsed: true,
    items: [
      { text: 'Configuration', link: '/configuration' },
      { text: 'Options', link: '/options' },
      { text: 'CLI', link: '/cli' },
      { text: 'Error codes', link: '/errors' },
      { text: 'Scale and limits', link: '/limits' },
      { text: 'Compatibility', link: '/compatibility' },
      { text: 'Value conversions', link: '/conversions' },
      { text: 'Actor reference', link: '/actor-reference' },
      { text: 'WebSocket reference', link: '/websocket-reference' },
      { text: 'BullMQ reference', link: '/bullmq-reference' },
      { text: 'Elixir types', link: '/elixir-types' },
      { text: 'Metrics and problems', link: '/metrics' },
      { text: 'Changelog', link: '/changelog' },
      { text: 'Benchmarks', link: '/benchmarks' },
      { text: 'API reference', link: '/api/' },
      {
        text: 'Project',
        collapsed: true,
        items: [
          { text: 'Architecture', link: '/internals/architecture' },
          { text: 'Replication without members', link: '/internals/open-replication' },
          { text: 'Protocol support', link: '/internals/protocol' },
          { text: 'Wire and file formats', link: '/internals/formats' },
          { text: 'Contributing', link: '/contributing' },
          { text: 'Reporting vulnerabilities', link: '/reporting' },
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
      { text: 'Getting started', link: '/getting-started' },
      { text: 'Replace Redis', link: '/from-redis' },
      { text: 'Production', link: '/production' },
      { text: 'API', link: '/api/', activeMatch: '^/api/' },
      { text: manifest('version'), link: '/changelog' },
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
