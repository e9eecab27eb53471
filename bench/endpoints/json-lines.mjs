/** A protocol as a team would write it: JSON lines over `node:net`, with batched writes, call IDs and timeouts. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { callers } from '../harness/callers.mjs'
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
  async listen() {
    const server = createServer({ noDelay: true }, (connected) =>
      open(connected, (id, value) =>
        id === ONE_WAY ? tally.take(value.id) : send(id, typeof value === 'string' ? lists[value] : value),
      ),
    )
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return { address: /** @type {import('node:net').AddressInfo} */ (server.address()).port }
  },
  async connect(port) {
    open(connect({ host: '127.0.0.1', port: Number(port), noDelay: true }), (id, value) => {
      const call = pending.get(id)
      pending.delete(id)
      clearTimeout(call?.timer)
      call?.resolve(value)
    })
    await once(socket, 'connect')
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
