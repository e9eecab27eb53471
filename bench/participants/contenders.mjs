/** The rows of the headline comparison. Each can connect with and without encryption. */
import { erlang, erlangEncrypted, tsunagi, tsunagiEncrypted } from './nodes.mjs'

/**
 * @typedef {import('./participant.mjs').Stage} Stage
 * @typedef {'calls' | 'rows' | 'sends' | 'large'} Work
 *
 * @typedef {object} Contender
 * @property {string} name for `--only`
 * @property {string} title for tables
 * @property {readonly string[]} needs programs on the path
 * @property {readonly Work[]} works the supported measurements
 * @property {string} [broker] a server whose CPU time also counts
 * @property {(stage: Stage, isEncrypted: boolean) => Promise<import('./participant.mjs').Pair>} open
 */

/**
 * Two processes of a program in `endpoints/`. They encrypt with a certificate and their default cipher.
 *
 * @param {string} program
 * @param {(stage: Stage, isEncrypted: boolean) => Promise<number>} [startBroker] returns its port
 * @returns {Contender['open']}
 */
const endpoints = (program, startBroker) => async (stage, isEncrypted) => {
  const [sender, receiver] = [stage.node(program), stage.node(program)]
  const broker = startBroker ? [await startBroker(stage, isEncrypted)] : []
  const certificates = isEncrypted ? [stage.certificates()] : []
  const { address } = await receiver.ask('listen', ...broker, ...certificates)
  await sender.ask('connect', address, ...certificates)
  return { sender, receiver }
}

/** @type {Contender['open']} */
const openTsunagi = (stage, isEncrypted) => (isEncrypted ? tsunagiEncrypted : tsunagi).open(stage)

/** @type {readonly Contender[]} */
export const contenders = [
  {
    name: 'proxy',
    title: 'Tsunagi typed proxy',
    needs: [],
    works: ['calls', 'rows'],
    async open(stage, isEncrypted) {
      const pair = await openTsunagi(stage, isEncrypted)
      await pair.receiver.ask('expose')
      await pair.sender.ask('proxy')
      return pair
    },
  },
  {
    name: 'tsunagi',
    title: 'Tsunagi call and send',
    needs: [],
    works: ['calls', 'sends', 'rows', 'large'],
    open: openTsunagi,
  },
  { name: 'json', title: 'JSON lines', needs: [], works: ['calls', 'sends', 'rows'], open: endpoints('json-lines') },
  {
    name: 'erlang',
    title: 'Erlang',
    needs: erlang.needs,
    works: ['calls', 'sends', 'large'],
    open: (stage, isEncrypted) => (isEncrypted ? erlangEncrypted : erlang).open(stage),
  },
  {
    name: 'nats',
    title: 'nats.js',
    needs: ['nats-server'],
    works: ['calls', 'sends', 'rows', 'large'],
    broker: 'nats-server',
    open: endpoints('nats', (stage, isEncrypted) => (isEncrypted ? stage.secureNatsServer() : stage.natsServer())),
  },
  {
    name: 'redis',
    title: 'Redis pub/sub (ioredis)',
    needs: ['redis-server'],
    works: ['sends'],
    broker: 'redis-server',
    open: endpoints('redis', (stage, isEncrypted) => stage.redisServer(isEncrypted)),
  },
  { name: 'capnweb', title: "Cap'n Web", needs: [], works: ['calls', 'rows'], open: endpoints('capnweb') },
  { name: 'fastify', title: 'Fastify with undici', needs: [], works: ['calls', 'rows'], open: endpoints('fastify') },
  { name: 'grpc', title: 'grpc-js', needs: [], works: ['calls', 'rows'], open: endpoints('grpc') },
]
