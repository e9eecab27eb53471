/**
 * `node bench/calls/encryption.mjs [--rounds 3] [--ms 1000] [--only tsunagi,json]`: the CPU time on both kinds of link,
 * for Tsunagi and its alternatives. Tsunagi's plain link is the one that it uses on loopback, and its encrypted link
 * is the one that it uses on other addresses. The others get TLS with a certificate, and their default cipher.
 */
import { parseArgs } from 'node:util'
import { asText, table } from '../harness/report.mjs'
import { Results } from '../harness/results.mjs'
import { onPath, Stage } from '../harness/stage.mjs'
import { preciseMicroseconds } from '../harness/units.mjs'
import { nats } from '../participants/nats.mjs'
import { erlang, secureNodes, tsunagi, tsunagiEncrypted } from '../participants/nodes.mjs'
import { measureCalls, measureLargeSends, measureSends } from '../work/efficiency.mjs'

const COMMAND_TIMEOUT_MS = 120_000

/** @typedef {import('../participants/participant.mjs').Participant['open']} Open */

/** @param {string} program @param {boolean} isSecure @param {(stage: Stage) => Promise<number>} [broker] @returns {Open} */
const endpoints = (program, isSecure, broker) => async (stage) => {
  const [sender, receiver] = [stage.node(program), stage.node(program)]
  const certificates = isSecure ? [stage.certificates()] : []
  const { address } = await receiver.ask('listen', ...(broker ? [await broker(stage)] : []), ...certificates)
  await sender.ask('connect', address, ...certificates)
  return { sender, receiver }
}

/** @param {string} program */
const direct = (program) => ({ needs: [], plain: endpoints(program, false), encrypted: endpoints(program, true) })
const erlangTls = /** @type {Open} */ (secureNodes.find(({ name }) => name === 'erlang-tls')?.open)
const natsTls = endpoints('nats', true, (stage) => stage.secureNatsServer())

const WORKS = { calls: measureCalls, sends: measureSends, large: measureLargeSends }
/** @type {readonly (keyof typeof WORKS)[]} */
const ALL = ['calls', 'sends', 'large']

const contenders = [
  { ...tsunagi, title: 'Tsunagi', works: ALL, plain: tsunagi.open, encrypted: tsunagiEncrypted.open },
  { name: 'json', title: 'JSON lines', works: ALL.slice(0, 2), ...direct('json-lines') },
  { ...erlang, title: 'Erlang', works: ALL, plain: erlang.open, encrypted: erlangTls },
  { ...nats, title: 'nats.js', works: ALL, plain: nats.open, encrypted: natsTls },
  { name: 'fastify', title: 'Fastify with undici', works: ALL.slice(0, 1), ...direct('fastify') },
  { name: 'grpc', title: 'grpc-js', works: ALL.slice(0, 1), ...direct('grpc') },
]

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '3' },
    ms: { type: 'string', default: '1000' },
    only: { type: 'string' },
  },
})
const results = new Results()

/** @param {(typeof contenders)[number]} contender @param {'plain' | 'encrypted'} link */
async function measure(contender, link) {
  // Each link gets its own stage, so that only its own broker is running.
  const stage = new Stage(COMMAND_TIMEOUT_MS)
  stage.filledHeaps = true
  try {
    const pair = await contender[link](stage)
    const pids = [pair.sender.pid, pair.receiver.pid, stage.serverPid('nats-server')].filter(Boolean).map(Number)
    for (const work of contender.works) {
      results.add(`${work} ${link}`, contender.name, await WORKS[work](pair, pids, Number(values.ms)))
    }
  } finally {
    await stage.close()
  }
}

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => process.exit(1))

for (let round = 1; round <= Number(values.rounds); round++) {
  for (const contender of contenders) {
    if (values.only?.split(',').includes(contender.name) === false) continue
    const isHere = contender.needs.every(onPath)
    console.error(`${round}/${values.rounds}: ${contender.title}${isHere ? '' : ' is not installed'}`)
    if (!isHere) continue
    await measure(contender, 'plain')
    await measure(contender, 'encrypted')
  }
}

console.log(
  asText([
    table('CPU time with and without encryption', results, contenders, [
      ['Call', 'calls plain', 'CPU ns', preciseMicroseconds],
      ['encrypted', 'calls encrypted', 'CPU ns', preciseMicroseconds],
      ['Message', 'sends plain', 'CPU ns', preciseMicroseconds],
      ['encrypted', 'sends encrypted', 'CPU ns', preciseMicroseconds],
      ['1 MiB', 'large plain', 'CPU ns', preciseMicroseconds],
      ['encrypted', 'large encrypted', 'CPU ns', preciseMicroseconds],
    ]),
  ]),
)
