/** @module-tag long */
import { expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { Actor } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, PHONE, THEMES, Viewer, WIDE } from './viewer.ts'

const HOSTILE = '<img src=x onerror=alert(1)>'

/** On a busy machine, cluster changes take seconds to appear. */
const POLL_OPTIONS = { timeout: 45_000 }

describeTools("the dashboard's actors and calls panels", ['chromium'], () => {
  it('find a stuck actor and a failing provider', { timeout: 180_000 }, async () => {
    const unstuck = deferred<void>()
    class Room extends Actor {
      override state = { password: 'hunter2' }

      override onStart(): void {
        this.setAlarm(Date.now() + 7_200_000)
      }

      override onAlarm(): void {}

      async save(): Promise<void> {
        await unstuck.promise
      }
    }
    await using cluster = await startCluster(0)
    const [observer, host] = [await cluster.add(), await cluster.add()]
    const token = 'shows-the-actor-ids'
    await using dashboard = await openDashboard(observer, { token })
    await using browser = await launchBrowser()
    await using viewer = await Viewer.open(browser, `${dashboard.url}?token=${token}`)

    await viewer.goTo('actors')
    await viewer.main.getByText('No actors').waitFor()

    await viewer.goTo('nodes')
    await host.hostActors({ Room })
    const room = observer.actor<Room>('Room', HOSTILE, { timeout: 180_000 })
    const calls = [room.save(), room.save(), room.save()]
    await viewer.page.keyboard.press('4')

    const cells = (table: string, row: string) => viewer.row(table, row).getByRole('cell').allTextContents()
    const name = host.name.split('@')[0] as string
    await expect.poll(() => cells('Actor classes', 'Room'), POLL_OPTIONS).toEqual(['1', '1', '0', '2', '0', '0'])
    expect(await cells('Actors by node', name)).toEqual(['Room', '1', '0', '2', '0', '0'])
    await expect
      .poll(() => cells('Slowest actors', `Room:${HOSTILE}`), POLL_OPTIONS)
      .toEqual(['save', expect.stringContaining(name), expect.stringMatching(/ m?s$/)])

    await viewer.main.getByRole('searchbox', { name: 'Find an actor by id' }).fill('attic')
    await viewer.main.getByText('No such actor').waitFor()
    await viewer.main.getByRole('link', { name: `Room:${HOSTILE}` }).click()
    await expect
      .poll(async () => (await viewer.main.getByRole('definition').allTextContents()).join('|'), POLL_OPTIONS)
      .toMatch(new RegExp(`^${name}.*[|]running save.*[|]2 calls waiting[|]0[|]in [12] h`))
    expect(await viewer.main.textContent()).not.toContain('hunter2')

    for (const colorScheme of THEMES) {
      await viewer.page.emulateMedia({ colorScheme })
      expect(await viewer.violations(), colorScheme).toEqual([])
    }
    await viewer.page.setViewportSize(PHONE)
    expect(await viewer.overflow()).toBe(0)
    expect(await viewer.unhandy(0)).toEqual([])

    await viewer.page.setViewportSize(WIDE)
    await viewer.goTo('calls?filter=charge')
    observer.expose({ payments: { charge() {} } })
    host.expose({ payments: { charge: () => Promise.reject(new Error('down')) } })
    await viewer.row('Providers', 'payments').nth(1).waitFor()
    for (const node of [observer, host]) await observer.rpc(node.name, 'payments', 'charge', []).catch(() => {})
    await viewer.row('Providers', 'payments').filter({ hasText: name }).getByText('100 %').waitFor()
    expect((await cells('Methods', 'payments.charge'))[0]).toBe('2')
    await expect
      .poll(() => cells('Response times', 'payments.charge'), POLL_OPTIONS)
      .toEqual(['1', expect.any(String), '50.0 %', '0 %', expect.stringMatching(/s$/), expect.stringMatching(/^≤/)])
    expect(await viewer.row('Methods', 'Room.save').count()).toBe(0)
    expect(await viewer.violations()).toEqual([])
    await viewer.page.setViewportSize(PHONE)
    await viewer.page.getByRole('columnheader', { name: 'Timeouts' }).waitFor()
    expect([await viewer.overflow(), await viewer.unhandy(0)]).toEqual([0, []])
    expect(viewer.errors).toEqual([])

    unstuck.resolve()
    await Promise.all(calls)
  })
})
