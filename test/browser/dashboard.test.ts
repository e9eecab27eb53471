/** @module-tag long */
import type { Browser, Locator } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { TimelineView } from '../../src/observe/schema/view.ts'
import { hostRelease } from '../support/releases.ts'
import { describeSkipped, describeTools } from '../support/tools.ts'
import { DashboardCluster } from './dashboard-cluster.ts'
import { launchBrowser, PANELS, PHONE, THEMES, TOKEN, Viewer, WIDE } from './viewer.ts'

const HOSTILE = '<img src=x onerror=alert(1)>'

/** On a busy machine, cluster changes take seconds to appear. */
const POLL_OPTIONS = { timeout: 45_000 }

describeTools('the dashboard in a browser', ['chromium'], () => {
  let stage: DashboardCluster
  let browser: Browser
  let viewer: Viewer

  beforeAll(async () => {
    stage = await DashboardCluster.open({
      members: ['aki', 'haru', 'natsu'],
      dashboards: { aki: { actions: true, token: TOKEN }, natsu: {} },
      texts: [HOSTILE],
    })
    browser = await launchBrowser()
    viewer = await Viewer.open(browser, stage.url('aki'), WIDE, TOKEN)
    await viewer.goTo('')
  })

  afterAll(async () => {
    await viewer?.[Symbol.asyncDispose]()
    await browser?.close()
    await stage?.[Symbol.asyncDispose]()
  })

  /** Returns the kinds of the events about a node since a given time. */
  async function eventsAbout(node: string, since: number): Promise<string[]> {
    const headers = { authorization: `Bearer ${TOKEN}` }
    const { events } = (await (await fetch(`${stage.url('aki')}api/timeline`, { headers })).json()) as TimelineView
    return events.flatMap(({ at, kind, peers }) => (at >= since && peers.includes(node) ? [kind] : [])).sort()
  }

  /** Waits until the element is visible. */
  async function sees(place: Locator): Promise<void> {
    await expect.poll(() => place.first().isVisible(), { ...POLL_OPTIONS, message: String(place) }).toBe(true)
  }

  it('summarizes the state of the cluster in a sentence', async () => {
    await sees(viewer.verdict.filter({ hasText: '3 nodes, fully connected' }))
    await expect.poll(() => viewer.page.title(), POLL_OPTIONS).toBe('Overview · aki · Tsunagi')
  })

  it('shows nodes and connections on a map with keyboard navigation, and in a list', async () => {
    await viewer.goTo('')
    const nodes = viewer.main.getByRole('group', { name: 'Map of nodes and connections' }).getByRole('button')
    await expect.poll(() => nodes.count(), POLL_OPTIONS).toBe(3)
    const haru = viewer.main.getByRole('button', { name: /: haru@127\.0\.0\.1, Node\.js .*2 connections: aki, natsu/ })
    await haru.focus()
    await viewer.page.keyboard.press('Enter')
    await sees(viewer.main.getByRole('heading', { name: 'haru@127.0.0.1' }))
    expect(viewer.page.url()).toContain('?node=haru')
    await viewer.page.keyboard.press('ArrowLeft')
    await viewer.page.keyboard.press('Escape')
    await viewer.main.getByRole('heading', { name: 'haru@127.0.0.1' }).waitFor({ state: 'detached' })
    await viewer.main.getByRole('radio', { name: 'List' }).check()
    await sees(viewer.row('Nodes and their connections', 'haru').filter({ hasText: 'aki, natsu' }))
  })

  it('has a page with charts for each node', async () => {
    await viewer.goTo('nodes')
    await viewer.row('Nodes', 'natsu').getByRole('link', { name: 'natsu' }).click()
    await sees(viewer.main.getByRole('heading', { name: 'natsu@127.0.0.1' }))
    await sees(viewer.main.getByRole('heading', { name: 'Event-loop delay, p99' }))
    await sees(viewer.main.locator('.plot canvas').first())
    await sees(viewer.main.getByText('Node.js'))
    expect(await viewer.main.locator('dt').allTextContents()).toEqual(
      expect.arrayContaining(['tsunagi', 'node', 'event loop busy', 'heap used', 'listens on']),
    )
  })

  it('shows each connection once, sorts them by column, and keeps the filter after a reload', async () => {
    await viewer.goTo('links')
    const rows = viewer.page.getByRole('table', { name: 'Connections' }).getByRole('rowheader')
    await expect.poll(() => rows.count(), POLL_OPTIONS).toBe(3)
    await viewer.page.getByRole('button', { name: 'To', exact: true }).click()
    await viewer.page.getByRole('button', { name: 'To', exact: true }).click()
    expect(await viewer.page.getByRole('columnheader', { name: 'To' }).getAttribute('aria-sort')).toBe('descending')
    await viewer.page.keyboard.press('/')
    await viewer.page.keyboard.type('haru')
    await expect.poll(() => rows.count(), POLL_OPTIONS).toBe(2)
    await viewer.page.reload()
    await expect.poll(() => rows.count(), POLL_OPTIONS).toBe(2)
    expect(await viewer.page.getByRole('columnheader', { name: 'To' }).getAttribute('aria-sort')).toBe('descending')
    await sees(viewer.page.getByText(/\d+ msg\/s/).first())
  })

  it('shows the connectivity matrix, and the round trips', async () => {
    await viewer.goTo('matrix')
    await sees(viewer.main.getByText('All 3 nodes see each other.'))
    await expect.poll(() => viewer.main.getByRole('cell', { name: 'yes' }).count(), POLL_OPTIONS).toBe(6)
    await viewer.main.getByRole('radio', { name: 'Round trip' }).check()
    await expect.poll(() => viewer.main.getByRole('cell', { name: / ms$/ }).count(), POLL_OPTIONS).toBe(6)
  })

  it('shows the nodes that topologies found, and can refresh and pause them', async () => {
    await viewer.goTo('discovery')
    const card = viewer.main.getByRole('listitem', { name: 'neighbours of haru' })
    await sees(card.getByText('2 of 2 nodes found are connected'))
    await card.getByRole('button', { name: 'Refresh' }).click()
    await sees(viewer.page.locator('.notices .notice[data-level=good]'))
    await card.getByRole('button', { name: 'Pause' }).click()
    await sees(card.getByText('paused', { exact: true }))
    await card.getByRole('button', { name: 'Resume' }).click()
    await sees(card.getByText('running', { exact: true }))
  })

  it('shows the processes and supervisors of each node in tabs', async () => {
    await viewer.goTo('processes')
    await sees(viewer.row('Processes of aki@127.0.0.1', 'clock'))
    await viewer.page.getByRole('tab', { name: /^aki/ }).focus()
    await viewer.page.keyboard.press('ArrowRight')
    expect(await viewer.page.getByRole('tab', { name: /^haru/ }).getAttribute('aria-selected')).toBe('true')
    await sees(viewer.page.getByRole('table', { name: 'Processes of haru@127.0.0.1' }))
    await viewer.page.getByRole('searchbox', { name: 'Filter by name or pid' }).fill('clock')
    await expect
      .poll(
        () =>
          viewer.page
            .getByRole('table', { name: /^Processes of/ })
            .getByRole('rowheader')
            .count(),
        POLL_OPTIONS,
      )
      .toBe(1)
    await viewer.main.getByRole('radio', { name: 'Supervisors' }).check()
    const tree = viewer.main.getByRole('list', { name: 'Supervisors of haru@127.0.0.1' })
    await sees(tree.getByRole('listitem').filter({ hasText: /app supervisor one_for_one, 0 of 3 restarts in 5 s/ }))
    await sees(tree.getByText('reader'))
  })

  it('finds a key, a topic and a process on any node', async () => {
    const search = viewer.page.getByRole('searchbox', { name: 'Search all nodes' })
    for (const [text, kind] of [
      ['forecast', 'key'],
      ['sensors', 'topic'],
      ['reader', 'process'],
    ] as const) {
      await search.fill(text)
      await search.press('Enter')
      await sees(viewer.row('Found on all nodes', text).filter({ hasText: kind }))
    }
  })

  it('shows topics and their live messages', async () => {
    await viewer.goTo('pubsub')
    await sees(viewer.row('Nodes of Weather.PubSub', 'natsu'))
    await viewer.row('Topics of Weather.PubSub', 'sensors').getByRole('button', { name: 'Read sensors' }).click()
    const tail = viewer.page.getByRole('region', { name: 'Messages of sensors' })
    await sees(tail.getByText('celsius').first())
    await viewer.page.getByRole('searchbox', { name: 'Filter messages' }).fill('haru')
    await expect
      .poll(async () => new Set(await tail.locator('code').allTextContents()), POLL_OPTIONS)
      .not.toContain('natsu')
    await viewer.main.getByRole('button', { name: 'Pause' }).click()
    await sees(viewer.main.getByText('paused', { exact: true }))
  })

  it('shows the keys and functions of stores, but no values', async () => {
    await viewer.goTo('store')
    await sees(viewer.row(/^Keys of/, 'rates'))
    await sees(viewer.row(/^Functions of/, 'mean'))
    await sees(viewer.row(/^Locks, leaders and singletons/, 'reports').getByRole('link', { name: /aki|haru|natsu/ }))
    await sees(viewer.page.getByText(/^loader: (aki|haru|natsu)$/))
    expect(await viewer.main.textContent()).not.toContain('ratesrates')
  })

  it('escapes text from the cluster', async () => {
    for (const panel of ['processes', 'store', `pubsub?topic=${encodeURIComponent(HOSTILE)}`]) {
      await viewer.goTo(panel)
      await sees(viewer.main.getByText(HOSTILE).first())
    }
    const tail = viewer.page.getByRole('region', { name: `Messages of ${HOSTILE}` })
    await sees(tail.locator('code').getByText(HOSTILE).first())
    expect(await viewer.page.locator('img').count()).toBe(0)
  })

  it('offers actions if the server allows them', async () => {
    await viewer.goTo('links?filter=natsu')
    await viewer.page.getByRole('button', { name: 'Ping natsu from aki' }).click()
    await sees(viewer.page.getByText(/natsu@127\.0\.0\.1 answered/))
  })

  it('is read-only if the server does not allow actions', async () => {
    await using other = await Viewer.open(browser, stage.url('natsu'))
    await other.goTo('links')
    await sees(other.row('Connections', 'natsu').first())
    await other.goTo('discovery')
    await sees(other.main.getByText('of 2 nodes found').first())
    expect(await other.main.getByRole('button').count()).toBe(0)
    expect(other.errors).toEqual([])
  })

  it('can be used with only a keyboard', async () => {
    await viewer.goTo('')
    await viewer.page.keyboard.press('5')
    await sees(viewer.main.getByRole('heading', { name: 'Timeline' }))
    await viewer.page.keyboard.press('?')
    await sees(viewer.page.getByRole('dialog', { name: 'Keyboard shortcuts' }))
    await viewer.page.keyboard.press('Escape')
    await viewer.page.keyboard.press('t')
    await sees(viewer.page.locator('html[data-theme=dark]'))
    await viewer.page.keyboard.press('t')
    await sees(viewer.page.locator('html:not([data-theme])'))
    await viewer.page.reload()
    await viewer.page.keyboard.press('Tab')
    await viewer.page.keyboard.press('Enter')
    await sees(viewer.page.locator('main:focus'))
  })

  describe('after a node is killed', () => {
    it('shows it with the reason, and shows when the node is back', async () => {
      await viewer.goTo('timeline')
      const before = Date.now()
      await stage.kill('haru')
      await sees(viewer.verdict.filter({ hasText: 'haru is lost: it was killed or crashed since' }))
      await sees(viewer.main.getByText(/ lost haru/).first())
      await sees(viewer.main.getByText('connection_closed').first())
      await viewer.goTo('')
      await sees(viewer.page.getByRole('button', { name: 'Dismiss haru@127.0.0.1' }))
      await sees(viewer.main.getByRole('button', { name: /^haru lost: haru@127\.0\.0\.1, .*, lost, 0 connections/ }))
      await expect.poll(() => viewer.page.title(), POLL_OPTIONS).toBe('(1) Overview · aki · Tsunagi')
      await viewer.verdict.getByRole('link', { name: 'haru' }).click()
      await sees(viewer.main.getByRole('heading', { name: 'haru@127.0.0.1' }))
      await sees(viewer.main.getByRole('button', { name: 'Dismiss haru@127.0.0.1' }))
      await viewer.goTo('links')
      const failing = viewer.row('Connections', 'aki').filter({ hasText: 'haru' })
      await sees(failing.getByText(/ERR_CONNECT_/))
      await sees(failing.getByText(/retrying|connecting/))
      // The change yields one event, although two nodes saw it and keep trying to reconnect to haru.
      await expect.poll(() => eventsAbout('haru@127.0.0.1', before), POLL_OPTIONS).toEqual(['node-down', 'topology'])

      await stage.start('haru')
      await sees(viewer.verdict.filter({ hasText: '3 nodes, fully connected' }))
      await sees(viewer.row('Connections', 'aki').filter({ hasText: 'haru' }).getByText('connected', { exact: true }))
      await viewer.page.reload()
      await viewer.goTo('timeline?filter=haru')
      await sees(viewer.main.getByText(/ lost haru/).first())
      await sees(viewer.main.getByText(/ connected to haru/).first())
    })

    it('removes a node from the map after a graceful shutdown', async () => {
      await viewer.goTo('')
      const nodes = viewer.main.getByRole('group', { name: 'Map of nodes and connections' }).getByRole('button')
      await expect.poll(() => nodes.count(), POLL_OPTIONS).toBe(3)
      await stage.stop('haru')
      await expect.poll(() => nodes.count(), POLL_OPTIONS).toBe(2)
      await sees(viewer.verdict.filter({ hasText: '2 nodes, fully connected' }))
      await viewer.goTo('nodes')
      await sees(viewer.row('Nodes', 'haru').getByText('left', { exact: true }))
      await stage.start('haru')
      await viewer.goTo('')
      await expect.poll(() => nodes.count(), POLL_OPTIONS).toBe(3)
      await sees(viewer.verdict.filter({ hasText: '3 nodes, fully connected' }))
    })

    it('reports that its own server is gone, and reconnects when it is back', async () => {
      await viewer.goTo('nodes')
      await stage.kill('aki')
      await sees(viewer.page.getByRole('alert').filter({ hasText: 'has not responded since' }))
      await sees(viewer.verdict.filter({ hasText: /fully connected, as of \d\d:/ }))
      // The last data remains visible.
      expect(await viewer.row('Nodes', 'natsu').count()).toBe(1)
      await stage.start('aki')
      await viewer.page.getByRole('alert').waitFor({ state: 'detached' })
      await sees(viewer.verdict.filter({ hasText: '3 nodes, fully connected' }))
    })

    it('does not change while it is paused, and then shows all changes', async () => {
      await viewer.goTo('timeline')
      await viewer.page.keyboard.press('p')
      await sees(viewer.page.getByText(/^Paused at/))
      await using other = await Viewer.open(browser, stage.url('aki'), WIDE, TOKEN)
      await other.goTo('')
      await stage.kill('haru')
      await sees(other.verdict.filter({ hasText: 'haru is lost' }))
      expect(await viewer.verdict.textContent()).toContain('3 nodes, fully connected')
      await viewer.page.getByRole('banner').waitFor()
      await viewer.page.keyboard.press('p')
      await sees(viewer.verdict.filter({ hasText: 'haru is lost' }))
      await sees(viewer.main.getByText(/ lost haru/).first())
      await stage.start('haru')
      await sees(viewer.verdict.filter({ hasText: '3 nodes, fully connected' }))
    })
  })

  describe('on wide and narrow screens, in both themes', () => {
    const places = [...PANELS, 'nodes/aki%40127.0.0.1', '?view=list', 'matrix?show=rtt', 'pubsub?topic=sensors']
    it.each(places)('is accessible and no wider than the screen: #/%s', async (place) => {
      const screens = [
        { viewport: WIDE, themes: THEMES },
        // The colors are the same as on wide screens, so one check is enough.
        { viewport: PHONE, themes: ['dark'] },
      ] as const
      for (const { viewport, themes } of screens) {
        await viewer.page.setViewportSize(viewport)
        await viewer.goTo(place)
        expect(await viewer.overflow(), `${viewport.width} pixels`).toBeLessThanOrEqual(0)
        for (const colorScheme of themes) {
          await viewer.page.emulateMedia({ colorScheme })
          expect(await viewer.violations(), `${viewport.width} pixels, ${colorScheme}`).toEqual([])
        }
      }
    })
  })

  it('shows a list first on a phone, with untruncated columns and large touch targets', async () => {
    await using phone = await Viewer.open(browser, stage.url('aki'), PHONE, TOKEN)
    await phone.goTo('')
    await sees(phone.row('Nodes and their connections', 'haru').getByText('connected'))
    for (const panel of [...PANELS, 'nodes/aki%40127.0.0.1']) {
      await phone.goTo(panel)
      await phone.main.locator('li, th').first().waitFor()
      expect(await phone.unhandy(44), panel).toEqual([])
    }
    await phone.goTo('matrix')
    await sees(phone.row('What each node sees', 'aki').getByText('all 2 others'))
    expect(phone.errors).toEqual([])
  })

  it('loads at most 150 kB, only from its own server, without errors', async () => {
    await using fresh = await Viewer.open(browser, stage.url('aki'), WIDE, TOKEN)
    const sizes: Promise<number>[] = []
    fresh.page.on('requestfinished', (request) => {
      if (!request.url().includes('/api/')) sizes.push(request.sizes().then(({ responseBodySize }) => responseBodySize))
    })
    await fresh.goTo('nodes/aki%40127.0.0.1')
    await sees(fresh.main.locator('.plot canvas').first())
    const total = (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0)
    expect(total).toBeGreaterThan(20_000)
    expect(total).toBeLessThan(150_000)
    expect(fresh.requests.filter((url) => !url.startsWith(stage.url('aki')))).toEqual([])
    expect([...fresh.errors, ...viewer.errors]).toEqual([])
  })

  const release = hostRelease()
  const beam = (body: () => void) =>
    release === undefined ? describeSkipped('with a BEAM node', ['erl'], body) : describe('with a BEAM node', body)
  beam(() => {
    it('distinguishes it from Tsunagi nodes by shape and label, and shows its connections', async () => {
      await using erl = await stage.join('erlang', 'kaze', release as NonNullable<typeof release>)
      await viewer.page.setViewportSize(WIDE)
      await viewer.goTo('')
      const name = new RegExp(`: kaze@127\\.0\\.0\\.1, Erlang · OTP ${erl.otp}, visible, connected`)
      await sees(viewer.main.getByRole('button', { name }).locator('.map-body[data-family=beam] path.shape'))
      await sees(viewer.verdict.filter({ hasText: '4 nodes' }))
      await sees(viewer.page.getByText('3 Node.js and 1 BEAM'))
      await viewer.goTo('processes?node=kaze%40127.0.0.1')
      await sees(viewer.main.getByText('global_name_server'))
      await viewer.goTo('nodes/kaze%40127.0.0.1')
      await sees(viewer.main.getByText('run queue'))
      expect(await viewer.violations()).toEqual([])
    })
  })
})
