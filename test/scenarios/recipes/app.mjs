// One process of the application. It starts as its recipe says, and reports what it sees.
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { Actor, startNode } from 'tsunagi'
import * as strategies from 'tsunagi/cluster'
import { HTTP_PORT } from './network.mjs'
import { recipes } from './recipes.mjs'

const { row, me } = JSON.parse(process.argv[2])
const recipe = recipes[row]
const ignore = () => {}
const warn = (_details, warning) => process.send(['warning', warning])
const logger = { trace: ignore, debug: ignore, info: ignore, warn, error: warn }

class Tally extends Actor {
  state = { count: 0 }
  add() {
    return ++this.state.count
  }
}

let node
let store
let pubsub
let traffic
let ranSingleton = false
const heard = []
const locks = []

/** The three ways in which a node says that it is ready. Each is probed with keys of its own. */
const moments = {
  startNode: async () => {},
  'store.ready': () => store.ready({ timeout: 40_000 }),
  async isReady() {
    while (!node.isReady()) await sleep(10)
  },
}

const increment = () => store.increment('visits').then(() => process.send(['acknowledged']))
const compute = (key) => store.get(`once:${key}`, () => process.pid)
const tally = (key) => node.actor('Tally', key).add()
const tryLock = (key) =>
  store.lock(key, { timeout: 0 }).then(
    (lock) => locks.push(lock) > 0,
    (error) => (error.code === 'ERR_TIMEOUT' ? false : Promise.reject(error)),
  )

async function probe(round, moment, hasWitness) {
  const key = `${round}:${moment}`
  pubsub.broadcast('news', key)
  const checks = {
    // Only asynchronous reads promise anything before the store is ready.
    data: moment === 'startNode' ? store.get(round) : store.peek(round),
    computedBy: compute(key),
    gotLock: tryLock(key),
    tally: tally(key),
    call: hasWitness && node.proxy(round).ping(),
    increment: increment(),
  }
  const seen = { moment, key, errors: [] }
  const record = async ([name, check]) => {
    try {
      seen[name] = await check
    } catch (error) {
      seen.errors.push(`${name} failed: ${error.message}`)
    }
  }
  await Promise.all(Object.entries(checks).map(record))
  return seen
}

async function open() {
  node = await startNode({ ...recipe.options(me, strategies), logger })
  await recipe.connect?.(node, strategies)
  store = node.store(recipe.store)
  pubsub = node.pubsub('App.PubSub')
  pubsub.subscribe('news', { onMessage: (key) => heard.push(key) })
  if (!recipe.httpWorkers || me.isScript) return

  createServer(async (_request, response) => {
    const status = await increment().then(
      () => 200,
      () => 500,
    )
    response.writeHead(status, { connection: 'close' }).end()
  }).listen(HTTP_PORT)
}

const commands = {
  async start(round, hasWitness) {
    const began = performance.now()
    await open()
    if (!hasWitness && recipe.store?.loader) await store.ready() // the loader may start last
    if (hasWitness)
      store.singleton(round, () => {
        ranSingleton = true
      })

    const hosting = me.isScript || node.hostActors({ Tally })
    // A script does not ask isReady(), which is for load balancers.
    const asked = Object.keys(moments).filter((moment) => !(me.isScript && moment === 'isReady'))
    const probing = asked.map(async (moment) => {
      await moments[moment]()
      return { ms: Math.round(performance.now() - began), ...(await probe(round, moment, hasWitness)) }
    })
    const [, ...probes] = await Promise.all([hosting, ...probing])
    return { probes, ranSingleton }
  },

  /** Creates what the next process must find, and keeps writing until `rest`. */
  async witness(round) {
    node.expose({ [round]: { ping: () => true } })
    await store.put(round, true)
    await new Promise((running) => store.singleton(round, () => running()))
    const keys = Object.keys(moments).map((moment) => `${round}:${moment}`)
    await Promise.all(keys.flatMap((key) => [compute(key), tryLock(key), tally(key)]))
    traffic = setInterval(() => increment().catch(ignore), 200)
  },

  async rest() {
    clearInterval(traffic)
    await Promise.all(locks.splice(0).map((lock) => lock.release()))
  },

  mark: (round) => store.put(`mark:${round}:${me.id}`, true).then(ignore),
  view: (round) => ({
    name: node.name,
    nodes: node.nodes(),
    marks: [...store.keys({ prefix: `mark:${round}:` })].length,
    visits: store.peek('visits') ?? 0,
    heard,
  }),
  leave: () => node.leave(),
}

process.on('message', async ({ reply, command, args }) => {
  try {
    process.send([reply, { result: await commands[command](...args) }])
  } catch (error) {
    process.send([reply, { error: error.message }])
  }
})
process.send(['loaded'])
