// Groups the members of a node and of a store by task. A member that is missing here fails the build.
import { Converter, ReflectionGroup, ReflectionKind } from 'typedoc'

const NODE = {
  'Start and stop': 'name discovered ready isReady unreadyReason leave close closed [asyncDispose]',
  'Call other services': 'expose proxy',
  'Run actors': 'hostActors actor connectActor listActors stopActor deleteActor actors',
  'Share data and messages': 'store stores withStoreDefaults service pubsub pubsubs',
  'Find and connect nodes': 'nodes topology topologies connect disconnect ping monitorNodes drained visible',
  'Secure connections': 'cookie cookieSource setCookie allow secure certificates reloadTls',
  'Call Erlang functions': 'rpc rpcCast rpcMulticall spawnAt',
  'Run processes and GenServers':
    'spawn start send call cast multiCall abcast exit supervise supervisor register unregister whereis registered pg global',
  'Inspect the node':
    'dashboard conditions logger clock peers links lastError listening servesEpmd acceptCounts age creation processes processInfo survey counts',
}

const STORE = {
  'Read values': 'get getMany getEntry scan count findKeys catchUp namespace',
  "Read this node's copy": 'peek has entry keys entries',
  'Write values': 'put putMany update increment expire write take delete deleteMany clear',
  'Follow changes': 'watch events on once off',
  'Coordinate nodes': 'lock leader singleton service roles',
  'Share functions': 'call define run functions',
  'Open and close': 'ready close closed [asyncDispose]',
  'Inspect the store': 'name engine keep directory members capabilities status stats',
}

const TASKS = new Map(Object.entries({ TsunagiNode: NODE, LocalNode: NODE, Store: STORE, Values: STORE }))
/** TypeDoc's own grouping runs first. */
const PRIORITY = -1000

export function load(app) {
  function regroup(owner, tasks) {
    const groups = Object.entries(tasks).map(([title, names]) => {
      const group = new ReflectionGroup(title, owner)
      group.children = names.split(' ').flatMap((name) => owner.children.filter((child) => child.name === name))
      return group
    })
    owner.groups = groups.filter(({ children }) => children.length > 0)

    for (const child of owner.children) {
      if (!groups.some(({ children }) => children.includes(child)))
        app.logger.error(`${owner.name}.${child.name} is missing from docs/typedoc-groups.js`)
    }
  }

  function regroupAll({ project }) {
    for (const owner of project.getReflectionsByKind(ReflectionKind.ClassOrInterface)) {
      if (TASKS.has(owner.name)) regroup(owner, TASKS.get(owner.name))
    }
  }

  app.converter.on(Converter.EVENT_RESOLVE_END, regroupAll, PRIORITY)
}
