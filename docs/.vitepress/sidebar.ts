export interface Section {
  readonly text: string
  readonly items: { readonly text: string; readonly link: string }[]
}

/** One section per folder of `docs/`, in reading order, with the core first. `docs/README.md` lists the same pages. */
export const sidebar: Section[] = [
  {
    text: 'Start',
    items: [
      { text: 'Getting started', link: '/start/getting-started' },
      { text: 'Concepts', link: '/start/concepts' },
      { text: 'Which API do I need?', link: '/start/choosing-an-api' },
      { text: 'Where data lives', link: '/start/where-data-lives' },
      { text: 'Testing', link: '/start/testing' },
      { text: 'Maturity', link: '/start/maturity' },
    ],
  },
  {
    text: 'Clusters',
    items: [
      { text: 'Nodes', link: '/clusters/nodes' },
      { text: 'Discovery', link: '/clusters/discovery' },
      { text: 'Several applications', link: '/clusters/several-applications' },
    ],
  },
  {
    text: 'Calls',
    items: [
      { text: 'Typed calls', link: '/calls/typed-calls' },
      { text: 'Streams and uploads', link: '/calls/streams' },
      { text: 'Interceptors', link: '/calls/interceptors' },
      { text: 'TypeScript', link: '/calls/typescript' },
      { text: 'Data types', link: '/calls/data-types' },
    ],
  },
  {
    text: 'Messaging',
    items: [
      { text: 'Pub/sub', link: '/messaging/pubsub' },
      { text: 'Stream to browsers', link: '/messaging/stream-to-browsers' },
      { text: 'Presence', link: '/messaging/presence' },
      { text: 'GenServers', link: '/messaging/genservers' },
      { text: 'Process groups', link: '/messaging/groups-and-names' },
    ],
  },
  {
    text: 'Shared state',
    items: [
      { text: 'Store', link: '/state/store' },
      { text: 'Distributed locks', link: '/state/locks' },
      { text: 'Semaphores', link: '/state/semaphores' },
      { text: 'Services', link: '/state/services' },
      { text: 'Distributed functions', link: '/state/functions' },
    ],
  },
  {
    text: 'Erlang and Elixir',
    items: [
      { text: 'Joining a Phoenix cluster', link: '/beam/phoenix' },
      { text: 'What works from Elixir', link: '/beam/what-works' },
      { text: 'Calling Elixir', link: '/beam/calling-elixir' },
      { text: 'Erlang RPC', link: '/beam/erpc' },
      { text: 'JavaScript for Elixir', link: '/beam/javascript-for-elixir' },
      { text: 'Gleam', link: '/beam/gleam' },
      { text: 'Migrating from BEAM libraries', link: '/beam/from-beam-libraries' },
    ],
  },
  {
    text: 'Actors',
    items: [
      { text: 'Actors', link: '/actors/actors' },
      { text: 'Alarms and tasks', link: '/actors/alarms-and-tasks' },
      { text: 'WebSockets', link: '/actors/websockets' },
      { text: 'Manage actors', link: '/actors/managing' },
    ],
  },
  {
    text: 'Web frameworks',
    items: [
      { text: 'Common steps', link: '/frameworks/common-steps' },
      { text: 'Next.js', link: '/frameworks/nextjs' },
      { text: 'SvelteKit', link: '/frameworks/sveltekit' },
      { text: 'Nuxt', link: '/frameworks/nuxt' },
    ],
  },
  {
    text: 'Adapters',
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
    text: 'Operate',
    items: [
      { text: 'Recommended setup', link: '/operate/production' },
      { text: 'Deployment', link: '/operate/deployment' },
      { text: 'Containers', link: '/operate/containers' },
      { text: 'Devices', link: '/operate/devices' },
      { text: 'Rolling deploys and shutdown', link: '/operate/shutdown' },
      { text: 'Start a new cluster', link: '/operate/bootstrap' },
      { text: 'PostgreSQL and Redis', link: '/operate/postgres-and-redis' },
      { text: 'Poolers and hosted databases', link: '/operate/hosted-databases' },
      { text: 'Redis Cluster', link: '/operate/redis-cluster' },
      { text: 'Database passwords', link: '/operate/passwords' },
      { text: 'Disks and members', link: '/operate/disks-and-members' },
      { text: 'Disk failures', link: '/operate/disk-failures' },
      { text: 'Recover a store', link: '/operate/recovery' },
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
    items: [
      { text: 'Failure modes', link: '/guarantees/failure-modes' },
      { text: 'Clusters', link: '/guarantees/clusters' },
      { text: 'Calls', link: '/guarantees/calls' },
      { text: 'Stores', link: '/guarantees/stores' },
      { text: 'Database engines', link: '/guarantees/databases' },
      { text: 'Redis failover', link: '/guarantees/redis-failover' },
      { text: 'Actors', link: '/guarantees/actors' },
      { text: 'Shutdown', link: '/guarantees/shutdown' },
      { text: 'Socket.IO', link: '/guarantees/socket.io' },
      { text: 'BullMQ', link: '/guarantees/bullmq' },
    ],
  },
  {
    text: 'Reference',
    items: [
      { text: 'Configuration', link: '/reference/configuration' },
      { text: 'Options', link: '/reference/options' },
      { text: 'CLI', link: '/reference/cli' },
      { text: 'Error codes', link: '/reference/errors' },
      { text: 'Scale and limits', link: '/reference/limits' },
      { text: 'Access rights', link: '/reference/access' },
      { text: 'Metrics and problems', link: '/reference/metrics' },
      { text: 'Compatibility', link: '/reference/compatibility' },
      { text: 'Value conversions', link: '/reference/conversions' },
      { text: 'Elixir types', link: '/reference/elixir-types' },
      { text: 'Benchmarks', link: '/reference/benchmarks' },
      { text: 'Breaking changes', link: '/reference/breaking-changes' },
      { text: 'Changelog', link: '/reference/changelog' },
      { text: 'API reference', link: '/api/' },
    ],
  },
  {
    text: 'Internals',
    items: [
      { text: 'Architecture', link: '/internals/architecture' },
      { text: 'Replication', link: '/internals/replication' },
      { text: 'Edge cases', link: '/internals/edge-cases' },
      { text: 'The encrypted handshake', link: '/internals/handshake' },
      { text: 'Protocol support', link: '/internals/protocol' },
      { text: 'Wire and file formats', link: '/internals/formats' },
      { text: 'Contributing', link: '/internals/contributing' },
      { text: 'Testing Tsunagi', link: '/internals/testing' },
      { text: 'Releasing', link: '/internals/releasing' },
      { text: 'Reporting vulnerabilities', link: '/internals/reporting' },
    ],
  },
]
