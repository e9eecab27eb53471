/**
 * `node bench/actors/call-cpu.mjs [--calls 2000] [--rounds 41] [--rows 0]`: the CPU time of an actor call, against the
 * last release. `--rows` adds objects to each state. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Each build runs one node that calls its own actors, so the network does not hide a difference. The rounds alternate
 * between the builds, and each ratio is the median over the rounds.
 */
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import * as current from '../../dist/index.js'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { inMemory } from '../harness/stores.mjs'

const RELEASED_DIR = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
const ACTORS = 50
const WARM_UP_ROUNDS = 5

const { values } = parseArgs({
  options: {
    calls: { type: 'string', default: '2000' },
    rounds: { type: 'string', default: '41' },
    rows: { type: 'string', default: '0' },
  },
})

/** @param {typeof current} build @param {string | URL} entry */
async function start({ Actor, silentLogger, startNode }, entry) {
  class Counter extends Actor {
    /** @override */
    state = { count: 0, tags: ['new'], rows: /** @type {object[]} */ ([]) }
    /** @override */
    onStart() {
      for (let id = 0; id < Number(values.rows); id++) this.state.rows.push({ id, name: 'row' })
    }
    read() {
      return this.state.count
    }
    write() {
      return ++this.state.count
    }
    replace() {
      this.state.tags = [String(this.write())]
    }
  }

  const epmd = { port: await freePort() }
  const node = await startNode({ name: 'a@127.0.0.1', cookie: 'bench', epmd, ...inMemory(entry), logger: silentLogger })
  await node.hostActors({ Counter })
  /** @type {import('../../dist/index.js').RemoteActor<Counter>[]} */
  const counters = Array.from({ length: ACTORS }, (_, id) => node.actor('Counter', String(id)))

  /** Returns the microseconds of CPU time for one round. @param {'read' | 'write' | 'replace'} method */
  async function measure(method) {
    const before = process.cpuUsage()
    await Promise.all(
      counters.map(async (counter) => {
        for (let i = 0; i < Number(values.calls) / ACTORS; i++) await counter[method]()
      }),
    )
    const { user, system } = process.cpuUsage(before)
    return user + system
  }
  return { node, measure }
}

const released = await start(createRequire(`${RELEASED_DIR}/package.json`)('tsunagi'), `${RELEASED_DIR}/dist/index.js`)
const today = await start(current, new URL('../../dist/index.js', import.meta.url))

for (const method of /** @type {const} */ (['read', 'write', 'replace'])) {
  const ratios = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const cpu = new Map()
    for (const side of round % 2 === 0 ? [released, today] : [today, released]) {
      cpu.set(side, await side.measure(method))
    }
    if (round >= 0) ratios.push(cpu.get(today) / cpu.get(released))
  }
  console.log(`${method}: ${median(ratios).toFixed(3)} times the last release's CPU`)
}
await Promise.all([released.node.close(), today.node.close()])
