/** @module-tag long */
import { chmodSync, writeFileSync } from 'node:fs'
import { createServer, type Server, connect as tcpConnect } from 'node:net'
import { join } from 'node:path'
import type { Browser } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { Home } from '../cli/support.ts'
import { Authority } from '../support/certificates.ts'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { freePort } from '../support/otp.ts'
import { describeSkipped, describeTools } from '../support/tools.ts'
import { AlertScenario, HEALTHY } from './alert-scenario.ts'
import { launchBrowser } from './viewer.ts'

/** A proxy that throttles a connection to 200 kB/s in one direction. */
async function slowNetwork(port: number): Promise<Server> {
  const server = createServer((from) => {
    const to = tcpConnect(port, '127.0.0.1')
    to.pipe(from)
    from.on('data', (data) => {
      to.write(data)
      from.pause()
      setTimeout(() => from.resume(), data.length / 200)
    })
    for (const socket of [from, to])
      socket.on('error', () => {}).on('close', () => [from, to].map((it) => it.destroy()))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server
}

describeTools('the first line of the dashboard and of tsunagi status names the root cause', ['chromium'], () => {
  const [a, b, c, d] = ['a', 'b', 'c', 'd'].map((name) => `${name}@127.0.0.1`) as [string, string, string, string]
  let browser: Browser
  let scenario: AlertScenario

  beforeAll(async () => {
    browser = await launchBrowser()
    scenario = await AlertScenario.create()
    await scenario.start(a)
    await scenario.start(c, { connectTo: [a, b] })
    await scenario.openInBrowser(browser)
  })
  afterAll(async () => {
    await scenario?.[Symbol.asyncDispose]()
    await browser?.close()
  })

  it('a node was killed', async () => {
    await scenario.start(b, { connectTo: a })
    await scenario.expectHeadline(/3 nodes, fully connected/)
    await scenario.stop(b, 'SIGKILL')
    await scenario.expectStatus(/b is lost: it was killed or crashed/, a)
    await scenario.start(b, { connectTo: a })
    await scenario.expectStatus(HEALTHY, a)
  })

  it('a node is frozen', async () => {
    await scenario.stop(b, 'SIGTERM')
    const frozen = await scenario.start(b, { connectTo: a })
    await scenario.expectHeadline(/3 nodes, fully connected/)
    frozen.kill('SIGSTOP')
    await scenario.expectStatus(/b is not responding/, a)
    expect((await scenario.status([a])).text).toMatch(/^2 nodes are up/m)
    frozen.kill('SIGCONT')
    await scenario.expectStatus(HEALTHY, a)
  })

  it('a partial partition: two of three nodes cannot reach each other', async () => {
    await scenario.stop(b, 'SIGTERM')
    await scenario.start(b, { connectTo: a, allow: [a] })
    await scenario.expectStatus(/(b and c do not see each other|[bc] does not see [bc])/, a)
    await scenario.stop(b, 'SIGTERM')
    await scenario.expectStatus(HEALTHY, a)
  })

  it.each([
    ['a supervisor gave up', 'gave-up', /payments on b gave up: "no database", 4 crashes in \d+ s/],
    ['a process keeps crashing', 'crashes', /bank on b keeps crashing: "no database", \d+ crashes in \d+ s/],
    ['a mailbox grows', 'mailbox', /orders on b: 5,\d\d\d unread messages, growing/],
    ['an event loop is slow', 'slow', /the event loop of b is slow: blocked \d+% of the time/],
    ['a store has no majority', 'majority', /store rates is not accepting writes: .*no quorum without m1@.*m2@/],
  ])('%s', async (_title, trouble, text) => {
    await scenario.start(b, { connectTo: a, trouble })
    await scenario.expectStatus(text, a)
    await scenario.stop(b, 'SIGTERM')
    await scenario.expectStatus(HEALTHY, a)
  })

  it('a link is full', async () => {
    const port = await freePort()
    const network = await slowNetwork(port)
    const { port: slow } = network.address() as { port: number }
    await scenario.start(d, { connectTo: a, mesh: false, listen: { host: '127.0.0.1', port } })
    await scenario.start(b, { connectTo: [`d@127.0.0.1:${slow}`, a], trouble: 'full' })
    await scenario.expectStatus(/the connection from b to d is full/, a)
    await scenario.stop(b, 'SIGKILL')
    await (await scenario.openInBrowser(browser)).page.getByRole('button', { name: `Dismiss ${b}` }).click()
    await scenario.stop(d, 'SIGTERM')
    await scenario.expectStatus(HEALTHY, a)
    network.close()
  })

  it('a node has the wrong cookie after a deploy', async () => {
    await scenario.start(b, { connectTo: a })
    await scenario.expectHeadline(/3 nodes, fully connected/)
    await scenario.stop(b, 'SIGTERM')
    await scenario.start(b, { connectTo: a, cookie: 'another' })
    await scenario.expectStatus(/b is not connected: .*cookie/, a)
    await scenario.stop(b, 'SIGTERM')
    await scenario.start(b, { connectTo: a })
    await scenario.expectStatus(HEALTHY, a)
  })

  it('a certificate expires soon', async () => {
    using authority = new Authority()
    const files = (name: string) => ({ certfile: authority.at(`${name}.crt`), keyfile: authority.at(`${name}.key`) })
    authority.write('node', { from: -30 })
    authority.write('guest', { until: 300 })
    const { certfile, keyfile } = files('node')
    const guest = `{certfile,"${files('guest').certfile}"},{keyfile,"${files('guest').keyfile}"},{cacertfile,"${authority.at('ca.crt')}"}`
    writeFileSync(authority.at('dist.conf'), `[{server,[${guest}]},{client,[${guest}]}].`)
    const env = { TSUNAGI_SSL_DIST_OPTFILE: authority.at('dist.conf') }
    await using secure = await AlertScenario.create()
    const tls = { certFile: certfile, keyFile: keyfile, caFile: authority.at('ca.crt'), reloadInterval: 1000 }
    await secure.start(a, { tls })
    await secure.openInBrowser(browser)
    await secure.expectStatus(/the certificate CN=node of a expires soon: on \d{4}-/, a, env)
    authority.write('node', { until: 300 })
    await secure.expectStatus(HEALTHY, a, env)
  })
})

const missing = missingForNetworks()
const split = (): void => {
  it('names both sides, and clears when the partition heals', async () => {
    using networks = Networks.open(2)
    const sides = ['left', 'right'] as const
    const names = sides.flatMap((side) => [0, 1].map((i) => `${side}${i}@${networks.address(side, i)}`))
    const within = (name: string) => networks.inside(name.startsWith('left') ? 'left' : 'right')
    await using scenario = await AlertScenario.create(within)
    for (const name of names) await scenario.start(name, { connectTo: names })
    using home = new Home()
    const program = join(home.path, 'chromium')
    writeFileSync(program, `#!/bin/sh\nexec ${networks.inside('left').join(' ')} chromium "$@"\n`)
    chmodSync(program, 0o755)
    const browser = await launchBrowser(program)
    try {
      await scenario.openInBrowser(browser)
      await scenario.expectStatus(HEALTHY, names[0] as string)
      await using watch = scenario.follow(names[0] as string)
      await watch.waitForOutput(/"level":"good"/)
      networks.cut()
      await scenario.expectStatus(/Split: here: left0 left1 \| unreachable: right0 right1/, names[0] as string)
      // The alarm must clear promptly, before an operator restarts nodes that are healthy.
      await watch.waitForOutput(/"level":"alarm"/)
      expect(watch.output.find((line) => !line.includes('"level":"good"'))).toContain('"text":"Split: ')
      networks.heal()
      await scenario.expectStatus(HEALTHY, names[0] as string)
    } finally {
      await browser.close()
    }
  })
}
if (missing.length === 0) describe('when the network is split', split)
else describeSkipped('when the network is split', missing, split)
