import type {
  ChartColumn,
  LinkView,
  MatrixView,
  Metric,
  NodeView,
  TimelineEvent,
  Traffic,
  View,
} from '../../src/observe/schema/view.ts'
import { fakeActors } from './fake-actors.ts'
import { FAKE_RESPONSES, fakeCalls } from './fake-calls.ts'
import { NAMES, SCENES, type Scene } from './scenes.ts'

const startedAt = Date.now() - 47 * 60_000
const [SELF = '', HARU = '', NATSU = '', FUYU = '', SAKURA = '', OTP = ''] = NAMES
/** The current scenario. */
let scene: Scene = SCENES.lost

/**
 * Text from other nodes is untrusted, so the dev server includes an XSS probe. The website demo uses a harmless name.
 */
export const HOSTILE = 'document' in globalThis ? 'fuyu' : '<img src=x onerror=alert(1)>'

function present(): readonly string[] {
  return NAMES.filter((name) => !scene.absent.includes(name))
}

function isBeam(name: string): boolean {
  return name === SAKURA || name === OTP
}

function wave(name: string, scale: number): number {
  const phase = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0)
  return scale * (1 + 0.4 * Math.sin(Date.now() / 20_000 + phase) + 0.2 * Math.random())
}

function traffic(name: string, scale = 1): Traffic {
  return {
    bytesIn: wave(name, 4_000 * scale),
    bytesOut: wave(`${name}!`, 9_000 * scale),
    messagesIn: wave(name, 40 * scale),
    messagesOut: wave(name, 90 * scale),
  }
}

function node(name: string): NodeView {
  const beam = isBeam(name)
  const down = scene.absent.includes(name)
  return {
    name,
    self: name === SELF,
    state: name === SELF ? 'self' : down ? 'connecting' : 'connected',
    since: startedAt,
    left: false,
    runtime: name === SAKURA ? 'elixir' : name === OTP ? 'erlang' : 'typescript',
    version: '0.1.0',
    versions: beam
      ? { otp: '27', erts: '15.1', ...(name === SAKURA ? { elixir: '1.17.3' } : {}) }
      : { tsunagi: '0.1.0', node: 'v20.20.2', v8: '11.3.244' },
    visibility: name === OTP || name === HARU ? 'visible' : beam ? 'visible' : 'hidden',
    answer: { state: down ? 'none' : 'answers', at: Date.now(), reason: down ? 'it is not connected' : null },
    startedAt: down ? null : startedAt,
    creation: 1_712_345_678,
    eventLoop: beam || down ? null : { p50: 0.2, p99: wave(name, 2), max: 14, utilisation: 0.08 },
    memory: down
      ? null
      : {
          total: wave(name, 70_000_000),
          heapUsed: beam ? null : 24_000_000,
          heapTotal: beam ? null : 40_000_000,
          external: beam ? null : 3_000_000,
          processes: beam ? 12_000_000 : null,
          binary: beam ? 900_000 : null,
          ets: beam ? 700_000 : null,
          atom: beam ? 600_000 : null,
          code: beam ? 11_000_000 : null,
        },
    cpu: down ? null : 0.04,
    processes: down
      ? null
      : { count: beam ? 94 : 12, names: beam ? 51 : 7, mailbox: beam ? null : 0, runQueue: beam ? 0 : null },
    os: down ? null : { host: 'build', platform: 'linux', release: '6.1.0', arch: 'x64', cpus: 2, pid: 4242 },
    supplies: down
      ? []
      : [
          { kind: 'heap', path: '', used: 38e6, limit: 4.3e9 },
          { kind: 'machine', path: '', used: 9.1e9, limit: 25e9 },
          { kind: 'disk', path: '/', used: 61e9, limit: 250e9 },
        ],
    listening: down || beam ? null : [{ host: '127.0.0.1', port: 38_211, tls: false }],
    servesEpmd: name === SELF,
    certificates: [],
    seenBy: NAMES.filter((other) => other !== name && !down),
    traffic: beam ? null : traffic(name),
    actions: true,
  }
}

function link(from: string, to: string): LinkView {
  const down = scene.absent.includes(to)
  return {
    from,
    to,
    state: down ? 'waiting' : 'connected',
    upSince: down ? null : startedAt,
    nodeType: isBeam(to) ? 'visible' : 'hidden',
    dialledBy: from,
    address: '127.0.0.1:38211',
    wantedBy: ['connectTo', 'mesh'],
    traffic:
      isBeam(from) || down ? null : traffic(from + to, to === SAKURA ? 40 : from === HARU || to === HARU ? 6 : 0.05),
    totals: null,
    queuedBytes: isBeam(from) ? null : 0,
    silentSince: null,
    protection: down || isBeam(from) ? null : 'local',
    full: false,
    rtt: down ? null : { last: wave(to, 0.4), p50: wave(from + to, 0.35), p99: 1.9 },
    reconnects: to === HARU ? 2 : 0,
    retryAt: down ? Date.now() + 2600 : null,
    error: down
      ? {
          code: 'ERR_CONNECT_NOT_REGISTERED',
          reason: 'fuyu is not registered with the EPMD of 127.0.0.1',
          at: startedAt,
        }
      : null,
    tls: null,
  }
}

function links(): LinkView[] {
  return present().flatMap((from) =>
    NAMES.filter((to) => to !== from && !(isBeam(from) && scene.absent.includes(to))).map((to) => link(from, to)),
  )
}

/** Whether a connection is reported by neither end, or only by one. */
function isCut(from: string, to: string): boolean {
  return scene.problems.some(({ kind, links }) => {
    return kind === 'cut' && links.some((link) => link.from === from && link.to === to)
  })
}

function matrix(): MatrixView {
  const cuts = scene.problems.flatMap(({ kind, links, since }) => {
    return kind === 'cut' ? links.map(({ from, to }) => ({ from, to, since })) : []
  })
  return {
    nodes: present(),
    rows: present().map((name) => ({
      node: name,
      tells: name !== OTP,
      cells: present().map((to) =>
        to === name
          ? null
          : {
              sees: name === OTP ? null : !isCut(name, to),
              odd: isCut(name, to) || isCut(to, name),
              rtt: isBeam(name) || isCut(name, to) ? null : { last: 0.4, p50: wave(name + to, 0.4), p99: 2 },
            },
      ),
    })),
    odd: cuts.map((pair) => ({ kind: isCut(pair.to, pair.from) ? 'missing' : 'asymmetric', ...pair })),
    total: present().length,
  }
}

const METRICS: Readonly<Partial<Record<Metric, number>>> = {
  bytesIn: 4_000,
  bytesOut: 9_000,
  messagesIn: 40,
  messagesOut: 90,
  loopDelay: 1.5,
  cpu: 0.04,
  memory: 70_000_000,
  heap: 24_000_000,
  processes: 12,
  rtt: 0.4,
}

export function fakeColumn(at: number): ChartColumn {
  return {
    at,
    nodes: Object.fromEntries(
      present().map((name) => [
        name,
        Object.fromEntries(Object.entries(METRICS).map(([metric, scale]) => [metric, wave(name + metric, scale)])),
      ]),
    ),
  }
}

type FakeChange = readonly [
  kind: TimelineEvent['kind'],
  severity: TimelineEvent['severity'],
  text: string,
  about: string,
  reason?: string,
]

const CHANGES: readonly FakeChange[] = [
  ['node-up', 'good', 'aki connected to haru, natsu and otp', HARU],
  ['node-up', 'good', '4 nodes connected to sakura', SAKURA],
  ['store', 'info', `store default now has ${SELF} as its loader`, SELF],
  ['node-down', 'info', 'haru left', HARU],
  ['node-up', 'good', '4 nodes connected to haru', HARU],
  ['topology', 'info', `topology app found ${HOSTILE}`, NATSU],
  ['node-down', 'error', '5 nodes lost fuyu', FUYU, 'connection_closed'],
]

const EVENTS = CHANGES.map(([kind, severity, text, about, reason = null], index): TimelineEvent => {
  const at = startedAt + index * 395_000
  const id = index + 1
  return {
    id,
    cursor: id,
    at,
    lastAt: at,
    count: 1,
    nodes: [SELF, NATSU],
    peer: about,
    peers: [about],
    kind,
    severity,
    text,
    reason,
  }
})

export function fakeView(shown: Scene): View {
  scene = shown
  const { problems } = scene
  const actors = fakeActors(
    present().filter((name) => !isBeam(name)),
    HOSTILE,
  )
  const times = Array.from({ length: 120 }, (_, index) => Date.now() - (119 - index) * 5_000)
  return {
    overview: {
      at: Date.now(),
      instance: 'made up',
      self: SELF,
      verdict: {
        level: problems[0]?.level ?? 'good',
        sentence: '',
        text: problems[0]?.text ?? '6 nodes, fully connected',
        since: problems[0]?.since ?? startedAt,
        problems,
        notices: [],
        settled: true,
      },
      versions: { tsunagi: '0.1.0', node: 'v20.20.2' },
      startedAt: startedAt,
      actions: true,
      tail: true,
      counts: {
        nodes: present().length,
        typescript: present().filter((name) => !isBeam(name)).length,
        beam: present().filter(isBeam).length,
        missing: scene.absent.length,
        links: (present().length * (present().length - 1)) / 2,
        actors: actors.classes.reduce((sum, it) => sum + it.actors, 0),
      },
      traffic: traffic(SELF),
      busiest: {
        calls: FAKE_RESPONSES,
        mailboxes: [{ node: HARU, process: 'orders', messages: 212 }],
        queues: [{ from: SELF, to: HARU, bytes: 18_400 }],
        servers: [{ node: HARU, server: 'payments', p99: 41 }],
        topics: [{ node: SELF, pubsub: 'Weather.PubSub', topic: 'sensors', rate: 5 }],
      },
      interval: 1000,
    },
    nodes: { nodes: NAMES.map(node), total: NAMES.length },
    links: { links: links(), total: links().length },
    matrix: matrix(),
    discovery: {
      topologies: [SELF, HARU].map((name) => ({
        node: name,
        name: 'app',
        strategy: 'localEpmd',
        mode: 'pull',
        state: 'running',
        interval: 5_000,
        refreshedAt: Date.now() - 3_000,
        nextAt: Date.now() + 2_000,
        found: NAMES,
        connected: present(),
        missing: scene.absent.map((node) => ({ node, reason: 'not registered' })),
        counts: { found: 6, connected: present().length, missing: scene.absent.length },
        errors: name === HARU ? ['ERR_EPMD_REFUSED: nothing listens on 127.0.0.1:4369'] : [],
        rejected: [{ value: HOSTILE, reason: 'not a node name' }],
        actions: true,
      })),
      total: 2,
    },
    processes: {
      nodes: present().map((name) => ({
        node: name,
        count: 12,
        names: ['sink', HOSTILE, 'Elixir.PingPong'],
        nameCount: 3,
        top: isBeam(name) ? [] : fakeProcesses(),
      })),
      total: 5,
    },
    pubsub: {
      pubsubs: [
        {
          name: 'MyApp.PubSub',
          engine: 'mesh',
          here: true,
          nodes: [SELF, HARU, NATSU].map((name) => ({
            node: name,
            subscriptions: 4,
            topics: 3,
            published: 12.4,
            received: 30,
            delivered: 61,
            dropped: 0,
            droppedBy: {},
            retained: { topics: 0, bytes: 0 },
          })),
          topics: ['sensors', 'sensor:*', HOSTILE].map((topic) => ({
            topic,
            pattern: topic.endsWith('*'),
            subscribers: 3,
            nodes: [
              { node: SELF, subscribers: 2 },
              { node: HARU, subscribers: 1 },
            ],
          })),
          topicCount: 3,
        },
      ],
      total: 1,
    },
    store: {
      stores: [
        {
          name: 'default',
          engine: 'mesh',
          server: null,
          remote: false,
          here: true,
          loader: SELF,
          epoch: 3,
          members: [],
          quorum: {
            voters: [SELF, HARU].map((node) => ({ node, isConnected: true })),
            machines: 2,
            survivesMachineLoss: false,
            summary: '2 voters on 2 machines, does not survive losing one machine',
          },
          outage: null,
          size: 3,
          serviceKeys: 0,
          nodes: [SELF, HARU].map((name) => ({
            node: name,
            role: name === SELF ? 'loader' : 'follower',
            loader: SELF,
            epoch: 3,
            sequence: 128,
            size: 3,
            hits: 230,
            misses: 3,
            stale: 1,
            computed: 3,
            failed: 0,
          })),
          functions: [
            {
              name: 'sum',
              version: '3.12',
              hash: 'a91f0c33bd72',
              nodes: [SELF],
              errors: [{ node: HARU, reason: 'not allowed there' }],
            },
          ],
          functionCount: 1,
          roles: [
            { kind: 'leader', name: 'billing', node: SELF, waiting: 1, fence: 12_884_901_921 },
            { kind: 'singleton', name: 'reminders', node: HARU, waiting: 1, fence: 12_884_901_925 },
            { kind: 'lock', name: 'invoice.4711', node: HARU, waiting: 0, fence: 12_884_902_013 },
          ],
          roleCount: 3,
          queues: [{ name: 'emails', isPaused: false, waiting: 12, active: 4, delayed: 2, completed: 8310, failed: 3 }],
        },
      ],
      total: 1,
    },
    actors,
    calls: fakeCalls(present().filter((name) => !isBeam(name))),
    charts: {
      step: 5_000,
      times,
      nodes: present().map((name) => ({
        node: name,
        series: Object.fromEntries(
          Object.entries(METRICS).map(([metric, scale]) => [metric, times.map(() => wave(name + metric, scale))]),
        ),
      })),
    },
    timeline: { events: EVENTS },
  }
}

function fakeProcesses() {
  return ['sink', 'Elixir.PingPong', HOSTILE, null].map((name, index) => ({
    pid: `<0.${index + 12}.0>`,
    name,
    kind: 'server' as const,
    mailboxLength: index,
    mailboxBytes: index * 100,
    dropped: 0,
    links: 1,
    monitors: 0,
    monitoredBy: 2,
    startedAt: startedAt,
    trapExit: index === 1,
  }))
}

export function fakePage(query: URLSearchParams): { items: unknown[]; total: number; more: boolean } {
  if (query.get('list') === 'actors') {
    const activity = { mailbox: 0, connections: 12, method: null, runningMs: 0 }
    const actor = { class: query.get('class'), id: query.get('id'), node: present()[0], activity }
    return { items: [{ ...actor, alarm: Date.now() + 90_000, alarmFailures: 0 }], total: 1, more: false }
  }

  const { pubsub, store } = fakeView(SCENES.lost)
  const whole = (items: unknown[]) => ({ items, total: items.length, more: false })
  if (query.get('list') === 'topics') return whole(pubsub.pubsubs.flatMap(({ topics }) => topics))
  if (query.get('list') === 'roles') {
    const roles = store.stores.flatMap(({ roles }) => roles)
    return whole(roles.map((role) => ({ ...role, nodes: [role.node], holders: 1, concurrency: 1 })))
  }

  const items =
    query.get('list') === 'processes'
      ? fakeProcesses()
      : query.get('list') === 'keys'
        ? ['rates', 'hello', HOSTILE].map((key) => ({
            key,
            bytes: 120,
            version: '3.12',
            staleAt: null,
            expiresAt: Date.now() + 60_000,
          }))
        : ['sink', 'Elixir.PingPong', HOSTILE]

  return whole(items)
}
