/**
 * Every public function treats its options alike: it refuses a mistake, and takes `undefined` for a missing option.
 *
 * @module-tag isolated
 * @module-tag slow
 */
import 'reflect-metadata'
import { randomUUID } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { Server as SocketServer } from 'socket.io'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { TsunagiSessionStore } from '../src/adapters/express-session.ts'
import { TsunagiPubSub } from '../src/adapters/graphql.ts'
import { KeyvTsunagi } from '../src/adapters/keyv.ts'
import { TsunagiClient, TsunagiServer } from '../src/adapters/nestjs.ts'
import { openCache } from '../src/adapters/next/index.ts'
import { createRunCoordinator } from '../src/adapters/node-cron.ts'
import { TsunagiRateLimitStore } from '../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../src/adapters/rate-limiter-flexible.ts'
import { createAdapter, TsunagiAdapter } from '../src/adapters/socket.io.ts'
import { TsunagiThrottlerStorage } from '../src/adapters/throttler.ts'
import { custom, diagnose, dns, dnsSrv, erlangHosts, gossip, kubernetes, postgres } from '../src/cluster/index.ts'
import { loadConfig } from '../src/config/index.ts'
import { createClient, struct } from '../src/elixir/client/index.ts'
import { postgres as postgresEngine } from '../src/engines/database/postgres/index.ts'
import { redis } from '../src/engines/database/redis/index.ts'
import { nats } from '../src/engines/nats/pubsub/index.ts'
import * as tsunagi from '../src/index.ts'
import { mountDashboard, openObservatory, openTelemetry } from '../src/observe/index.ts'
import { mesh } from '../src/pubsub/index.ts'
import { startCluster, strategyContext, withCurrentCall } from '../src/testing/index.ts'

// Next.js is not installed.
vi.mock('../src/base/optional-package.ts', async (original) => ({
  ...(await original<typeof import('../src/base/optional-package.ts')>()),
  checkPackage() {},
}))

const { decode, defineTask, encode, guardCall, OptionError, parse, print, silentLogger, withOptions } = tsunagi

class Room extends tsunagi.ConnectedActor {
  task = defineTask(this, 'task', (_data: number) => {})
}

let cluster: Awaited<ReturnType<typeof startCluster>>
let node: tsunagi.TsunagiNode
let server: tsunagi.ServerRef
const closables: { close(): unknown }[] = []

const fresh = () => `x${randomUUID().slice(0, 8)}`
const store = () => node.store()
const pubsub = () => node.pubsub('PubSub')
const topic = () => pubsub().topic('topic')
const presence = () => pubsub().presence({ name: 'Presence' })
const strategy = custom(() => [])
const topology = () => node.topology(fresh(), { strategy })
const closeLater = async (opened) => void closables.push(await opened)
const unconnected = { listen: false, epmd: false, stores: 'memory:', cookie: 'options' }

/** Runs a function in a process that has a message. */
function inProcess(work) {
  return new Promise((resolve, reject) => {
    const pid = node.spawn((self) => (async () => work(self))().then(resolve, reject))
    node.send(pid, 1)
  })
}

/** Runs a function in an actor's turn. Functions and options cannot be sent, so they are passed on the side. */
let actorWork: (room: Room) => unknown
class Runner extends Room {
  async run() {
    await actorWork(this)
  }
}
async function inActor(work) {
  let failure: unknown
  actorWork = (room) => (async () => work(room))().catch((error) => (failure = error))
  await node.actor<Runner>('Runner', 'a', { timeout: 60_000 }).run()
  if (failure !== undefined) throw failure
}

beforeAll(async () => {
  cluster = await startCluster(1, { logger: silentLogger, visible: true })
  node = cluster.nodes[0]
  server = await node.start({ handleCall: () => 1 }, { name: 'server' })
  node.expose('math', { one: () => 1 })
  await node.hostActors({ Runner })
  await node.store({ functions: { from: [] } }).define('one', '() => 1')
  store().service('service', () => ({ handleCall: () => 1 }))
})

afterAll(async () => {
  for (const each of closables) await each.close()
  await cluster.close()
})

/**
 * By name in `api/`: a call that succeeds, and the options that it needs. A word after a space tells the overloads and
 * the nested options apart.
 */
const CALLS: Record<string, [call: (options: never) => unknown, required?: object]> = {
  startNode: [(o) => closeLater(tsunagi.startNode(o)), unconnected],
  'startNode limits': [(limits) => closeLater(tsunagi.startNode({ ...unconnected, limits }))],
  'startNode stores': [(stores) => closeLater(startCluster(1, { stores }))],
  'startNode syncNodes': [(syncNodes) => closeLater(startCluster(1, { syncNodes })), { timeout: 1000 }],
  loadConfig: [(o) => loadConfig(o)],
  decode: [(o) => decode(encode(1), o)],
  'decode limits': [(limits) => decode(encode([[1]]), { limits })],
  encode: [(o) => encode(1, o)],
  parse: [(o) => parse('[1]', o)],
  'parse limits': [(limits) => parse('[1]', { limits })],
  print: [(o) => print(1, o)],

  'LocalNode.connect': [(o) => node.connect([], o)],
  'LocalNode.ping': [(o) => node.ping(node.name, o)],
  'LocalNode.drained': [(o) => node.drained(node.name, o)],
  'LocalNode.ready': [(o) => node.ready(o), { nodes: 0 }],
  'LocalNode.isReady': [(o) => node.isReady(o)],
  'LocalNode.unreadyReason': [(o) => node.unreadyReason(o)],
  'LocalNode.monitorNodes': [(o) => node.monitorNodes(o)],
  'LocalNode.leave': [async (o) => (await newNode()).leave(o)],
  'TsunagiNode.discovered': [(o) => node.discovered(o)],

  'NodeProcesses.spawn': [(o) => node.spawn(() => {}, o)],
  'NodeProcesses.start': [(o) => node.start({}, o)],
  'NodeProcesses.supervise': [(o) => node.supervise(o)],
  'NodeProcesses.call': [(o) => node.call('server', 1, o)],
  'NodeProcesses.call terms': [(terms) => node.call('server', 1, { terms })],
  'NodeProcesses.multiCall': [(o) => node.multiCall([node.name], 'server', 1, o)],
  'ServerRef.call': [(o) => server.call(1, o)],
  'Supervisor.startChild': [async (o) => (await node.supervise()).startChild(o), { id: 'a', server: {} }],
  'Process.call': [(o) => inProcess((self) => self.call('server', 1, o))],
  'Process.receive': [(o) => inProcess((self) => self.receive(undefined, o))],
  'Process.alias': [(o) => inProcess((self) => self.alias(o))],
  'Process.demonitor': [(o) => inProcess((self) => self.demonitor(self.monitor(server.pid), o))],
  'PgScope.ready': [(o) => node.pg().ready(o)],
  'PgScope.monitor': [(o) => node.pg().monitor('group', o)],
  'PgScope.monitorScope': [(o) => node.pg().monitorScope(o)],
  'Global.registerName': [async (o) => node.global.registerName(fresh(), await node.start({}), o)],
  'Global.reRegisterName': [async (o) => node.global.reRegisterName(fresh(), await node.start({}), o)],
  'Global.unregisterName': [(o) => node.global.unregisterName('name', o)],
  'Global.setLock': [(o) => node.global.setLock(fresh(), 1, o)],
  'Global.delLock': [(o) => node.global.delLock('lock', 1, o)],
  'Global.trans': [(o) => node.global.trans(fresh(), () => {}, o)],
  'Global.sync': [(o) => node.global.sync(o)],

  'NodeCalls.expose': [(o) => node.expose({ [fresh()]: { one: () => 1 } }, o)],
  'NodeCalls.expose errors': [(errors) => node.expose({ [fresh()]: { one: () => 1 } }, { errors })],
  'NodeCalls.expose functions': [(o) => node.expose(fresh(), { one: () => 1 }, o)],
  'NodeCalls.proxy': [(o) => node.proxy('math', o)],
  'NodeCalls.proxy node': [(o) => node.proxy(node.name, 'math', o)],
  'NodeCalls.proxy selector': [(o) => node.proxy({ nodes: 'app@*' }, 'math', o)],
  'NodeCalls.rpc': [(o) => node.rpc(node.name, 'math', 'one', [], o)],
  'NodeCalls.rpcMulticall': [(o) => node.rpcMulticall([node.name], 'math', 'one', [], o)],
  'NodeCalls.spawnAt': [(o) => node.spawnAt(node.name, 'math', 'one', [], o)],
  withOptions: [(o) => withOptions(node.proxy('math'), o)],
  guardCall: [(o) => guardCall(async () => 1, o)],
  createClient: [(o) => createClient(node, 'app@*', 'App', o)],
  struct: [(o) => struct('App.User', {}, o)],

  'TsunagiNode.topology': [(o) => node.topology(fresh(), o), { strategy }],
  'Topology.update': [(o) => topology().update(o), { strategy }],
  'Topology.refresh': [(o) => topology().refresh(o)],
  'Topology.runOnce': [(o) => topology().runOnce(o)],
  'Topology.events': [(o) => topology().events(o)],
  diagnose: [(o) => diagnose(node, node.name, o)],
  custom: [(o) => custom(o), { discover: () => [] }],
  dns: [(o) => dns(o), { query: 'localhost' }],
  dnsSrv: [(o) => dnsSrv(o), { query: 'localhost' }],
  erlangHosts: [(o) => erlangHosts(o)],
  gossip: [(o) => gossip(o)],
  kubernetes: [(o) => kubernetes(o), { service: 'app' }],
  postgres: [(o) => postgres(o), { channel: 'app', connection: 'postgres://127.0.0.1/app' }],

  'TsunagiNode.pubsub': [(o) => node.pubsub(fresh(), o)],
  'TsunagiNode.pubsub retain': [(retain) => node.pubsub(fresh(), { retain })],
  mesh: [(o) => mesh(o)],
  nats: [(o) => nats(o)],
  'PubSub.ready': [(o) => pubsub().ready(o), { nodes: 0 }],
  'PubSub.drained': [(o) => pubsub().drained(o)],
  'PubSub.events': [(o) => pubsub().events(o)],
  'PubSub.count': [(o) => pubsub().count('topic', o)],
  'PubSub.subscribe': [(o) => pubsub().subscribe('topic', o)],
  'PubSub.unsubscribe': [(o) => pubsub().unsubscribe('topic', o)],
  'PubSub.broadcast': [(o) => pubsub().broadcast('topic', 1, o)],
  'PubSub.broadcastFrom': [(o) => pubsub().broadcastFrom(server.pid, 'topic', 1, o)],
  'PubSub.localBroadcast': [(o) => pubsub().localBroadcast('topic', 1, o)],
  'PubSub.localBroadcastFrom': [(o) => pubsub().localBroadcastFrom(server.pid, 'topic', 1, o)],
  'PubSub.directBroadcast': [(o) => pubsub().directBroadcast(node.name, 'topic', 1, o)],
  'Topic.subscribe': [(o) => topic().subscribe(o)],
  'Topic.count': [(o) => topic().count(o)],
  'Topic.broadcast': [(o) => topic().broadcast(1, o)],
  'Topic.broadcastFrom': [(o) => topic().broadcastFrom(server.pid, 1, o)],
  'Topic.localBroadcast': [(o) => topic().localBroadcast(1, o)],
  'Topic.directBroadcast': [(o) => topic().directBroadcast(node.name, 1, o)],
  'PubSub.presence': [(o) => pubsub().presence(o), { name: 'Other' }],
  'Presence.ready': [(o) => presence().ready(o), { nodes: 0 }],
  'Presence.track': [(o) => presence().track('topic', fresh(), {}, o)],
  'Presence.watch': [(o) => presence().watch('topic', o)],
  'Presence.close': [(o) => pubsub().presence({ name: fresh() }).close(o)],

  'TsunagiNode.store': [(o) => node.store(o), { name: 'other' }],
  'TsunagiNode.store functions': [(functions) => node.store({ name: fresh(), functions }), { from: [] }],
  'postgres engine': [(o) => postgresEngine('postgres://127.0.0.1/app', o)],
  redis: [(o) => redis('redis://127.0.0.1', o)],
  'Store.ready': [(o) => store().ready(o)],
  'Store.events': [(o) => store().events(o)],
  'Store.findKeys': [(o) => store().findKeys(o)],
  'Store.leader': [(o) => store().leader(fresh(), o)],
  'Store.lock': [(o) => store().lock(fresh(), o)],
  'Store.lock function': [(o) => store().lock(fresh(), () => {}, o)],
  'Store.define': [(o) => store().define(fresh(), '() => 1', o)],
  'Store.run': [(o) => store().run('one', [], o)],
  'Store.call': [(o) => store().call('one', [], () => '() => 1', o)],
  'Functions.define': [(o) => store().functions.define(fresh(), '() => 1', o)],
  'Functions.run': [(o) => store().functions.run('one', [], o)],
  'Functions.call': [(o) => store().functions.call('one', [], () => '() => 1', o)],
  'Functions.remove': [(o) => store().functions.remove('none', o)],
  'ServiceClient.call': [(o) => node.service('service').call(1, o)],
  'Values.catchUp': [(o) => store().catchUp(o)],
  'Values.get': [(o) => store().get('key', o)],
  'Values.get compute': [(o) => store().get('key', () => 1, o)],
  'Values.getEntry': [(o) => store().getEntry('key', o)],
  'Values.getMany': [(o) => store().getMany(['key'], o)],
  'Values.getMany compute': [(o) => store().getMany(['key'], () => 1, o)],
  'Values.put': [(o) => store().put('key', 1, o)],
  'Values.putMany': [(o) => store().putMany([['key', 1]], o)],
  'Values.putMany lifetime': [(o) => store().putMany([['key', 1, o]])],
  'Values.write': [(o) => store().write({ put: [['key', 1]] }, o)],
  'Values.write changes': [(o) => store().write(o)],
  'Values.update': [(o) => store().update('key', () => 1, o)],
  'Values.increment': [(o) => store().increment('counter', 1, o)],
  'Values.expire': [(o) => store().expire('key', 60_000, o)],
  'Values.take': [(o) => store().take('key', o)],
  'Values.delete': [(o) => store().delete('key', o)],
  'Values.deleteMany': [(o) => store().deleteMany(['key'], o)],
  'Values.clear': [(o) => store().namespace('empty').clear(o)],
  'Values.keys': [(o) => store().keys(o)],
  'Values.entries': [(o) => store().entries(o)],
  'Values.count': [(o) => store().count(o)],
  'Values.scan': [(o) => store().scan(o).next()],
  'Values.watch': [(o) => store().watch(o)],
  'Values.watch key': [(o) => store().watch('key', o)],

  'TsunagiNode.hostActors': [(o) => node.hostActors({ [fresh()]: Room }, o)],
  'TsunagiNode.actor': [(o) => node.actor('Runner', 'b', o)],
  'TsunagiNode.listActors': [(o) => node.listActors('Runner', o).next()],
  'TsunagiNode.stopActor': [(o) => node.stopActor('Runner', 'b', o)],
  'TsunagiNode.deleteActor': [(o) => node.deleteActor('Runner', 'b', o)],
  defineTask: [(o) => defineTask(new Room('a'), 'other', () => {}, o)],
  'ActorTask.schedule': [(o) => inActor((room) => room.task.schedule(1, o))],
  'ActorStorage.list': [(o) => inActor((room) => room.storage.list(o))],
  'ConnectedActor.broadcast': [(o) => inActor((room) => room.broadcast('hello', o))],

  openObservatory: [(o) => closeLater(openObservatory(node, o))],
  mountDashboard: [(o) => closeLater(mountDashboard(node, o)), { token: 'a-token-that-is-long-enough' }],
  openTelemetry: [(o) => openTelemetry(o)],
  'Conditions.raise': [(o) => node.conditions.raise(o), { kind: 'a', subject: 'b', message: 'c', advice: 'd' }],

  TsunagiSessionStore: [(o) => new TsunagiSessionStore(node, o)],
  KeyvTsunagi: [(o) => new KeyvTsunagi(node, o)],
  TsunagiPubSub: [(o) => new TsunagiPubSub(node, o)],
  TsunagiRateLimitStore: [(o) => new TsunagiRateLimitStore(node, o)],
  'RateLimiterTsunagi store': [(store) => new RateLimiterTsunagi({ storeClient: node, points: 1, duration: 1, store })],
  TsunagiThrottlerStorage: [(o) => new TsunagiThrottlerStorage(node, o)],
  createRunCoordinator: [(o) => createRunCoordinator(node, o)],
  openCache: [(o) => openCache(node, o)],
  createAdapter: [(o) => createAdapter(node, o)],
  TsunagiAdapter: [(o) => closeLater(new TsunagiAdapter(new SocketServer().of('/'), node, o))],
  TsunagiClient: [(o) => new TsunagiClient(withNode(o))],
  TsunagiServer: [(o) => new TsunagiServer(withNode(o))],

  startCluster: [(o) => closeLater(startCluster(1, o))],
  'TestCluster.add': [async (o) => (await newCluster(0)).add(o)],
  'TestCluster.partition': [async (o) => (await newCluster(0)).partition([], o)],
  strategyContext: [(o) => strategyContext(o)],
  withCurrentCall: [(o) => withCurrentCall(o, () => {})],
}

async function newCluster(count) {
  const started = await startCluster(count, { logger: silentLogger })
  closables.push(started)
  return started
}

const newNode = async () => (await newCluster(1)).nodes[0]
const withNode = (options) => (typeof options === 'object' ? { ...options, node: options.node ?? node } : options)

/** The options that are conditions. Without them, the operation would do more than the program has asked for. */
const CONDITIONS = ['expected', 'fence', 'prefix', 'at', 'delay', 'node']
const isCondition = (name, option) =>
  CONDITIONS.includes(option) && /^(Values\.|ActorTask|ActorStorage|NodeCalls\.proxy$)/.test(name)

/** Options that accept any value, and functions that only pass the values on: to the NATS client, or to a test's own code. */
const takesAnyValue = (name, option) =>
  ['metadata', 'requester', 'reason'].includes(option) || ['nats', 'strategyContext', 'withCurrentCall'].includes(name)

async function errorOf(call, options) {
  try {
    await call(options)
  } catch (error) {
    return error
  }
}

describe('every function with options', () => {
  it.each(Object.keys(CALLS))('%s refuses mistakes, and takes undefined for a missing option', async (name) => {
    const [call, required = {}] = CALLS[name]
    const problems: string[] = []
    const expectRefusal = async (what, options) => {
      const error = await errorOf(call, options)
      if (!(error instanceof OptionError)) problems.push(`${what}: ${error ?? 'accepted'}`)
      return error?.message ?? ''
    }

    await expectRefusal('a number', 5000)
    const message = await expectRefusal('an unknown option', { ...required, thereIsNoSuchOption: 1 })
    const known = /known options are (.*)\)/.exec(message)?.[1].split(', ') ?? []
    if (known.length === 0) problems.push(`no options are listed: ${message}`)

    for (const option of known) {
      if (!takesAnyValue(name, option)) await expectRefusal(`${option}: a symbol`, { ...required, [option]: Symbol() })
      if (isCondition(name, option)) await expectRefusal(`${option}: undefined`, { ...required, [option]: undefined })
    }
    const missing = known.filter((option) => !isCondition(name, option)).map((option) => [option, undefined])
    const error = await errorOf(call, { ...Object.fromEntries(missing), ...required })
    if (error !== undefined) problems.push(`undefined: ${error}`)

    expect(problems).toEqual([])
  })

  it('refuses a timestamp as the deadline of leave(), and keeps running', async () => {
    await expect(node.leave({ deadline: Date.now() + 5000 })).rejects.toThrow(/^deadline: .*rather than a timestamp/)
    expect(node.closed).toBe(false)
    await (await newNode()).leave({ deadline: Number.MAX_SAFE_INTEGER })
  })

  it('refuses to watch a key that is undefined', () => {
    expect(() => store().watch(undefined)).toThrow('key: undefined would watch every key')
  })

  it('refuses a misspelled name among the idempotent functions of an Elixir client', () => {
    const create = (name) => createClient(node, 'app@*', 'App', { idempotent: [name], specs: { listUsers: [] } })
    expect(() => create('listUser')).toThrow('did you mean listUsers?')
    expect(() => create('functionWithoutSpec')).not.toThrow()
  })

  it.each([
    ['keyv', (options) => new KeyvTsunagi(node, options)],
    ['express-session', (options) => new TsunagiSessionStore(node, options)],
    ['rate-limit', (options) => new TsunagiRateLimitStore(node, options)],
    ['throttler', (options) => new TsunagiThrottlerStorage(node, options)],
    ['node-cron', (options) => createRunCoordinator(node, options)],
  ])('keeps the default store name %s if `name` is undefined', (name, create) => {
    create({ name: undefined })
    expect(node.stores().map((each) => each.name)).toContain(name)
  })

  it.each([
    ['deno', 'ECDHE-RSA-AES256-GCM-SHA384'],
    ['bun', 'TLS_CHACHA20_POLY1305_SHA256'],
  ])('refuses ciphers that %s would ignore', async (runtime, ciphers) => {
    process.versions[runtime] = '99.0.0'
    onTestFinished(() => void delete process.versions[runtime])
    const started = tsunagi.startNode({ ...unconnected, tls: { verify: 'none', ciphers } })
    await expect(started).rejects.toThrow(/^tls.ciphers: \w+ cannot choose/)
  })

  it('is in the table', () => {
    const tested = new Set(Object.keys(CALLS).map((name) => name.split(' ')[0]))
    expect(functionsWithOptions().filter((name) => !tested.has(name) && !ELSEWHERE.test(name))).toEqual([])
  })
})

/** Members that only Tsunagi calls, other names for the functions above, and `keyword`, whose argument is data. */
const ELSEWHERE = new RegExp(
  [
    '^(Topology|Presence|PresenceWatch|PubSub|Topic|Functions|Store|TestCluster)$',
    '\\.(differingOption|hasOptions|survey|withStoreDefaults)$',
    '^(ActorNode|TypedServiceClient|Clock|Gleam)\\.',
    '^(TsunagiNode\\.start|keyword)$',
  ].join('|'),
)

/** The functions, methods and constructors in the API reports that have an `options` parameter. */
function functionsWithOptions(): string[] {
  const folder = new URL('../api/', import.meta.url)
  const reports = readdirSync(folder).filter((file) => file.startsWith('tsunagi'))
  const found = new Set<string>()
  let owner = ''
  for (const line of reports.flatMap((file) => readFileSync(new URL(file, folder), 'utf8').split('\n'))) {
    owner = /^(?:export )?(?:abstract )?(?:class|interface) ([a-z]+)/i.exec(line)?.[1] ?? owner
    const [, isFunction, name] = /^(?:(?:export )?(function )| {4}(?:\w+ )?)([a-z]+).*\boptions\??: /i.exec(line) ?? []
    if (name === undefined || !line.includes('(')) continue
    found.add(isFunction ? name : name === 'constructor' ? owner : `${owner}.${name}`)
  }
  return [...found]
}
