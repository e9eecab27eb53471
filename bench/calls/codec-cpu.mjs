/**
 * `node bench/calls/codec-cpu.mjs [--rounds 41]`: the CPU time of `encode`, against the last release. Needs
 * `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * The rounds alternate between the builds, and each ratio is the median over the rounds.
 */
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import * as today from '../../dist/erlang/term/index.js'
import { reading } from '../harness/payloads.mjs'
import { median } from '../harness/statistics.mjs'

const RELEASED_DIR = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
const WARM_UP_ROUNDS = 5
const ROUND_BYTES = 2 ** 21

const { values } = parseArgs({ options: { rounds: { type: 'string', default: '41' } } })
const released = createRequire(`${RELEASED_DIR}/package.json`)('tsunagi/term')

const samples = {
  'a five-key map': reading(),
  '1,000 rows': Array.from({ length: 1000 }, (_, id) => ({ ...reading(id), tags: ['a', 'b'], at: new Date(id) })),
  '10,000 numbers': Array.from({ length: 10_000 }, (_, i) => i * 1.5),
  'a text of 256 KiB': 'x'.repeat(2 ** 18),
}

for (const [name, value] of Object.entries(samples)) {
  const repeats = Math.ceil(ROUND_BYTES / today.encode(value).length)
  const ratios = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const cpu = new Map()
    for (const build of round % 2 === 0 ? [released, today] : [today, released]) {
      const before = process.cpuUsage()
      for (let i = 0; i < repeats; i++) build.encode(value)
      const { user, system } = process.cpuUsage(before)
      cpu.set(build, user + system)
    }
    if (round >= 0) ratios.push(cpu.get(today) / cpu.get(released))
  }
  console.log(`${name}: ${median(ratios).toFixed(3)} times the last release's CPU`)
}
