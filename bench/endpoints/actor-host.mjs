// An actor host for `startChild`. With `httpPort`, it has the same route as `durable-object.mjs`.
import { createServer } from 'node:http'
import { pathToFileURL } from 'node:url'
import { answerParent } from '../harness/children.mjs'
import { repeat } from '../harness/repeat.mjs'
import { inMemory } from '../harness/stores.mjs'

/** @type {{ build: string, port: number, httpPort?: number, directory?: string, url?: string }} */
const { build, port, httpPort, directory, url } = JSON.parse(process.argv[3] ?? '')
/** @type {typeof import('../../dist/index.js')} */
const { Actor, defineTask, startNode } = await import(pathToFileURL(build).href)

let [dueAt, fired] = [0, 0]

class Counter extends Actor {
  /** @override */
  state = { count: 0 }

  increment() {
    return ++this.state.count
  }

  arm() {
    this.setAlarm(dueAt)
  }

  /** @override */
  onAlarm() {
    this.increment()
    fired++
  }
}

class Scheduler extends Counter {
  #task = defineTask(this, 'increment', () => this.onAlarm())

  /** @override */
  arm() {
    this.#task.schedule(undefined, { at: dueAt })
  }
}

class Cart extends Actor {
  /** About 2 KB. @override */
  state = {
    count: 0,
    items: Array.from({ length: 30 }, (_, i) => ({ sku: `sku-${i}`, name: `Product number ${i}`, price: 4.5 })),
  }

  increment() {
    this.state.count++
    return this.state
  }
}

const listen = { host: '127.0.0.1', port }
const stores = directory === undefined ? url : { directory }
const storage = stores === undefined ? inMemory(build) : { stores }
const node = await startNode({ name: 'host@127.0.0.1', cookie: 'bench', epmd: false, listen, ...storage })
await node.hostActors({ Cart, Counter, Scheduler }, { idleTimeout: 3_600_000 })
/** @param {unknown} id @returns {import('../../dist/index.js').RemoteActor<Counter>} */
const actor = (id, type = 'Counter') => node.actor(type, `${id}`, { timeout: 60_000 })

if (httpPort !== undefined) {
  const server = createServer({ keepAliveTimeout: 3_600_000 }, ({ url: id }, response) => {
    void actor(id)
      .increment()
      .then((count) => response.end(`${count}`))
  })
  server.listen(httpPort, listen.host)
}

answerParent({
  pid: () => process.pid,
  fired: () => fired,
  dueAt: (time) => (dueAt = time),
  alarms: (count) => repeat(count, 256, (id) => actor(id).arm()),
  tasks: (count) => repeat(count, 256, (id) => actor(id, 'Scheduler').arm()),
  async populate(count) {
    await node.store().put('key', 1)
    node.expose({ clock: { now: () => Date.now() } })
    await repeat(count, 1, (id) => actor(id).increment())
  },
})
