// Workloads on real sockets, encrypted as they are between machines.
import { randomBytes, randomUUID } from 'node:crypto'
import { freePort } from '../harness/stage.mjs'
import { pick, repeat, times, VALUE, WAIT } from './loops.mjs'

/** @typedef {import('../growth.mjs').Run} Run */

/** @type {import('../growth.mjs').Workload[]} */
export const LINK_WORKLOADS = [
  { title: 'encrypted links', size: 20, work: manyLinks },
  { title: 'encrypted reconnections', size: 100, work: reconnections },
  { title: 'callers on an encrypted link', size: 1000, work: manyCallers },
  { title: 'kilobytes in an encrypted call', size: 2000, work: largeCalls },
].map((workload) => ({ ...workload, setups: ['memory'], isNew: true }))

const echo = { send: (/** @type {string | Uint8Array} */ value) => value }

/** Starts a provider, and callers that will connect only to it. @param {Run} run @param {number} count */
async function startStar(run, count) {
  /** @type {typeof import('../../dist/index.js')} */
  const { silentLogger, startNode } = run.load('./index.js')
  const [cookie, port] = [randomUUID(), await freePort()]
  const start = async (/** @type {string} */ name) => {
    const options = { cookie, logger: silentLogger, listen: { host: '127.0.0.1' }, epmd: { port }, connectAll: false }
    const node = await startNode({ name: `${name}@127.0.0.1`, plaintext: 'never', ...options })
    run.cleanups.unshift(() => node.close())
    return node
  }

  const provider = await start('provider')
  provider.expose({ echo })
  const nodes = await Promise.all(times(count, (i) => start(`caller${i}`)))
  return nodes.map((node) => {
    /** @type {import('../../dist/index.js').Remote<typeof echo>} */
    const proxy = node.proxy('echo', WAIT)
    return {
      send: proxy.send,
      connect: () => node.connect(provider.name).then(() => proxy.send(VALUE)),
      disconnect: () => node.disconnect(provider.name),
    }
  })
}

/** @param {Run} run */
async function manyLinks(run) {
  const callers = await startStar(run, run.size)
  await run.measure('opened link', run.size, () => repeat(run.size, 10, (i) => pick(callers, i).connect()))
  await run.measure('call', 20_000, () => repeat(20_000, 20, (i) => pick(callers, i).send(VALUE)))
}

/** @param {Run} run */
async function reconnections(run) {
  const { connect, disconnect } = pick(await startStar(run, 1), 0)
  await run.measure('connection', run.size, () => repeat(run.size, 1, () => connect().then(disconnect)))
}

/** @param {Run} run */
async function manyCallers(run) {
  const { connect, send } = pick(await startStar(run, 1), 0)
  await connect()
  await run.measure('call', 100_000, () => {
    const calls = repeat(100_000, run.size, () => send(VALUE))
    run.sample()
    return calls
  })
}

/** @param {Run} run */
async function largeCalls(run) {
  const { connect, send } = pick(await startStar(run, 1), 0)
  await connect()
  const bytes = randomBytes(run.size * 1000)
  await run.measure('megabyte', run.size / 100, () => repeat(10, 1, () => send(bytes)))
}
