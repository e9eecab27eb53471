/** @module-tag long */
/** Evaluates the Tsunagi column of every table in docs/beam/from-beam-libraries.md as it is written. */
import { expect, it } from 'vitest'
import * as strategies from '../../src/cluster/index.ts'
import { atom, type StartOptions, type TsunagiNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { read } from './pages.ts'

const rows = read('docs/beam/from-beam-libraries.md').matchAll(/^\| .* \| `(.*)` \|$/gm)
const expressions = [...new Set(Array.from(rows, ([, expression]) => expression!))]

const [topic, message] = ['measurements', 21.5]

/** Two nodes that are not connected, and the variables that the tables use. */
async function openScope(cluster: Cluster) {
  const node = await cluster.start('node')
  const other = await cluster.start('peer')
  await other.start({ handleCall: () => atom('pong') }, { name: 'Elixir.PingPong' })
  const [peer, from] = [other.name, [node.name]]
  const joined = new Set<string>()
  const hooks = {
    list: () => joined,
    connect: ({ name }: strategies.FoundNode) => joined.add(name),
    disconnect: (name: string) => joined.delete(name),
  }
  const strategy = strategies.staticNodes([peer])

  return {
    ...strategies,
    ...hooks,
    ...{ node, other, peer, from, joined, strategy, atom, topic, message },
    ...{ name: 'new@127.0.0.1', cookie: node.cookie, loader: node.name, query: 'app.test', basename: 'app' },
    startNode: ({ name: _, sname, ...options }: StartOptions) => cluster.start(sname ?? 'new', options),
    get topology() {
      return node.topology('own', { strategy })
    },
    get store() {
      return node.store({ loader: node.name, functions: { from } })
    },
  }
}

type Scope = Awaited<ReturnType<typeof openScope>>

interface Expectation {
  readonly before?: (scope: Scope) => unknown
  readonly after: (result: never, scope: Scope) => unknown
}

const connect = ({ node, peer }: Scope) => node.connect(peer)
const resultIs = (expected: unknown): Expectation => ({ after: (result) => expect(result).toEqual(expected) })
const subscribe = (node: TsunagiNode) => node.pubsub('KantanCluster.PubSub').subscribe(topic)
let subscription: ReturnType<typeof subscribe>

/** The first pattern that matches an expression says what it must do. */
const expectations: [RegExp, Expectation][] = [
  [/^startNode.*peer/, { after: (node: TsunagiNode, { peer }) => expect.poll(() => node.nodes()).toContain(peer) }],
  [
    /^startNode/,
    {
      async after(node: TsunagiNode, { other }) {
        await other.connect(node.name)
        expect(other.nodes('visible')).toEqual([node.name])
      },
    },
  ],
  [/^node\.connect/, { after: (_, { node, peer }) => expect(node.nodes()).toEqual([peer]) }],
  [/^node\.disconnect/, { before: connect, after: (_, { node }) => expect(node.nodes()).toEqual([]) }],
  [/^node\.nodes/, { before: connect, after: (nodes, { peer }) => expect(nodes).toEqual([peer]) }],
  [/^node\.close/, { after: (_, { node }) => expect(node.closed).toBe(true) }],
  [/^node\.ping/, resultIs('pong')],
  [/^node\.call/, resultIs(atom('pong'))],
  [/^\[node\.name/, { after: (result, { cookie }) => expect(result).toEqual(['node@127.0.0.1', cookie]) }],
  [/^node\.setCookie/, { after: async (_, { node, peer }) => expect(await node.ping(peer)).toBe('pong') }],
  [
    /^node\.monitorNodes/,
    {
      async after(events: AsyncIterator<unknown>, scope) {
        await connect(scope)
        expect((await events.next()).value).toMatchObject({ type: 'nodeup', node: scope.peer })
      },
    },
  ],
  [
    /\.subscribe/,
    {
      async after(messages: typeof subscription, { node }) {
        node.pubsub('KantanCluster.PubSub').broadcast(topic, message)
        expect((await messages.next()).value).toBe(message)
      },
    },
  ],
  [
    /\.broadcast/,
    {
      before: ({ node }) => (subscription = subscribe(node)),
      after: async () => expect((await subscription.next()).value).toBe(message),
    },
  ],
  [
    /^(staticNodes|localEpmd|epmd|custom)\(/,
    {
      async after(strategy, { node, peer }) {
        await node.topology('found', { strategy }).refresh()
        expect(node.nodes()).toEqual([peer])
      },
    },
  ],
  // These strategies would look beyond this machine. `test/cluster/strategies` runs them against local servers.
  [
    /^(dns|dnsSrv|erlangHosts|gossip|kubernetes|postgres)\(/,
    { after: (strategy) => expect(strategy).toHaveProperty('name') },
  ],
  [
    /^node\.topology.*list/,
    {
      async after(topology: strategies.Topology, { node, peer, joined }) {
        await topology.refresh()
        expect([...joined]).toEqual([peer])
        expect(node.nodes()).toEqual([])
      },
    },
  ],
  [/^node\.topology/, { after: (_, { node, peer }) => expect.poll(() => node.nodes()).toEqual([peer]) }],
  [
    /^topology\.events/,
    {
      after: async (events: AsyncIterator<unknown>, { peer }) =>
        expect((await events.next()).value).toMatchObject({ type: 'found', node: { name: peer } }),
    },
  ],
  [/^topology\.refresh/, { after: (result, { peer }) => expect(result).toMatchObject({ connected: [peer] }) }],
  [/^topology\.pause/, { after: (_, { node }) => expect(node.topology('own').state).toBe('paused') }],
  [/^topology\.close/, { after: (_, { node }) => expect(() => node.topology('own')).toThrow('own') }],
  [/^node\.store/, { after: (store: Scope['store']) => expect(store.get('key', () => 1)).resolves.toBe(1) }],
  [/^store\.get/, resultIs('world')],
  [/^store\.call/, resultIs(5)],
  [
    /^store\.run/,
    {
      before: ({ node, from }) =>
        node.store({ loader: node.name, functions: { from } }).call('sum', [1, 4], () => '(a, b) => a + b'),
      ...resultIs(113),
    },
  ],
  [
    /^store\.peek/,
    {
      before: ({ node, from }) => node.store({ loader: node.name, functions: { from } }).put('hello', 'world'),
      ...resultIs('world'),
    },
  ],
]

it('every row of the tables has an expression', () => {
  const all = read('docs/beam/from-beam-libraries.md').match(/^\| .*(?<!\| Tsunagi \|)$/gm) ?? []
  expect(all.filter((row) => !expressions.some((expression) => row.endsWith(`| \`${expression}\` |`)))).toEqual([])
  expect(all.length).toBeGreaterThan(40)
})

it.each(expressions)('%s works as written', async (expression) => {
  const [, { before, after }] = expectations.find(([pattern]) => pattern.test(expression))!
  await using cluster = await Cluster.create()
  const scope = await openScope(cluster)

  await before?.(scope)
  const result = await new Function('scope', `with (scope) return ${expression}`)(scope)
  await after(result as never, scope)
})
