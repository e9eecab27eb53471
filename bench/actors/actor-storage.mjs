/**
 * `node bench/actors/actor-storage.mjs [--records 100000] [--alarms 50000] [--rounds 5]`: the cost of
 * actors' storage and alarms on three hosts, with their targets. Needs PostgreSQL, and `npm run build` and
 * `scripts/released-setup.sh` in the root. A size of 0 skips that workload.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { startPostgres } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { inMemory } from '../harness/stores.mjs'
import { released } from '../participants/nodes.mjs'

const HOSTS = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)
const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const BASELINE = resolve(released, '../..')
const BATCH = 1000
const SAMPLES = 500
/** Longer than a run, but too short for anything in the store to expire. */
const DELAY_MS = 300_000

const { values } = parseArgs({
  options: {
    records: { type: 'string', default: '100000' },
    alarms: { type: 'string', default: '50000' },
    rounds: { type: 'string', default: '5' },
    child: { type: 'string' },
  },
})
if (values.child !== undefined) await serve(JSON.parse(values.child))
else {
  console.log('| Actors on three hosts | Result | Target | |\n|---|--:|--:|---|')
  if (values.records !== '0') await measureStorage(Number(values.records))
  if (values.alarms !== '0') for (const isLive of [true, false]) await compareAlarms(Number(values.alarms), isLive)
}

/** @param {{ name: string, epmdPort: number, root: string, idleTimeout: number }} setup */
async function serve({ name, epmdPort, root, idleTimeout }) {
  process.on('disconnect', () => process.exit())
  // Advancing the wall clock makes all alarms due at once, however long it took to set them.
  let [clockOffset, fired] = [0, 0]
  // Tsunagi ignores a `Date.now` that is not native, but accepts a proxy.
  Date.now = new Proxy(Date.now, { apply: (now) => now() + clockOffset })

  /** @type {typeof import('../../dist/index.js')} */
  const { Actor, StorageActor, silentLogger, startNode } = await import(`${pathToFileURL(resolve(root))}/dist/index.js`)

  class Reminder extends Actor {
    /** @override */
    state = { fired: 0 }

    /** @param {number} time */
    set(time) {
      this.setAlarm(time)
    }

    /** @override */
    onAlarm() {
      this.state.fired++
      if (this.id !== 'trigger') fired++
    }
  }

  class Journal extends (StorageActor ?? Actor) {
    /** @override */
    state = { count: 0 }

    /** @param {number} count */
    add(count) {
      for (let i = 0; i < count; i++) this.storage.put(`${1e9 + this.state.count++}`, 'x'.repeat(200))
    }

    async latest() {
      return (await this.storage.list({ reverse: true, limit: 50 })).size
    }
  }

  const connectTo = HOSTS.filter((other) => other !== name)
  const storage = process.env.TSUNAGI_STORE ? {} : inMemory(resolve(root, 'dist/index.js'))
  const network = { epmd: { port: epmdPort }, connectTo }
  const node = await startNode({ name, cookie: 'bench', ...network, ...storage, logger: silentLogger })
  await node.hostActors({ Reminder, Journal }, { idleTimeout })
  /** @param {string} id @returns {import('../../dist/index.js').RemoteActor<Reminder>} */
  const reminder = (id) => node.actor('Reminder', id, { timeout: 60_000 })
  /** @param {string} id @returns {import('../../dist/index.js').RemoteActor<Journal>} */
  const journal = (id) => node.actor('Journal', id)

  /** @param {() => Promise<unknown>} work */
  async function time(work) {
    const startedAt = performance.now()
    await work()
    return performance.now() - startedAt
  }

  /** @type {Record<string, (...args: never[]) => unknown>} */
  const commands = {
    cpu: () => process.cpuUsage().user + process.cpuUsage().system,
    fired: () => fired,
    live: () => node.actors().classes[0]?.actors,
    advance: () => (clockOffset = DELAY_MS),
    /** A new alarm makes the hosts look at their clocks. */
    trigger: () => reminder('trigger').set(Date.now() + 200),
    /** @param {number} count */
    async setAlarms(count) {
      const dueAt = Date.now() + DELAY_MS
      let id = 0
      const loop = async () => {
        while (id < count) await reminder(`${id++}`).set(dueAt)
      }
      await Promise.all(Array.from({ length: BATCH }, loop))
    },
    /** @param {string} id @param {number} count */
    add: (id, count) => time(() => journal(id).add(count)),
    /** @param {string} id */
    restart: (id) => node.stopActor('Journal', id).then(() => time(() => journal(id).latest())),
  }
  process.on('message', async (/** @type {[string, ...never[]]} */ [command, ...args]) => {
    process.send?.({ result: await commands[command]?.(...args) })
  })
  process.send?.('ready')
}

/** @param {string} root @param {number} idleTimeout */
async function startHosts(root, idleTimeout, env = process.env) {
  const epmdPort = await freePort()
  /** @type {import('node:child_process').ChildProcess[]} */
  const children = []
  for (const name of HOSTS) {
    const args = ['--child', JSON.stringify({ name, epmdPort, root, idleTimeout })]
    const child = fork(fileURLToPath(import.meta.url), args, { env }).on('exit', (code) => code && process.exit(code))
    children.push(child)
    await once(child, 'message')
  }

  /** @param {number} index @param {unknown[]} command @returns {Promise<number>} */
  async function ask(index, ...command) {
    const child = /** @type {import('node:child_process').ChildProcess} */ (children[index % children.length])
    child.send(command)
    return (await once(child, 'message'))[0].result
  }
  /** @param {string} command */
  const sum = async (command) => (await Promise.all(HOSTS.map((_, i) => ask(i, command)))).reduce((a, b) => a + b)
  return { ask, sum, stop: () => Promise.all(children.map((child) => child.kill() && once(child, 'exit'))) }
}

/** @param {string} label @param {number[][]} pairs @param {string} unit @param {number} [target] */
function print(label, pairs, unit, target) {
  const [value = 0, baseline = 0] = [0, 1].map((side) => median(pairs.map((pair) => pair[side] ?? Number.NaN)))
  const result = `${(value / baseline).toFixed(2)}× (${value.toFixed(2)} and ${baseline.toFixed(2)} ${unit})`
  const verdict = target === undefined ? '|' : `≤ ${target}× | ${value / baseline <= target ? 'met' : 'MISSED'}`
  console.log(`| ${label} | ${result} | ${verdict} |`)
}

/** @param {number} records */
async function measureStorage(records) {
  const server = await startPostgres()
  const { ask, stop } = await startHosts(ROOT, DELAY_MS, { ...process.env, TSUNAGI_STORE: server.url })
  for (let count = 0; count < records; count += BATCH) await ask(0, 'add', 'full', BATCH)

  // The hosts take turns calling, so that both sides have the same share of local calls.
  const [adds, starts] = [/** @type {number[][]} */ ([]), /** @type {number[][]} */ ([])]
  for (let i = 0; i < SAMPLES; i++) await ask(i, 'add', `empty ${i}`, 0)
  for (let i = 0; i < SAMPLES; i++) adds.push([await ask(i, 'add', 'full', 1), await ask(i, 'add', `empty ${i}`, 1)])
  await ask(0, 'add', 'small', 50)
  for (let i = 0; i < 30; i++) starts.push([await ask(i, 'restart', 'full'), await ask(i, 'restart', 'small')])

  const size = `an actor with ${records.toLocaleString('en')} records`
  print(`On PostgreSQL, adding 200 bytes to ${size}, relative to an empty one`, adds, 'ms', 1.5)
  print(`Starting ${size} and listing the last 50, relative to one with 50`, starts, 'ms')
  await stop()
  await server.stop()
}

/** @param {number} count @param {boolean} isLive */
async function compareAlarms(count, isLive) {
  const pairs = []
  for (let round = 0; round < Number(values.rounds); round++) {
    const cpu = await measureAlarms(ROOT, count, isLive)
    pairs.push([cpu, await measureAlarms(BASELINE, count, isLive)])
  }
  const actors = `${count.toLocaleString('en')} ${isLive ? 'live' : 'stopped'} actors`
  print(`CPU per alarm, due at once in ${actors}, relative to the last release`, pairs, 'µs', 1)
}

/** @param {string} root @param {number} count @param {boolean} isLive */
async function measureAlarms(root, count, isLive) {
  const { ask, sum, stop } = await startHosts(root, isLive ? DELAY_MS : 15_000)
  await ask(0, 'setAlarms', count)
  while (!isLive && (await sum('live')) > 0) await sleep(200)

  const before = await sum('cpu')
  await sum('advance')
  await ask(0, 'trigger')
  for (const end = Date.now() + 120_000; (await sum('fired')) < count && Date.now() < end; ) await sleep(200)
  await sleep(1000)
  const [cpu, fired] = [(await sum('cpu')) - before, await sum('fired')]

  await stop()
  if (fired !== count) throw new Error(`${count} alarms fired ${fired} times`)
  return cpu / count
}
