/**
 * `node bench/actors/actors.mjs [--calls 100000] [--rounds 5] [--actors 100000]`: the cost of actors, with their targets. Needs
 * `npm run build` in the root first.
 *
 * Three processes host actors on the default store, and a fourth calls them. CPU time is the sum over all four. Each
 * ratio is the median over the rounds, which alternate between the workloads.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { Actor, silentLogger, startNode } from '../../dist/index.js'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'

const HOSTS = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)
const CALLER = 'caller@127.0.0.1'
const CONCURRENCY = 64
const IDS = 300
/** Each workload, and its share of `--calls`. */
const WORKLOADS = { proxy: 1, read: 1, service: 0.25, write: 0.25, small: 0.25, large: 0.25 }
const STALL_TIMER_MS = 5
/** After a host has gone, calls go to this many actors, a third of which were on that host. */
const PROBED_ACTORS = 300

class Counter extends Actor {
  /** @override */
  state = { count: 0 }

  get() {
    return this.state.count
  }

  add() {
    return ++this.state.count
  }
}

class Table extends Actor {
  /** @override */
  static readOnly = ['size']
  /** @override @type {{ rows: object[] }} */
  state = { rows: [] }

  /** @param {number} length */
  fill(length) {
    this.state.rows = Array.from({ length }, (_, id) => ({ id, name: `row ${id}`, score: id / 2 }))
  }

  size() {
    return this.state.rows.length
  }
}

const { values } = parseArgs({
  options: {
    calls: { type: 'string', default: '100000' },
    rounds: { type: 'string', default: '5' },
    actors: { type: 'string', default: '100000' },
    child: { type: 'string' },
  },
})
if (values.child === undefined) await measure(Number(values.calls), Number(values.rounds), Number(values.actors))
else await serve(JSON.parse(values.child))

function cpuMicroseconds() {
  const { user, system } = process.cpuUsage()
  return user + system
}

/**
 * Makes `count` calls, several at a time.
 *
 * @param {(index: number) => Promise<unknown>} call @param {number} count
 */
async function repeat(call, count, concurrency = CONCURRENCY) {
  let index = 0
  const loop = async () => {
    while (index < count) await call(index++)
  }
  await Promise.all(Array.from({ length: concurrency }, loop))
}

/** @param {{ name: string, epmdPort: number }} setup */
async function serve({ name, epmdPort }) {
  process.on('disconnect', () => process.exit())
  const connectTo = HOSTS.filter((other) => other !== name)
  const node = await startNode({
    name,
    cookie: 'bench',
    epmd: { port: epmdPort },
    connectTo,
    stores: 'memory:',
    logger: silentLogger,
  })
  const plain = { get: () => 0 }

  if (name !== CALLER) {
    node.expose({ plain })
    node.store().service('counters', (state) => ({
      handleCall(key) {
        const count = /** @type {{ count: number }} */ (state.get(`${key}`) ?? { count: 0 }).count + 1
        state.set(`${key}`, { count })
        return count
      },
    }))
    await node.hostActors({ Counter, Table }, { idleTimeout: 600_000 })
  }

  /** @param {string} id @returns {import('../../dist/index.js').RemoteActor<Counter>} */
  const counter = (id) => node.actor('Counter', id, { timeout: 60_000 })
  /** @param {string} id @returns {import('../../dist/index.js').RemoteActor<Table>} */
  const table = (id) => node.actor('Table', id)
  const counters = Array.from({ length: IDS }, (_, id) => counter(`hot ${id}`))
  const [small, large] = [table('small'), table('large')]
  const proxy = /** @type {import('../../dist/index.js').Remote<typeof plain>} */ (node.proxy('plain'))

  /** @type {Record<string, (index: number) => Promise<unknown>>} */
  const workloads = {
    proxy: () => proxy.get(),
    read: (index) => /** @type {Promise<number>} */ (counters[index % IDS]?.get()),
    service: (index) => node.service('counters').call(`hot ${index % IDS}`),
    write: (index) => /** @type {Promise<number>} */ (counters[index % IDS]?.add()),
    small: () => small.size(),
    large: () => large.size(),
  }

  let longestStall = 0
  /** @type {Record<string, (...args: never[]) => unknown>} */
  const commands = {
    cpu: cpuMicroseconds,
    fill: () => Promise.all([small.fill(1), large.fill(1000)]),
    /** @param {string} workload @param {number} calls */
    run: (workload, calls) => repeat(/** @type {() => Promise<unknown>} */ (workloads[workload]), calls),
    /** Adds to each of `count` actors, and checks that its state has survived. @param {number} count @param {number} sum */
    addToAll(count, sum) {
      const add = async (/** @type {number} */ id) => {
        if ((await counter(`${id}`).add()) < sum) throw new Error(`the actor ${id} has lost a change`)
      }
      return repeat(add, count, PROBED_ACTORS)
    },
    heap() {
      globalThis.gc?.()
      return process.memoryUsage().heapUsed
    },
    watchStalls() {
      let last = performance.now()
      setInterval(() => {
        longestStall = Math.max(longestStall, performance.now() - last - STALL_TIMER_MS)
        last = performance.now()
      }, STALL_TIMER_MS)
    },
    takeStall() {
      const stall = longestStall
      longestStall = 0
      return stall
    },
    leave: () => node.leave(),
  }

  process.on('message', async (/** @type {[string, ...never[]]} */ [command, ...args]) => {
    process.send?.({ result: await commands[command]?.(...args) })
  })
  process.send?.('ready')
}

/** @param {number} calls @param {number} rounds @param {number} actors */
async function measure(calls, rounds, actors) {
  const epmdPort = await freePort()
  /** @type {Map<string, import('node:child_process').ChildProcess>} */
  const children = new Map()
  const start = async (/** @type {string} */ name) => {
    const args = ['--child', JSON.stringify({ name, epmdPort })]
    const child = fork(fileURLToPath(import.meta.url), args, { execArgv: [...process.execArgv, '--expose-gc'] })
    children.set(
      name,
      child.on('exit', (code) => code && process.exit(code)),
    )
    await once(child, 'message')
  }
  /** @param {string} name @param {unknown[]} command @returns {Promise<number>} */
  const ask = async (name, ...command) => {
    const child = /** @type {import('node:child_process').ChildProcess} */ (children.get(name))
    child.send(command)
    return (await once(child, 'message'))[0].result
  }
  /** @param {string} command */
  const askAll = (command, names = [...children.keys()]) => Promise.all(names.map((name) => ask(name, command)))
  const totalCpu = async () => (await askAll('cpu')).reduce((sum, time) => sum + time)

  const startAll = async () => {
    // The first host becomes the store's loader.
    for (const name of [...HOSTS, CALLER]) await start(name)
  }
  const stopAll = () => Promise.all(Array.from(children.values(), (child) => child.kill() && once(child, 'exit')))

  await startAll()
  await ask(CALLER, 'fill')

  /** @type {Record<string, number>[]} */
  const samples = []
  // Round 0 warms up.
  for (let round = 0; round <= rounds; round++) {
    /** @type {Record<string, number>} */
    const sample = {}
    for (const [workload, share] of Object.entries(WORKLOADS)) {
      const before = await totalCpu()
      await ask(CALLER, 'run', workload, share * calls)
      sample[workload] = ((await totalCpu()) - before) / (share * calls)
    }
    if (round > 0) samples.push(sample)
  }

  /** @param {string} label @param {number} value @param {number} target @param {string} unit */
  const print = (label, value, target, unit, detail = '') => {
    const shown = value.toFixed(unit === '×' ? 2 : 0)
    console.log(`| ${label} | ${shown}${unit}${detail} | ≤ ${target}${unit} | ${value <= target ? 'met' : 'MISSED'} |`)
  }
  /** @param {string} label @param {string} workload @param {string} baseline @param {number} target */
  const printRatio = (label, workload, baseline, target) => {
    const cpu = (/** @type {string} */ name) => median(samples.map((sample) => sample[name] ?? 0)).toFixed(1)
    const ratio = median(samples.map((sample) => (sample[workload] ?? 0) / (sample[baseline] ?? 0)))
    print(label, ratio, target, '×', ` (${cpu(workload)} and ${cpu(baseline)} µs)`)
  }

  console.log('| Actors on three hosts | Result | Target | |\n|---|--:|--:|---|')
  printRatio('CPU of a call that changes nothing, relative to a typed proxy call', 'read', 'proxy', 1.3)
  printRatio(`CPU of a call that changes state, over ${IDS} ids, relative to a service`, 'write', 'service', 1.3)
  printRatio('CPU of a read-only call with 1,000 records in the state, relative to one record', 'large', 'small', 2)

  if (actors > 0) {
    const [loader = '', , follower = ''] = HOSTS
    const live = `${actors.toLocaleString('en')} live actors`
    // New processes, so that the heap does not include the logs of the writes above.
    await stopAll()
    await startAll()
    await ask(CALLER, 'addToAll', actors, 1)
    print(`Heap per host with ${live}`, Math.max(...(await askAll('heap', HOSTS))) / 1e6, 100, ' MB')

    await askAll('watchStalls')
    await Promise.all([ask(follower, 'leave'), ask(CALLER, 'addToAll', actors, 2)])
    print('Longest event-loop stall during a leave', Math.max(...(await askAll('takeStall'))), 200, ' ms')

    children.get(follower)?.kill()
    await start(follower)
    await ask(follower, 'watchStalls')
    await askAll('takeStall')

    const killedAt = performance.now()
    children.get(loader)?.kill('SIGKILL')
    children.delete(loader)
    await ask(CALLER, 'addToAll', PROBED_ACTORS, 3)
    const resumedAfter = performance.now() - killedAt
    await ask(CALLER, 'addToAll', actors, 3)
    print(
      'Longest event-loop stall after `kill -9` of the loader',
      Math.max(...(await askAll('takeStall'))),
      200,
      ' ms',
    )
    print('Calls resume after that kill', resumedAfter, 1000, ' ms')
  }
  await stopAll()
}
