/** @module-tag long */

import type { Browser } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { Actor, type TsunagiNode } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { Cluster } from '../support/cluster.ts'
import { freePort } from '../support/otp.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, PHONE, TOKEN, Viewer, WIDE } from './viewer.ts'

const POLL = { timeout: 45_000 }
const NAMES = [1, 2, 3].map((host) => `app@127.0.0.${host}`)

class Room extends Actor {
  state = { visits: 0 }
  enter() {
    this.state.visits++
    return this.node.name
  }
}

describeTools('the dashboard of three nodes with one short name and long lists', ['chromium'], () => {
  let cluster: Cluster
  let nodes: TsunagiNode[]
  let browser: Browser
  let dashboard: Awaited<ReturnType<typeof openDashboard>>
  let viewer: Viewer

  const sees = (locator) => expect(locator.first().waitFor()).resolves.toBeUndefined()
  const fill = (name, text) => viewer.page.getByRole('searchbox', { name }).fill(text)
  const search = (text) => viewer.goTo(`search?filter=${encodeURIComponent(text)}`)

  beforeAll(async () => {
    cluster = await Cluster.create()
    // One EPMD cannot register three nodes named app.
    const port = await freePort()
    const options = { epmd: false, connectTo: NAMES.map((name) => `${name}:${port}`) }
    nodes = await Promise.all(
      NAMES.map((name) => cluster.start('app', { ...options, name, listen: { host: name.slice(4), port } })),
    )
    await Promise.all(nodes.map((node) => node.store({ members: NAMES }).ready({ timeout: 60_000 })))
    for (const node of nodes) node.pubsub('App')
    dashboard = await openDashboard(nodes[0], { token: TOKEN })
    browser = await launchBrowser()
    viewer = await Viewer.open(browser, dashboard.url, WIDE, TOKEN)
  }, 120_000)

  afterAll(async () => {
    await browser?.close()
    await dashboard?.close()
    await cluster?.[Symbol.asyncDispose]()
  })

  it('shows the hosts on the map, the matrix and the Store page', async () => {
    await viewer.goTo('')
    await expect
      .poll(async () => (await viewer.main.locator('text.name').allTextContents()).sort(), POLL)
      .toEqual(NAMES)
    await viewer.goTo('matrix')
    await expect.poll(() => viewer.main.getByRole('columnheader').allTextContents(), POLL).toEqual(NAMES)
    await viewer.goTo('store')
    for (const name of NAMES) await sees(viewer.row(/^Nodes of/, name))
    await sees(viewer.main.getByText('3 voters on 1 machine, does not survive losing one machine'))
  }, 120_000)

  it('finds and sorts among 25,000 keys', async () => {
    const store = nodes[0].store()
    for (let from = 0; from < 25_000; from += 1000) {
      await store.putMany(Array.from({ length: 1000 }, (_, i) => [`user:${from + i}`, i]))
    }
    await store.put('zz:the-largest', 'x'.repeat(5000))

    await search('THE-LARGEST')
    await sees(viewer.row('Found on all nodes', 'zz:the-largest'))
    await viewer.goTo('store')
    await viewer.main.getByRole('button', { name: 'Size' }).click()
    const first = viewer.page
      .getByRole('table', { name: /^Keys of/ })
      .getByRole('rowheader')
      .first()
    await expect.poll(() => first.textContent(), POLL).toBe('zz:the-largest')
    await store.clear()
  }, 120_000)

  it('filters the topics of all nodes, beyond the first hundred', async () => {
    for (let room = 0; room < 150; room++) nodes[1].pubsub('App').subscribe(`room:${room}`, { onMessage() {} })
    await viewer.goTo('pubsub')
    await sees(viewer.main.getByText('There are more: 150 in total'))
    await fill('Filter topics', 'room:99')
    await sees(viewer.row(/^Topics of/, 'room:99').filter({ hasText: `${NAMES[1]} (1)` }))
  }, 120_000)

  it('shows one row for each lock, on a phone too', async () => {
    const store = nodes[0].store()
    const busy = await Promise.all(Array.from({ length: 120 }, () => store.lock('busy', { concurrency: 120 })))
    const held = [...busy, await store.lock('invoice')]
    for (const node of nodes) held.push(await node.store().lock('geocoder', { concurrency: 3 }))
    const giveUp = new AbortController()
    for (const _ of [1, 2])
      store.lock('geocoder', { concurrency: 3, timeout: 100_000, signal: giveUp.signal }).catch(() => {})

    await using phone = await Viewer.open(browser, dashboard.url, PHONE, TOKEN)
    await phone.goTo('store')
    await sees(phone.row(/^Locks/, 'geocoder').getByRole('cell', { name: '3 of 3 held, 2 waiting' }))
    const names = phone.page.getByRole('table', { name: /^Locks/ }).getByRole('rowheader')
    expect(await names.allTextContents()).toEqual(['geocoder', 'busy', 'invoice'])
    expect([await phone.overflow(), await phone.unhandy(0), await phone.violations()]).toEqual([0, [], []])

    // Without a token, a filter must not tell which names exist.
    await using open = await openDashboard(nodes[1], { port: 0 })
    const list = () => fetch(`${open.url}api/page?list=roles&store=tsunagi_store&filter=geo`).then((it) => it.json())
    const hidden = { name: expect.stringMatching(/^\(hidden /) }
    await expect.poll(list, POLL).toMatchObject({ items: [hidden, hidden, hidden] })

    giveUp.abort()
    await Promise.all(held.map((lock) => lock.release()))
  }, 120_000)

  it('finds an actor by its id and names its host, even while paused', async () => {
    await Promise.all(nodes.map((node) => node.hostActors({ Room })))
    let id = 0
    while ((await nodes[2].actor('Room', `lobby-${++id}-x`).enter()) === NAMES[0]);
    const host = await nodes[2].actor('Room', `lobby-${id}-x`).enter()

    await viewer.goTo('')
    const pause = viewer.page
      .getByRole('region', { name: 'Cluster state' })
      .getByRole('button', { name: /pause|resume/i })
    await pause.click()
    await search(`lobby-${id}-x`)
    const rows = viewer.row('Found on all nodes', /lobby/)
    await sees(rows)
    expect(await rows.allTextContents()).toEqual([expect.stringMatching(`^lobby-${id}-xactor of Room.*${host}$`)])
    await pause.click()
  }, 120_000)

  it('marks the messages that the tail skips, or misses while paused', async () => {
    await viewer.goTo('pubsub?topic=burst&filter=burst')
    await sees(viewer.main.getByText('live', { exact: true }))
    for (let i = 1; i <= 300; i++) nodes[0].pubsub('App').broadcast('burst', i)
    const tail = viewer.page.getByRole('region', { name: 'Messages of burst' })
    await sees(tail.getByText(/^\d+ messages skipped$/))
    await sees(tail.getByText('300', { exact: true }))

    await viewer.main.getByRole('button', { name: 'Pause' }).click()
    await sees(tail.getByText(/^Paused: /))
    await fill('Filter messages', 'nothing')
    await expect
      .poll(() => tail.getByRole('listitem').allTextContents(), POLL)
      .toEqual([expect.stringMatching(/skipped$/), expect.stringMatching(/^Paused/)])
  }, 120_000)

  it('accepts a token with a trailing space', async () => {
    await using guarded = await openDashboard(nodes[1], { token: `${TOKEN}\n`, port: 0 })
    await using visitor = await Viewer.open(browser, guarded.url)
    await visitor.page.goto(guarded.url)
    await visitor.page.getByLabel('Dashboard token').fill(`${TOKEN} `)
    await visitor.page.getByRole('button', { name: 'Log in' }).click()
    await sees(visitor.verdict.filter({ hasText: '3 nodes' }))
  }, 120_000)

  it('leads with a lost quorum, stops the uptime of the dead, and admits that a search is incomplete', async () => {
    await Promise.all(nodes.slice(1).map((node) => node.close()))
    await viewer.goTo('store')
    await sees(viewer.verdict.filter({ hasText: /not accepting writes.*no quorum without/ }))
    await sees(viewer.main.getByText(`${NAMES[2]} is missing`))
    await sees(viewer.main.getByRole('cell', { name: 'no loader' }))
    await sees(viewer.main.getByText(`tsunagi store recover ${NAMES[0]}`))
    expect(await viewer.violations()).toEqual([])

    await viewer.goTo(`nodes/${NAMES[2]}`)
    await expect.poll(() => viewer.main.textContent(), POLL).not.toContain('up for')

    await search('anything')
    await sees(viewer.main.getByText(/^Incomplete: .*no quorum/))
    await sees(viewer.main.getByText('Nothing found in what could be searched'))
    expect(viewer.errors).toEqual([])
  }, 120_000)
})
