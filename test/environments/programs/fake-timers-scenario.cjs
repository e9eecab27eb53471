// What an application's test does while its timers are fake. Shared by the tests for each fake-timer library.
const assert = require('node:assert/strict')
const { mkdtempSync, rmSync } = require('node:fs')
const { tmpdir } = require('node:os')
const { join } = require('node:path')

const HOUR_MS = 3_600_000

/**
 * @param startNode from Tsunagi, imported before or after the fakes were installed
 * @param advance moves the fake time, which must have started at 0, forward by so many milliseconds
 */
async function runScenario(startNode, advance, options = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-fake-timers-'))
  const a = await startNode({ cluster: 'fake-timers', ...options })
  const b = await startNode({ cluster: 'fake-timers', ...options })
  try {
    const [first, second] = [a.store({ directory, heartbeat: 100 }), b.store({ heartbeat: 100 })]
    await second.ready({ nodes: 1, timeout: 30_000 })
    const disconnects = []
    a.on('nodedown', (name) => disconnects.push(name))

    // Advancing the fake time neither times out a pending write nor expires a value.
    await second.put('session', 'ada', { ttl: HOUR_MS })
    for (let i = 1; i <= 3; i++) {
      const sum = second.increment('visits')
      await Promise.resolve()
      advance(24 * HOUR_MS)
      assert.equal(await sum, i)
    }
    assert.equal(await first.take('visits'), 3)
    assert.ok(first.entry('session').expiresAt > Date.UTC(2020, 0), 'expiry follows the real clock')

    // Timeouts and expiry still happen although the fake time stands still.
    let reply = () => {}
    const late = new Promise((resolve) => {
      reply = resolve
    })
    await a.start({ handleCall: () => late }, { name: 'stuck' })
    await assert.rejects(b.call({ name: 'stuck', node: a.name }, 'hello', { timeout: 20 }), { code: 'ERR_TIMEOUT' })
    reply('too late')
    const changes = first.watch('short', { snapshot: false })
    await first.put('short', 1, { ttl: 20 })
    for await (const { type } of changes) if (type === 'delete') break

    assert.equal(disconnects.length, 0)
  } finally {
    await b.close()
    await a.close()
    rmSync(directory, { recursive: true, force: true })
  }
}

module.exports = { runScenario }
