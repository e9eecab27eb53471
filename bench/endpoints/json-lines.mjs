/** A protocol as a team would write it: JSON lines over `node:net`, with batched writes, call IDs and timeouts. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import * as tls from 'node:tls'
import { callers } from '../harness/callers.mjs'
import { readCertificates } from '../harness/certificates.mjs'
import { lists, reading, reviveDates } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'
import { Tally } from '../harness/tally.mjs'

const CALL_TIMEOUT_MS = 5_000
const MAX_BATCH_CHARS = 65_536
/** The ID of a message that expects no reply. */
const ONE_WAY = 0

const tally = new Tally()
/** @type {Map<number, { resolve: (value: unknown) => void, timer: NodeJS.Timeout }>} */
const pending = new Map()
let lastId = ONE_WAY
/** @type {import('node:net').Socket} */
let socket
let batch = ''

/** @param {import('node:net').Socket} connected @param {(id: number, value: any) => void} onMessage */
function open(connected, onMessage) {
  let partial = ''
  socket = connected.setEncoding('utf8').on('data', (chunk) => {
    const lines = (partial + chunk).split('\n')
    partial = lines.pop() ?? ''
    for (const line of lines) {
      const [id, value] = JSON.parse(line)
      onMessage(id, value)
    }
  })
}

/** Returns false when the socket is full. @param {number} id @param {unknown} value */
function send(id, value) {
  if (batch === '') queueMicrotask(() => process.nextTick(flush))
  batch += `${JSON.stringify([id, value])}\n`
  if (batch.length > MAX_BATCH_CHARS) flush()
  return !socket.writableNeedDrain
}

function flush() {
  if (batch !== '') socket.write(batch)
  batch = ''
}

/** @param {unknown} value @returns {Promise<any>} */
function call(value) {
  return new Promise((resolve, reject) => {
    pending.set(++lastId, { resolve, timer: setTimeout(reject, CALL_TIMEOUT_MS, 'timeout') })
    send(lastId, value)
  })
}

await serveCommands({
  async listen(certificates) {
    /** @param {import('node:net').Socket} connected */
    const serve = (connected) =>
      open(connected, (id, value) =>
        id === ONE_WAY ? tally.take(value.id) : send(id, typeof value === 'string' ? lists[value] : value),
      )
    const server = certificates
      ? tls.createServer({ noDelay: true, ...readCertificates(certificates) }, serve)
      : createServer({ noDelay: true }, serve)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return { address: /** @type {import('node:net').AddressInfo} */ (server.address()).port }
  },
  async connect(port, certificates) {
    const to = { host: '127.0.0.1', port: Number(port) }
    const dialed = certificates ? tls.connect({ ...to, ca: readCertificates(certificates).ca }) : connect(to)
    open(dialed.setNoDelay(), (id, value) => {
      const call = pending.get(id)
      pending.delete(id)
      clearTimeout(call?.timer)
      call?.resolve(value)
    })
    await once(socket, certificates ? 'secureConnect' : 'connect')
  },
  arm: (_payload, count) => tally.arm(Number(count)),
  collect: () => tally.collect(),
  async flood(_payload, count) {
    const map = reading()
    for (let left = Number(count); left > 0; left--) {
      if (!send(ONE_WAY, map)) await once(socket, 'drain')
    }
  },
  ...callers({ echo: call, list: (name) => call(name).then(reviveDates) }),
})
