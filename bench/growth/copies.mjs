// Workloads in which a reader gets its own copy of a value, or in which work waits for its turn.
import { AsyncResource } from 'node:async_hooks'
import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { entries, pick, repeat, times, WAIT } from './loops.mjs'

/** @typedef {import('../growth.mjs').Run} Run */

/** @type {import('../growth.mjs').Workload[]} */
export const COPY_WORKLOADS = [
  { title: 'rows in a value', size: 2000, work: largeValue },
  { title: 'subscribers', size: 2000, work: subscribers },
  { title: 'unread messages', size: 10_000, work: burst },
  { title: 'keys of a service', size: 5000, work: serviceKeys },
  { title: 'callers of a service', size: 2000, work: serviceCallers },
  { title: 'keys that a service edits in a timer', size: 2000, work: serviceTimer },
  { title: 'streams that wait for a method', size: 500, work: heldStreams },
  { title: 'registered instances in an actor', size: 500, work: instances },
  { title: 'rows in an actor', size: 500, work: largeActor },
  { title: 'actors of a leaving host', size: 2000, work: manyActors },
].map((workload) => ({ ...workload, setups: ['directory'], isNew: true }))

/** @param {number} count */
const rows = (count) => times(count, (id) => ({ id, name: `row ${id}`, tags: ['a', 'b'] }))

/** @param {Run} run */
async function largeValue(run) {
  const store = pick(await run.openStore(3), 0)
  await store.put('rows', rows(run.size), WAIT)
  await run.measure('1,000 rows read', run.size / 10, () => repeat(100, 1, async () => store.get('rows')))
  await run.measure('1,000 rows updated', run.size / 50, () =>
    repeat(20, 1, (i) => store.update('rows', (value) => [.../** @type {[]} */ (value), i], WAIT)),
  )
}

/** @param {Run} run */
async function subscribers(run) {
  const pubsub = pick(await run.startNodes(1), 0).pubsub('app')
  const broadcasts = 100
  let remaining = broadcasts * run.size
  const delivered = new Promise((resolve) => {
    times(run.size, () => pubsub.subscribe('news', { onMessage: () => --remaining === 0 && resolve(undefined) }))
  })
  await run.measure('1,000 deliveries', remaining / 1000, () => {
    for (const row of rows(broadcasts)) pubsub.broadcast('news', row)
    return delivered
  })
}

/** Ten iterators start reading after the last broadcast. @param {Run} run */
async function burst(run) {
  const pubsub = pick(await run.startNodes(1), 0).pubsub('app')
  const iterators = times(10, () => pubsub.subscribe('news')[Symbol.asyncIterator]())
  await run.measure('message', run.size, async () => {
    for (const row of rows(run.size)) pubsub.broadcast('news', row)
    await new Promise(setImmediate)
    run.sample()
    await Promise.all(iterators.map((iterator) => repeat(run.size, 1, () => iterator.next())))
  })
}

/** Returns a function that edits one key of a service's state in place. @param {Run} run */
async function startService(run) {
  const nodes = await run.startNodes(3)
  for (const node of nodes) {
    node.store().service('lists', () => ({
      async handleCall(/** @type {string} */ key, { state }) {
        const list = /** @type {{ count: number } | undefined} */ (state.get(key))
        if (list === undefined) state.set(key, { count: 1 })
        else list.count++
      },
    }))
  }
  const client = pick(nodes, 1).service('lists')
  const edit = (/** @type {number} */ i) => client.call(`key:${i}`, WAIT)
  await edit(0)
  return edit
}

/** @param {Run} run */
async function serviceKeys(run) {
  const edit = await startService(run)
  await repeat(run.size, 100, edit)
  await run.measure('call', 5000, () => repeat(5000, 100, edit))
}

/** @param {Run} run */
async function serviceCallers(run) {
  const edit = await startService(run)
  await run.measure('call', 20_000, () => {
    const calls = repeat(20_000, run.size, (i) => edit(i % 100))
    run.sample()
    return calls
  })
}

/** The timer runs while a handler waits, so its copies are watched too. @param {Run} run */
async function serviceTimer(run) {
  const node = pick(await run.startNodes(1), 0)
  node.store().service('lists', (shared) => {
    const editAll = AsyncResource.bind(() => {
      for (const [key] of entries(run.size)) {
        const list = /** @type {{ count: number } | undefined} */ (shared.get(key))
        if (list === undefined) shared.set(key, { count: 1 })
        else list.count++
      }
    })
    return { handleCall: () => sleep(1).then(editAll) }
  })
  const tick = () => node.service('lists').call('tick', WAIT)
  await tick()
  await run.measure('edit', 10 * run.size, () => repeat(10, 1, tick))
}

/** Every stream reads the state while an async method is changing it. @param {Run} run */
async function heldStreams(run) {
  /** @type {typeof import('../../dist/index.js')} */
  const { Actor } = run.load('./index.js')
  const events = new EventEmitter()
  let change = once(events, 'change')
  class Score extends Actor {
    /** @override */
    state = { points: 0 }
    async *follow() {
      yield this.state.points
      while (await change) yield this.state.points
    }
    async add() {
      this.state.points++
      events.emit('change')
      change = once(events, 'change')
      await sleep(1)
    }
  }
  const node = pick(await run.startNodes(1), 0)
  await node.hostActors({ Score })
  /** @type {import('../../dist/index.js').RemoteActor<Score>} */
  const score = node.actor('Score', 'game', WAIT)
  const streams = times(run.size, () => score.follow()[Symbol.asyncIterator]())
  const readAll = () => Promise.all(streams.map((stream) => stream.next()))
  await repeat(run.size, 100, (i) => pick(streams, i).next())
  await run.measure('item', 10 * run.size, () => repeat(10, 1, () => Promise.all([readAll(), score.add()])))
  await Promise.all(streams.map((stream) => stream.return?.()))
  // A generator ends only once it resumes. Until then, its memory would count against the next run.
  await score.add()
}

/** @param {Run} run */
async function instances(run) {
  /** @type {typeof import('../../dist/index.js')} */
  const { Actor } = run.load('./index.js')
  class Line {
    tags = ['a', 'b']
  }
  class Order extends Actor {
    /** @override */
    state = { lines: times(run.size, () => new Line()), edits: 0 }
    edit() {
      return ++this.state.edits
    }
  }
  const codec = {
    is: (/** @type {object} */ value) => value instanceof Line,
    encode: (/** @type {Line} */ { tags }) => tags,
    decode: (/** @type {string[]} */ tags) => Object.assign(new Line(), { tags }),
  }
  const node = await (await run.startCluster()).add({ types: { Line: codec }, stores: { directory: run.root } })
  await node.hostActors({ Order })
  /** @type {import('../../dist/index.js').RemoteActor<Order>} */
  const order = node.actor('Order', 'large', WAIT)
  await order.edit()
  await run.measure('edit and 1,000 instances', run.size / 50, () => repeat(20, 1, () => order.edit()))
}

/** @param {Run} run */
async function hostTables(run) {
  /** @type {typeof import('../../dist/index.js')} */
  const { Actor } = run.load('./index.js')
  class Table extends Actor {
    /** @override */
    state = { rows: rows(0), edits: 0 }
    /** @param {number} count */
    load(count) {
      this.state = { rows: rows(count), edits: 0 }
    }
    edit() {
      return ++this.state.edits
    }
  }
  const nodes = await run.startNodes(3)
  await Promise.all(nodes.map((node) => node.hostActors({ Table })))
  /** @type {(id: number) => import('../../dist/index.js').RemoteActor<Table>} */
  const table = (id) => pick(nodes, 0).actor('Table', `${id}`, WAIT)
  return { nodes, table }
}

/** @param {Run} run */
async function largeActor(run) {
  const table = (await hostTables(run)).table(0)
  await run.measure('1,000 assigned rows', run.size / 50, () => repeat(20, 1, () => table.load(run.size)))
  await run.measure('edit and 1,000 rows', run.size / 10, () => repeat(100, 1, () => table.edit()))
}

/** @param {Run} run */
async function manyActors(run) {
  const { nodes, table } = await hostTables(run)
  const editAll = () => repeat(run.size, 100, (id) => table(id).edit())
  await run.measure('started actor', run.size, editAll)
  await run.measure('actor at leave() and the next call', run.size, () => pick(nodes, 2).leave().then(editAll))
}
