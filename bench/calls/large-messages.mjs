/**
 * `node bench/calls/large-messages.mjs [--rounds 11] [--mebibytes 1024]`: one-way throughput for large binaries, relative to
 * the build in `TSUNAGI_RELEASED_DIR`. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Single rounds differ by more than most regressions do, so this reports the quartiles of the ratios in paired rounds.
 * Each round starts fresh processes, and the builds take turns going first.
 */
import { parseArgs } from 'node:util'
import { payloadOf } from '../harness/payloads.mjs'
import { Stage } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { tsunagi, tsunagiReleased } from '../participants/nodes.mjs'
import { flood } from '../work/send.mjs'

const COMMAND_TIMEOUT_MS = 60_000

const { values } = parseArgs({
  options: { rounds: { type: 'string', default: '11' }, mebibytes: { type: 'string', default: '1024' } },
})

/** @type {{ payload: string, rates: number[], ratios: number[] }[]} */
const results = ['64KiB', '1MiB', '8MiB'].map((payload) => ({ payload, rates: [], ratios: [] }))
const stage = new Stage(COMMAND_TIMEOUT_MS)
stage.filledHeaps = true
try {
  for (let round = 0; round < Number(values.rounds); round++) await measureRound(round % 2 === 0)
} finally {
  await stage.close()
}

console.log('| Payload | MB/s | Relative to the released build | Quartiles |\n|---|--:|--:|--:|')
for (const { payload, rates, ratios } of results) {
  const sorted = ratios.toSorted((a, b) => a - b)
  const quartiles = [0.25, 0.75].map((share) => sorted[Math.floor(share * sorted.length)]?.toFixed(2)).join('–')
  console.log(`| ${payload} | ${Math.round(median(rates) / 1e6)} | ${median(ratios).toFixed(2)}× | ${quartiles} |`)
}

/** @param {boolean} isReleasedFirst */
async function measureRound(isReleasedFirst) {
  const [current, released] = await Promise.all([tsunagi.open(stage), tsunagiReleased.open(stage)])
  for (const { payload, rates, ratios } of results) {
    const early = isReleasedFirst ? await measureBytesPerSecond(released, payload) : undefined
    const rate = await measureBytesPerSecond(current, payload)
    rates.push(rate)
    ratios.push(rate / (early ?? (await measureBytesPerSecond(released, payload))))
  }
  await Promise.all([current, released].flatMap(({ receiver, sender }) => [sender.close(), receiver.close()]))
}

/** @param {import('../participants/participant.mjs').Pair} pair @param {string} payload */
async function measureBytesPerSecond(pair, payload) {
  const { bytes } = payloadOf(payload)
  const count = Math.ceil((Number(values.mebibytes) * 2 ** 20) / bytes)
  await flood(pair, payload, Math.ceil(count / 2))
  return bytes * (await flood(pair, payload, count))
}
