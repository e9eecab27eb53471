/** @module-tag long */
import { once } from 'node:events'
import { request } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream'
import { expect, it } from 'vitest'
import { makeCertificates } from '../support/certificates.ts'
import { describeTools } from '../support/tools.ts'
import { DashboardCluster } from './dashboard-cluster.ts'
import { launchBrowser, PANELS, Viewer } from './viewer.ts'

const TOKEN = 'token-of-the-dashboard'
const MEMBERS = ['aki', 'haru', 'natsu']
const POLL_OPTIONS = { timeout: 45_000 }

/** Terminates TLS and strips `/cluster/`. Each path has its own rotation, so that it never gets a node twice in a row. */
async function startBalancer(targets: readonly string[]) {
  const turns = new Map<string, number>()
  const server = createServer(makeCertificates(), (incoming, outgoing) => {
    const { headers, method, url = '' } = incoming
    const [path = ''] = url.split('?')
    const turn = (turns.get(path) ?? turns.size) + 1
    turns.set(path, turn)

    const target = targets[turn % targets.length] + url.slice('/cluster/'.length)
    const upstream = request(target, { agent: false, headers, method }, (response) => {
      if (outgoing.destroyed) return void response.destroy()
      pipeline(response, outgoing.writeHead(response.statusCode as number, response.headers), () => {})
    })
    incoming.pipe(upstream).on('error', () => outgoing.destroy())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')

  return {
    url: `https://127.0.0.1:${(server.address() as AddressInfo).port}/cluster/`,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
}

describeTools('the dashboard behind a round-robin load balancer', ['chromium', 'openssl'], () => {
  it('needs one login for its live pages, even across a rolling restart', { timeout: 300_000 }, async () => {
    const dashboards = Object.fromEntries(MEMBERS.map((name) => [name, { token: TOKEN, actions: true }]))
    await using stage = await DashboardCluster.open({ members: MEMBERS, dashboards, texts: [] })
    using balancer = await startBalancer(MEMBERS.map((name) => stage.url(name)))
    await using browser = await launchBrowser()
    await using viewer = await Viewer.open(browser, balancer.url)
    const { page } = viewer
    const connected = viewer.verdict.filter({ hasText: '3 nodes, fully connected' })
    const countStreams = () => viewer.requests.filter((url) => url.includes('api/events')).length
    const pageCookie = async () => (await page.context().cookies(balancer.url))[0]

    await page.clock.install()
    await page.goto(balancer.url)
    await page.getByLabel('Dashboard token').fill(TOKEN)
    await page.getByRole('button', { name: 'Log in' }).click()
    await connected.waitFor()
    // Chromium logs the status of the login form.
    viewer.errors.length = 0

    for (const panel of PANELS) await viewer.goTo(panel)
    await viewer.row(/^Keys of/, 'rates').waitFor()
    await viewer.goTo('links?filter=natsu')
    await page
      .getByRole('button', { name: /^Ping / })
      .first()
      .click()
    await page
      .getByText(/@127\.0\.0\.1 answered/)
      .first()
      .waitFor()

    // While messages arrive, the page changes its sections at most twice, with up to two streams each time.
    await viewer.goTo('pubsub?topic=sensors')
    const streamsBefore = countStreams()
    await page.getByRole('region', { name: 'Messages of sensors' }).getByText('celsius').nth(30).waitFor()
    expect(countStreams() - streamsBefore).toBeLessThanOrEqual(4)

    // The first jump also closes unused sections, so only the second shows that an open stream renews the session.
    for (let jump = 0; jump < 2; jump++) {
      const before = await pageCookie()
      await page.clock.fastForward('05:00')
      await expect.poll(pageCookie, POLL_OPTIONS).not.toEqual(before)
    }
    expect(await pageCookie()).toMatchObject({ path: '/cluster', secure: true, httpOnly: true })

    await viewer.goTo('timeline')
    await stage.kill('natsu')
    await viewer.main
      .getByText(/ lost natsu/)
      .first()
      .waitFor()
    await stage.start('natsu')
    for (const name of ['haru', 'aki']) {
      await stage.stop(name)
      await stage.start(name)
    }
    await page.reload()
    await connected.waitFor()
    expect(viewer.errors).toEqual([])
  })
})
