/** @module-tag long */
import { Queue } from 'bullmq'
import { expect, it } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { Actor } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, PHONE, TOKEN, Viewer, WIDE } from './viewer.ts'

describeTools('the dashboard of a cluster without BEAM nodes', ['chromium'], () => {
  it('shows notices and job counts, and calls no node hidden', { timeout: 180_000 }, async () => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    const queue = new Queue('emails', { connection: node }, createTsunagiBackend)
    await queue.add('later', {}, { delay: 3_600_000 })
    const notice = { kind: 'queue', subject: 'a', message: 'a backlog', advice: 'Raise `concurrency`.' }
    node.conditions.raise({ ...notice, level: 'notice', after: 0, ttl: Number.POSITIVE_INFINITY })

    await using dashboard = await openDashboard(node, { token: TOKEN })
    await using browser = await launchBrowser()
    await using viewer = await Viewer.open(browser, dashboard.url, WIDE, TOKEN)

    await viewer.goTo('')
    await viewer.main
      .getByRole('region', { name: 'Notices' })
      .locator('code', { hasText: /^concurrency$/ })
      .waitFor()
    expect(await viewer.main.textContent()).not.toContain('hidden')

    await viewer.goTo('store')
    const cells = () =>
      viewer
        .row(/^Queues of/, 'emails')
        .getByRole('cell')
        .allTextContents()
    await expect.poll(cells, { timeout: 45_000 }).toEqual(['0', '0', '1', '0', '0'])
    expect(await viewer.main.textContent()).not.toContain('0 keys')
    await queue.close()
  })

  it("lists the application's things first, and wraps names between words", { timeout: 180_000 }, async () => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    await node.hostActors({ Cart: class extends Actor {} })
    await node.start({ handleCall: () => 1 }, { name: 'zebra' })
    await using _lock = await node.store().lock('invoice:2027:quarterly-reconciliation-of-accounts')

    await using dashboard = await openDashboard(node, { token: TOKEN })
    await using browser = await launchBrowser()
    await using viewer = await Viewer.open(browser, dashboard.url, WIDE, TOKEN)
    await viewer.page.setViewportSize(PHONE)

    await viewer.goTo('store')
    const name = viewer.row(/^Locks/, 'invoice').locator('code')
    const parts = await name.evaluate((code) => {
      const range = code.ownerDocument.createRange()
      return [...code.childNodes]
        .filter(({ textContent }) => textContent)
        .map((part) => {
          range.selectNodeContents(part)
          return { text: part.textContent, lines: range.getClientRects().length }
        })
    })
    // A word that is broken has a rectangle on each line.
    const words = ['invoice:', '2027:', 'quarterly-', 'reconciliation-', 'of-', 'accounts']
    expect(parts).toEqual(words.map((text) => ({ text, lines: 1 })))

    await viewer.goTo('processes')
    const first = () => viewer.main.getByRole('rowheader').first().textContent()
    await expect.poll(first, { timeout: 45_000 }).toBe('zebra')
    expect(await viewer.main.textContent()).not.toContain('service')
  })
})
