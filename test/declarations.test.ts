/**
 * A library that emits declarations must be able to name every type that it infers from Tsunagi, and to mock or wrap
 * the public interfaces. The declarations must also be complete after the build has stripped their internal members.
 *
 * @module-tag build
 * @module-tag long
 */
import { execFile } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { Folder } from './config/folder.ts'

const top = fileURLToPath(new URL('../', import.meta.url))

const LIBRARY = `
import { Actor, ConnectedActor, defineTask, startNode, type TsunagiNode, withOptions } from 'tsunagi'
import type { PubSub } from 'tsunagi/pubsub'
import type { Store } from 'tsunagi/store'
import { startCluster } from 'tsunagi/testing'

interface Pricing {
  quote(sku: string): Promise<number>
  watch(): AsyncIterable<number>
}

export class Cart extends Actor {
  override state = { items: [] as string[] }
  remind = defineTask(this, 'remind', (_email: string) => {})
  add(item: string) {
    return this.state.items.push(item)
  }
}

export class Room extends ConnectedActor {
  size() {
    return 1
  }
}

export const node = await startNode()
export const cluster = await startCluster(2)

export const typedProxy = node.proxy<Pricing>
export const typedActor = node.actor<Cart>
export const pricing = node.proxy<Pricing>('pricing')
export const untyped = node.proxy('pricing')
export const hurried = withOptions(pricing, { timeout: 1 })
export const prices = pricing.watch()
export const exposed = node.expose({ pricing: { quote: () => 1 } })
export const hosted = node.hostActors({ Cart })
export const cart = node.actor<Cart>('Cart', 'ada')
export const room = node.actor<Room>('Room', 'lobby')
export const reply = node.call('bank', 'balance')
export const server = node.start({ handleCall: () => 1 })
export const client = node.service('stock')
export const pubsub = node.pubsub('App')
export const subscription = pubsub.subscribe('news')
export const presence = pubsub.presence({ name: 'Presence' })

export const store = node.store()
export const users = store.namespace('users')
export const updated = store.update<number>('visits', (count = 0) => count + 1)
export const watch = store.watch('visits')
export const lock = store.lock('api', { concurrency: 5 })
export const singleton = store.singleton('cron', () => {})
export const leader = store.leader('billing')
export const service = store.service('stock', () => ({ handleCall: () => 1 }))
`

const MOCKABLE =
  `TsunagiNode LocalNode Global PgScope Supervisor Topology PubSub Topic Subscription MessageStream Presence
Store Values StoreWatch Leader Singleton Service ServiceClient ServiceState`.split(/\s/)

/** A mapped type has only the public members, so these fail for a class with private ones. */
const MOCKS = `
import type { Global, LocalNode, PgScope, Supervisor, TsunagiNode } from 'tsunagi'
import type { Topology } from 'tsunagi/cluster'
import type { MessageStream, Presence, PubSub, Subscription, Topic } from 'tsunagi/pubsub'
import type { Leader, Service, ServiceClient, ServiceState, Singleton, Store, StoreWatch, Values } from 'tsunagi/store'

type Mock<T> = { [K in keyof T]: T[K] }

${MOCKABLE.map((type) => `export const mock${type} = (mock: Mock<${type}>): ${type} => mock`).join('\n')}

export const singleton: Singleton = { name: 'cron', isRunning: true, async close() {}, async [Symbol.asyncDispose]() {} }

export const loggingValues = (values: Values): Values => ({
  ...values,
  put(key, value, options) {
    console.log(key)
    return values.put(key, value, options)
  },
})

export const withStore = (node: TsunagiNode, store: Store): TsunagiNode => ({ ...node, store: () => store })
`

const RECEIVERS =
  `node node.global node.pg() node.topology('dns') node.dashboard! store store.functions users watch client
store.leader('billing') pubsub topic stream subscription presence`.split(/\s/)

/** Imports nothing but the main entry point. */
const APPLICATION = `
import { startNode } from 'tsunagi'

export const node = await startNode()
export const store = node.store()
export const pubsub = node.pubsub('App')
export const topic = pubsub.topic('news')
export const stream = pubsub.subscribe('news')
export const subscription = pubsub.subscribe('news', { onMessage() {} })
export const presence = pubsub.presence({ name: 'Presence' })
export const users = store.namespace('users')
export const watch = store.watch('visits')
export const lock = store.lock('api')
export const client = node.service('stock')

/** Spells out the type of each property, and of each method's result. */
declare function resultsOf<T>(target: T): {
  [K in keyof T as K & string]: T[K] extends (...args: never) => infer Result ? Result : T[K]
}
${RECEIVERS.map((target, i) => `export const results${i} = resultsOf(${target})`).join('\n')}
`

const METHODS = {
  TsunagiNode: ['proxy', 'actor', 'rpc', 'spawn', 'start', 'pubsub', 'store', 'leave'],
  Store: ['get', 'put', 'increment', 'watch', 'lock', 'singleton', 'leader', 'service'],
}

/** Wrappers whose inferred types spell out each method's signature and parameters. */
const wrappers = Object.entries(METHODS).flatMap(([type, methods]) =>
  methods.flatMap((method) => [
    `export const ${method}Of${type} = (target: ${type}) => target.${method}`,
    `export const ${method}ArgumentsOf${type} = (args: Parameters<${type}['${method}']>) => args.map((arg) => arg)`,
  ]),
)

const compilerOptions = {
  target: 'esnext',
  module: 'nodenext',
  typeRoots: [join(top, 'node_modules/@types')],
  types: ['node'],
  strict: true,
  declaration: true,
  emitDeclarationOnly: true,
}

it.for([
  ['declarations that are inferred from the main methods', [LIBRARY, ...wrappers].join('\n')],
  ['declarations that are inferred from the main entry point alone', APPLICATION],
  ['mocks and wrappers', MOCKS],
] as const)('%s compile', { timeout: 120_000 }, async ([, source]) => {
  using folder = new Folder({
    'index.mts': source,
    'tsconfig.json': JSON.stringify({ compilerOptions, files: ['index.mts'] }),
  })
  // Through a link, the compiler could name unexported types by their paths.
  for (const path of ['package.json', 'dist']) {
    cpSync(join(top, path), join(folder.path, 'node_modules/tsunagi', path), { recursive: true })
  }

  const compiled = promisify(execFile)(process.execPath, [
    join(top, 'node_modules/typescript/bin/tsc'),
    '-p',
    folder.path,
  ])
  expect(
    await compiled.then(
      () => '',
      (failure) => failure.stdout || String(failure),
    ),
  ).toBe('')
})
