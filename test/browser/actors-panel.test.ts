/** @module-tag long */
import { expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { Actor } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, PHONE, THEMES, Viewer } from './viewer.ts'

const HOSTILE = '<img src=x onerror=alert(1)>'

/** On a busy machine, cluster changes take seconds to appear. */
const POLL_OPTIONS = { timeout: 45_000 }

describeTools("the dashboard's actors panel", ['chromium'], () => {
  it('appears when a node hosts actors, and shows a stuck actor with its queue', { timeout: 180_000 }, async () => {
    const unstuck = deferred<void>()
    class Room extends Actor {
      async save(): Promise<void> {
        await unstuck.promise
      }
    }
    await using cluster = await startCluster(0)
    const [observer, host] = [await cluster.add(), await cluster.add()]
    await using dashboard = await openDashboard(observer)
    await using browser = await launchBrowser()
    await using viewer = await Viewer.open(browser, dashboard.url)
    const link = viewer.page.getByRole('navigation').getByRole('link', { name: 'Actors' })

    await viewer.goTo('actors')
    await viewer.main.getByText('No actors').waitFor()
    expect(await link.count()).toBe(0)

    await viewer.goTo('nodes')
    await host.hostActors({ Room })
    const room = observer.actor<Room>('Room', HOSTILE, { timeout: 180_000 })
    const calls = [room.save(), room.save(), room.save()]
    await link.waitFor()
    await viewer.page.keyboard.press('0')

    const cells = (table: string, row: string) => viewer.row(table, row).getByRole('cell').allTextContents()
    const name = host.name.split('@')[0] as string
    await expect.poll(() => cells('Actor classes', 'Room'), POLL_OPTIONS).toEqual(['1', '1', '0', '2'])
    expect(await cells('Actors by node', name)).toEqual(['Room', '1', '0', '2'])
    await expect
      .poll(() => cells('Slowest actors', `Room:${HOSTILE}`), POLL_OPTIONS)
      .toEqual(['save', expect.stringContaining(name), expect.stringMatching(/ m?s$/)])

    for (const colorScheme of THEMES) {
      await viewer.page.emulateMedia({ colorScheme })
      expect(await viewer.violations(), colorScheme).toEqual([])
    }
    await viewer.page.setViewportSize(PHONE)
    expect(await viewer.overflow()).toBe(0)
    expect(await viewer.unhandy(0)).toEqual([])
    expect(viewer.errors).toEqual([])

    unstuck.resolve()
    await Promise.all(calls)
  })
})
