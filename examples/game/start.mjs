// A multiplayer game served by three processes. A process that dies is restarted, as a process manager would do.
//
//   node examples/game/start.mjs
//
// Open http://127.0.0.1:3000 and http://127.0.0.1:3001, and play. Then run the `kill` command that the page shows.
// Add `?room=NAME` for another room. To use other ports, pass them as arguments.
import { fork } from 'node:child_process'

const RESTART_DELAY_MS = 500
const ports = process.argv.length > 2 ? process.argv.slice(2) : ['3000', '3001', '3002']

function start(port) {
  fork(new URL('server.mjs', import.meta.url), [port]).once('exit', (code) => {
    // An error such as a port that is in use would only repeat.
    if (code === 1) process.exit(1)
    setTimeout(start, RESTART_DELAY_MS, port)
  })
}

for (const port of ports) start(port)
