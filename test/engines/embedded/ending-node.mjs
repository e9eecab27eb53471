// A node with a store, which runs the commands on its standard input: `node ending-node.mjs NAME EPMD_PORT DIRECTORY OPTIONS`
// Each process pretends to have its own host, as in a container, so that no peer can ask the system whether it has exited.
import { closeSync, existsSync, open, openSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { createInterface } from 'node:readline'

const [name, port, directory, options] = process.argv.slice(2)
os.hostname = () => name
syncBuiltinESMExports()
const { startNode } = await import('../../../dist/index.js')

// Registered before the store's own listeners.
let cleanUp = () => {}
process.on('exit', () => cleanUp())
const node = await startNode({
  [name.includes('.') ? 'name' : 'sname']: name,
  cookie: 'c',
  epmd: { port: Number(port) },
  ...JSON.parse(options),
})
const store = node.store({ directory, sync: false })
await store.ready({ timeout: 60_000 })

const print = (line) => process.stdout.write(`${line}\n`)
const blockUntil = (words) => {
  while (!existsSync(words.join(' '))) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
}
const commands = {
  put: (key, timeout) =>
    store.put(key, 1, { timeout: Number(timeout) }).then(
      () => [...store.keys()].sort().join(),
      ({ code }) => code,
    ),
  exit: () => process.exit(3),
  throw: () =>
    void setImmediate(() => {
      throw new Error('unhandled')
    }),
  // The link has written in this turn of the event loop.
  'send-and-exit': () => {
    setImmediate(() => node.send({ name: 'nobody', node: node.nodes()[0] }, 1))
    setImmediate(() => process.exit(3))
  },
  // Writes twice without reading, which loses what a peer has sent before it reset the connection.
  'send-while-blocked': async (...file) => {
    const to = { name: 'nobody', node: node.nodes()[0] }
    await new Promise((resolve) => setImmediate(resolve, node.send(to, 1)))
    print('blocked')
    blockUntil(file)
    node.send(to, 2)
  },
  'block-and-exit': (...file) => {
    print('blocked')
    blockUntil(file)
    process.exit(3)
  },
  'exit-in-listener': () => {
    cleanUp = () => process.exit(3)
    process.exit()
  },
  // Each of the thread pool's threads waits for the other end of a named pipe, so no host name can be looked up.
  'block-pool': (...pipe) => {
    for (let i = 0; i < 4; i++) open(pipe.join(' '), () => {})
    process.on('exit', () => closeSync(openSync(pipe.join(' '), 'w')))
  },
  port: () => node.listening.port,
  handle: () => void process.on('SIGTERM', () => print('got SIGTERM')),
  loader: () => store.status.loader,
}
print('ready')
for await (const line of createInterface(process.stdin)) {
  const [command, ...args] = line.split(' ')
  print(`> ${await commands[command](...args)}`)
}
