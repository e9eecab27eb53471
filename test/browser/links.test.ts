/** @module-tag long */
import { request } from 'node:http'
import { pipeline } from 'node:stream'
import type { Browser, Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { serve } from '../observe/http/support.ts'
import { describeTools } from '../support/tools.ts'
import { DashboardCluster } from './dashboard-cluster.ts'
import { launchBrowser, Viewer } from './viewer.ts'

const TOKEN = 'token-of-the-dashboard'
const PANEL = '#/links?filter=haru'
const LONG = { timeout: 120_000 }

async function logIn(page: Page, token = TOKEN): Promise<void> {
  await page.getByLabel('Dashboard token').fill(token)
  await page.getByRole('button', { name: 'Log in' }).click()
}

/** Waits until the dashboard has loaded, and returns its address. */
async function loadedUrl(page: Page): Promise<string> {
  await page.locator('main h2').first().waitFor()
  return page.url()
}

/** Clicks a link on another site, which hides the referrer as chat applications do. */
async function follow(page: Page, href: string): Promise<void> {
  await using runbook = await serve((_, res) => {
    res.writeHead(200, { 'content-type': 'text/html' }).end(`<a rel="noreferrer" href="${href}">Runbook link</a>`)
  })
  await page.goto(`http://runbook.test:${runbook.port}/`)
  await page.getByRole('link').click()
}

function startProxy(target: string, requestHeaders: object, responseHeaders: object = {}) {
  return serve((incoming, outgoing) => {
    const options = { agent: false, headers: { ...incoming.headers, ...requestHeaders }, method: incoming.method }
    const upstream = request(new URL(incoming.url ?? '/', target), options, (response) => {
      if (outgoing.destroyed) return void response.destroy()
      const headers = { ...response.headers, ...responseHeaders }
      pipeline(response, outgoing.writeHead(response.statusCode as number, headers), () => {})
    })
    incoming.pipe(upstream).on('error', () => outgoing.destroy())
  })
}

describeTools('links into the dashboard', ['chromium'], () => {
  let stage: DashboardCluster
  let browser: Browser

  beforeAll(async () => {
    const dashboards = { aki: { token: TOKEN, allowedHosts: ['dashboard.test'] }, haru: {} }
    stage = await DashboardCluster.open({ members: ['aki', 'haru'], dashboards, texts: [] })
    browser = await launchBrowser()
  }, LONG.timeout)

  afterAll(async () => {
    await browser?.close()
    await stage?.[Symbol.asyncDispose]()
  }, LONG.timeout)

  // Browsers send `Sec-Fetch-Site` over HTTPS and to loopback addresses, but not to other hosts over plain HTTP.
  describe.for(['127.0.0.1', 'dashboard.test'])('at %s', (host) => {
    const home = (): string => stage.url('aki').replace('127.0.0.1', host)

    it('opens a panel from another site, through a login and then without one', LONG, async () => {
      await using viewer = await Viewer.open(browser, home())
      const { page } = viewer

      await follow(page, home() + PANEL)
      await logIn(page, 'mistyped')
      await page.getByText('Wrong token.').waitFor()
      await logIn(page)
      expect(await loadedUrl(page)).toBe(home() + PANEL)

      for (const fragment of [PANEL, '']) {
        await follow(page, home() + fragment)
        expect(await loadedUrl(page)).toBe(home() + fragment)
      }
    })

    it('removes a wrong, a right and an unneeded token from the address bar', LONG, async () => {
      await using viewer = await Viewer.open(browser, home())
      const { page } = viewer

      await page.goto(`${home()}?token=outdated${PANEL}`)
      expect(page.url()).toBe(home() + PANEL)

      await follow(page, `${home()}?token=${TOKEN}${PANEL}`)
      expect(await loadedUrl(page)).toBe(home() + PANEL)

      await page.goto(`${home()}?token=${TOKEN}${PANEL}`)
      expect(await loadedUrl(page)).toBe(home() + PANEL)
    })
  })

  it('removes a token if the dashboard has none, or refuses the host name', LONG, async () => {
    await using viewer = await Viewer.open(browser, stage.url('haru'))
    const { page } = viewer

    await page.goto(`${stage.url('haru')}?token=${TOKEN}${PANEL}`)
    expect(await loadedUrl(page)).toBe(stage.url('haru') + PANEL)

    const unknown = stage.url('aki').replace('127.0.0.1', 'unknown.test')
    await page.goto(`${unknown}?token=${TOKEN}`)
    expect(page.url()).toBe(unknown)
    await page.getByText('allowedHosts').waitFor()
  })

  it("still opens from another site if a proxy's policy blocks inline scripts", LONG, async () => {
    await using proxy = await startProxy(stage.url('aki'), {}, { 'content-security-policy': "script-src 'self'" })
    const home = `http://127.0.0.1:${proxy.port}/`
    await using viewer = await Viewer.open(browser, home)

    await follow(viewer.page, `${home}?token=${TOKEN}`)

    expect(await loadedUrl(viewer.page)).toBe(home)
  })

  it('says so if a proxy drops the port from `Host`', LONG, async () => {
    await using proxy = await startProxy(stage.url('aki'), { host: 'dashboard.test' })
    const home = `http://dashboard.test:${proxy.port}/`
    await using viewer = await Viewer.open(browser, home)

    await viewer.page.goto(home)
    await logIn(viewer.page)

    expect(await viewer.page.getByText('foreign_origin').textContent()).toMatch(
      /Host header lacks the port.*If a proxy/,
    )
  })
})
