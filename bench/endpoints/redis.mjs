/** One-way messages through Redis pub/sub: JSON, with ioredis's automatic pipelining. */
import { Redis } from 'ioredis'
import { readCertificates } from '../harness/certificates.mjs'
import { reading } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'
import { Tally } from '../harness/tally.mjs'

/** Messages per pipeline. The next pipeline is sent before the previous one is acknowledged. */
const PIPELINE_MESSAGES = 2048

const tally = new Tally()
/** @type {Redis} */
let redis

/** @param {string} port @param {string} [certificates] */
const serverAt = (port, certificates) => ({
  host: '127.0.0.1',
  port: Number(port),
  ...(certificates && { tls: { ca: readCertificates(certificates).ca } }),
})

await serveCommands({
  async listen(port, certificates) {
    redis = new Redis(serverAt(port, certificates))
    redis.on('message', (_channel, text) => tally.take(JSON.parse(text).id))
    await redis.subscribe('bench')
    return { address: port }
  },
  async connect(port, certificates) {
    redis = new Redis({ ...serverAt(port, certificates), enableAutoPipelining: true })
    await redis.ping()
  },
  arm: (_payload, count) => tally.arm(Number(count)),
  collect: () => tally.collect(),
  async flood(_payload, count) {
    const map = reading()
    let previous
    for (let left = Number(count) - 1; left >= 0; left--) {
      const published = redis.publish('bench', JSON.stringify(map))
      if (left % PIPELINE_MESSAGES !== 0) continue
      await previous
      previous = published
    }
    await previous
  },
})
