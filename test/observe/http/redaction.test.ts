/** @module-tag slow */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Actor, TsunagiError } from '../../../src/index.ts'
import { openDashboard } from '../../../src/observe/dashboard.ts'
import { SECTIONS } from '../../../src/observe/sections/sections.ts'
import { Cluster } from '../../support/cluster.ts'

const TOKEN = 'a-token-of-the-operator'

class Cart extends Actor {
  async total(): Promise<number> {
    await sleep(5)
    return 0
  }
}

it.each(['its own node', 'a peer'])('a dashboard without a token hides the secret names of %s', async (where) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { cluster: 'shop' })
  const viewer = where === 'a peer' ? await cluster.join('b', { cluster: 'shop' }) : node
  await using open = await openDashboard(viewer)
  await using guarded = await openDashboard(viewer, { token: TOKEN })

  const store = node.store({ name: 'logins' })
  await store.put('key-hush', 1)
  await using _lock = await store.lock('lock-hush')
  node.pubsub('Mail').subscribe('topic-hush', { onMessage() {} })
  await node.hostActors({ Cart })
  await node.actor<Cart>('Cart', 'actor-hush').total()

  const get = (url: string, path: string) =>
    fetch(`${url}api/${path}`, { headers: { authorization: `Bearer ${TOKEN}` } })
  const sections = async (url: string) =>
    (await Promise.all(SECTIONS.map(async (name) => await (await get(url, name)).text()))).join()
  // An observatory requests all parts of the reports only while someone follows it.
  const feeds = await Promise.all([open, guarded].map(({ url }) => get(url, 'events')))
  const found = async (url: string, pattern: RegExp) => new Set((await sections(url)).match(pattern)).size
  // The journal follows a store once a report has listed it.
  await expect.poll(() => found(guarded.url, /(lock|topic|actor)-hush/g), { timeout: 20_000 }).toBe(3)
  store.emit('refresh-failed', 'stale-hush', new Error('no row for stale-hush'))
  await expect.poll(() => found(guarded.url, /stale-hush/g), { timeout: 20_000 }).toBe(1)
  await expect
    .poll(() => found(open.url, /"(name|topic|id)":"\(hidden|could not recompute a value/g), { timeout: 20_000 })
    .toBe(4)
  expect(await sections(open.url)).not.toContain('hush')
  await Promise.all(feeds.map(({ body }) => body?.cancel()))

  expect(await (await get(guarded.url, 'page?list=keys&store=logins')).text()).toContain('key-hush')
  const lists = [
    'keys&store=logins',
    'locks&store=logins',
    'topics&pubsub=Mail',
    'search&filter=key',
    'actors&class=Cart&id=x',
  ]
  for (const path of [...lists.map((list) => `page?list=${list}`), 'tail?pubsub=Mail&topic=*']) {
    const response = await get(open.url, path)
    expect([response.status, await response.text()], path).toEqual([403, expect.stringContaining('with a token')])
  }
  expect((await get(open.url, `page?list=processes&node=${node.name}`)).status).toBe(200)
})

it.each(['its own node', 'a peer'])(
  'a dashboard without a token hides the problems and processes of %s',
  async (where) => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a', { cluster: 'shop' })
    const viewer = where === 'a peer' ? await cluster.join('b', { cluster: 'shop' }) : node
    await using open = await openDashboard(viewer)
    await using guarded = await openDashboard(viewer, { token: TOKEN })

    const store = node.store({ name: 'logins' })
    await using _lock = await store.lock('hush-lock')
    await node.start({ handleCall: () => 1 }, { name: 'hush-server' })
    await viewer.call({ name: 'hush-server', node: node.name }, 1)
    const texts = { message: 'hush-message', reason: 'hush-reason', advice: 'hush-advice', after: 0 }
    node.conditions.raise({ kind: 'hush-kind', subject: 'hush-subject', ...texts })
    node.conditions.raise({
      kind: 'held-lock',
      subject: 'hush-held',
      ...texts,
      message: 'hush-notice',
      level: 'notice',
    })

    const get = (url: string, path: string) => fetch(url + path, { headers: { authorization: `Bearer ${TOKEN}` } })
    const lists = ['processes', 'names', 'supervisors'].map((list) => `api/page?list=${list}&node=${node.name}`)
    const paths = ['metrics', ...SECTIONS.map((name) => `api/${name}`), ...lists, 'api/page?list=roles&store=logins']
    const read = async (url: string) =>
      (await Promise.all(paths.map(async (path) => await (await get(url, path)).text()))).join()
    const feeds = await Promise.all([open, guarded].map(({ url }) => get(url, 'api/events')))
    const shows = async (url: string, expected: string[]) => {
      const missing = (text: string) => expected.filter((it) => !text.includes(it))
      // A node limits each peer's requests, and the dashboards need their share for reports.
      await expect.poll(() => read(url).then(missing), { timeout: 20_000, interval: 1000 }).toEqual([])
    }

    const names = ['lock', 'server', 'message', 'reason', 'advice', 'kind', 'notice'].map((it) => `hush-${it}`)
    await shows(guarded.url, [...names, 'module="hush-server"', '"name":"logins"'])
    store.emit('failed', new TsunagiError('ERR_LIMIT', 'hush-error'))
    await shows(guarded.url, ['hush-error'])
    await shows(open.url, ['store logins cannot accept writes', '"name":"logins"'])
    expect((await read(open.url)).match(/hush[a-z-]*/g)).toBeNull()
    await shows(open.url, ['application condition', 'held-lock: (hidden', 'module="(hidden'])
    await Promise.all(feeds.map(({ body }) => body?.cancel()))

    await using scraped = await openDashboard(viewer, { token: TOKEN, open: ['metrics'] })
    const metrics = await (await fetch(`${scraped.url}metrics`)).text()
    expect([metrics.includes('module="(hidden'), metrics.match(/hush[a-z-]*/g)]).toEqual([true, null])

    // A filter would tell a right guess from a wrong one.
    const guess = async (filter: string) => await (await get(open.url, `${lists[1]}&filter=${filter}`)).json()
    expect(await guess('hush')).toEqual(await guess('wrong'))
  },
)
