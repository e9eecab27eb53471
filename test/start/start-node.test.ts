/** @module-tag build */
import { once } from 'node:events'
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'
import { describeSkipped } from '../support/tools.ts'

const entry = JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)
const command = JSON.stringify(fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url)))

it('a start that fails leaves no node, name, port or timer behind', async () => {
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as { port: number }
  // Each of these fails after the node has already started.
  const program = `
    import { startNode } from ${entry}
    const listen = { port: ${await freePort()} }
    const wrong = [
      { store: { members: ['a@127.0.0.1'], loader: 'b@127.0.0.1' } },
      { dashboard: { port: ${port} } },
      { syncNodes: { mandatory: ['b@127.0.0.1'], timeout: 1 } },
      { topologies: { 'cluster:shop': { strategy: { name: 'none', discover: () => [] } } } },
    ]
    for (const options of [...wrong, {}]) {
      const start = startNode({ name: 'a@127.0.0.1', cluster: 'shop', cookie: 'c', listen, ...options })
      console.log(await start.then((node) => node.close(), ({ code }) => code))
    }`
  const env = { ERL_EPMD_PORT: String(await freePort()) }
  await using child = startNodeProcess(['--input-type=module', '--eval', program], { env })
  expect(await child.exited).toEqual({ code: 0, signal: null })
  taken.close()
  const codes = ['ERR_INVALID_OPTION', 'ERR_LISTEN', 'ERR_SYNC_NODES', 'ERR_INVALID_OPTION', 'undefined']
  expect(child.output.filter((line) => /^(ERR_|undefined)/.test(line))).toEqual(codes)
})

const title = 'a user without a home directory'
if (process.getuid?.() === 0) anonymous()
else describeSkipped(title, ['root'], anonymous)

function anonymous(): void {
  it('starts nodes that share a secret, which the CLI finds', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'tsunagi-anonymous-'))
    chmodSync(folder, 0o777)
    const program = `
      import { execFile } from 'node:child_process'
      import { promisify } from 'node:util'
      process.setgid(54321)
      process.setuid(54321)
      const { startNode } = await import(${entry})
      const [a, b] = [await startNode({ cluster: 'shop' }), await startNode({ cluster: 'shop' })]
      console.log('connected', b.nodes().length)
      const { stdout } = await promisify(execFile)(process.execPath, [${command}, 'ping', a.name])
      console.log(stdout)
      await Promise.all([a.close(), b.close()])`
    const env = { ERL_EPMD_PORT: String(await freePort()), HOME: '', XDG_CONFIG_HOME: '', TMPDIR: folder }
    await using child = startNodeProcess(['--input-type=module', '--eval', program], { env })
    expect(await child.waitForOutput(/^connected/)).toBe('connected 1')
    expect(await child.waitForOutput(/pong/)).toBeTruthy()
    await child.exited
    rmSync(folder, { recursive: true })
  })
}
