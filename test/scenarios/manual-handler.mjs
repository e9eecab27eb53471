// A fragment: the SIGTERM handler of the manual for 1.1.0, which stops everything itself and must keep working. With
// `--handler manual`, install.mjs puts it in place of the call to `leave()`, and a program's own lines at the marked places.
const { setTimeout: delay } = await import('node:timers/promises')
const closed = new Promise((resolve) => server.close(resolve))
server.prependListener('request', (_, res) => {
  res.setHeader('Connection', 'close')
})
setInterval(() => server.closeIdleConnections(), 100).unref()

// Stop Socket.IO, BullMQ workers and cron here.

await Promise.race([closed, delay(5000, null, { ref: false })])
server.closeAllConnections()

// Close what requests have been using here.

await node.leave()
