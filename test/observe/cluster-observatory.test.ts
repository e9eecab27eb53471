/** @module-tag long */

import { describe, expect, it } from 'vitest'
import { redactedFields } from '../../src/erlang/process/redaction.ts'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { openObservatory } from '../../src/observe/cluster-observatory.ts'
import type { Observatory, TailMessage } from '../../src/observe/schema/observatory.ts'
import { Authority } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { shows, updates } from './watching.ts'

const name = (alive: string) => `${alive}@127.0.0.1`
const findNode = (observatory: Observatory, alive: string) =>
  observatory.section('nodes').nodes.find((node) => node.name === name(alive))
const answers = (observatory: Observatory, ...alive: string[]) =>
  shows(observatory, () => alive.every((it) => findNode(observatory, it)?.answer.state === 'answers'))

describe('an observatory', () => {
  it('shows the whole cluster from one node, with what is open on each', async () => {
    await using cluster = await Cluster.create()
    const topologies = { app: { strategy: () => [name('b'), 'nobody@127.0.0.1'] } }
    const a = await cluster.start('a', { topologies })
    const b = await cluster.start('b', { connectTo: a.name })
    const c = await cluster.start('c', { connectTo: a.name })
    await a.ready({ nodes: 2 })
    await b.start({}, { name: 'billing' })
    c.pubsub('App.PubSub').subscribe('news', { onMessage: () => {} })
    c.pubsub('App.PubSub').subscribe('sensor:*', { onMessage: () => {}, pattern: true })
    const store = c.store({ name: 'rates', functions: { from: [] } })
    await store.ready()
    await store.put('euro', 'a secret value')
    await store.define('double', '(x) => 2 * x')
    await using observatory = openObservatory(b)
    await shows(observatory, () => {
      return (
        observatory.section('store').stores.length === 1 && observatory.section('discovery').topologies.length === 1
      )
    })

    await shows(observatory, () => findNode(observatory, 'c')?.eventLoop != null)
    const { nodes } = observatory.section('nodes')
    expect(nodes.slice(0, 3).map((node) => node.name)).toEqual([b.name, a.name, c.name])
    expect(findNode(observatory, 'c')).toMatchObject({
      state: 'connected',
      runtime: 'typescript',
      visibility: 'hidden',
      creation: c.creation,
      os: { pid: process.pid },
      listening: [{ ...c.listening, tls: false }],
      eventLoop: { utilisation: expect.any(Number) },
      actions: false,
    })
    expect(findNode(observatory, 'c')?.seenBy).toEqual(expect.arrayContaining([a.name, b.name]))
    expect(observatory.section('store').stores).toMatchObject([
      {
        name: 'rates',
        engine: 'mesh',
        here: false,
        loader: c.name,
        size: 1,
        nodes: [{ node: c.name, role: 'loader' }],
        functions: [{ name: 'double', nodes: [c.name], errors: [] }],
      },
    ])
    expect(observatory.section('pubsub').pubsubs).toMatchObject([
      {
        name: 'App.PubSub',
        here: false,
        nodes: [{ node: c.name, subscriptions: 2, dropped: 0 }],
        topics: [
          { topic: 'news', pattern: false, subscribers: 1, nodes: [{ node: c.name, subscribers: 1 }] },
          { topic: 'sensor:*', pattern: true, subscribers: 1 },
        ],
      },
    ])
    expect(observatory.section('discovery').topologies).toMatchObject([
      {
        node: a.name,
        name: 'app',
        state: 'running',
        mode: 'pull',
        counts: { found: 2, connected: 1, missing: 1 },
        missing: [{ node: 'nobody@127.0.0.1', reason: expect.any(String) }],
        actions: false,
      },
    ])
    const own = observatory.section('processes').nodes.find((it) => it.node === b.name)
    expect(own?.top.find((it) => it.name === 'billing')).toMatchObject({ kind: 'server', mailboxLength: 0 })
    const keys = await observatory.page({ list: 'keys', store: 'rates' })
    expect(keys).toMatchObject({ items: [{ key: 'euro', bytes: 20 }], total: 1, more: false })
    const topics = await observatory.page({ list: 'topics', pubsub: 'App.PubSub', filter: 'SENS' })
    expect(topics.items).toEqual([
      { topic: 'sensor:*', pattern: true, subscribers: 1, nodes: [{ node: c.name, subscribers: 1 }] },
    ])
    const processes = await observatory.page({ list: 'processes', node: c.name, sort: 'name', limit: 2 })
    expect(processes).toMatchObject({ items: [{}, {}], more: true })
    const sections = ['nodes', 'links', 'store', 'discovery', 'pubsub', 'timeline'] as const
    expect(JSON.stringify(sections.map((it) => observatory.section(it)))).not.toContain('a secret value')
  })

  it('reports changes and events, and returns the same object while nothing changes', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name })
    await a.ready()
    await using observatory = openObservatory(a)
    await answers(observatory, 'b')
    const received = updates(observatory, ['matrix', 'timeline'])
    const before = observatory.section('discovery')
    await b.close()
    const event = await shows(observatory, () => observatory.since(0).find((it) => it.kind === 'node-down'))
    expect(event).toMatchObject({ peer: b.name, reason: 'connection_closed', nodes: [a.name], count: 1 })
    await shows(observatory, () => received.some(({ events }) => events.some((it) => it.id === event.id)))
    expect(received.flatMap(({ sections }) => [...sections])).toContain('matrix')
    expect(received.flatMap(({ sections }) => [...sections])).not.toContain('nodes')
    expect(observatory.section('discovery')).toBe(before)
    expect(observatory.since(event.cursor)).toEqual([])
    await cluster.start('b', { connectTo: a.name })
    await answers(observatory, 'b')
    const up = await shows(observatory, () => observatory.since(event.cursor).find((it) => it.kind === 'node-up'))
    expect(up).toMatchObject({ peer: b.name, severity: 'good' })
  })

  it('reports a node that is not connected to one of its peers', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name, allow: [a.name] })
    const c = await cluster.start('c', { connectTo: [a.name, b.name] })
    await a.ready({ nodes: 2 })
    await using observatory = openObservatory(a)
    const { problems, ...verdict } = await shows(observatory, () => {
      const { verdict } = observatory.section('overview')
      return verdict.level === 'alarm' && verdict
    })
    expect(problems).toMatchObject([{ level: 'alarm', what: 'c does not see b', kind: 'cut' }])
    expect(verdict.sentence).toMatch(/^c does not see b: it does not allow .* since \d\d:\d\d:\d\d$/)
    expect(observatory.section('matrix').odd).toMatchObject([{ kind: 'missing', from: c.name, to: b.name }])
    const link = observatory.section('links').links.find((it) => it.from === c.name && it.to === b.name)
    expect(link).toMatchObject({
      error: { code: 'ERR_CONNECT_NOT_ALLOWED' },
      wantedBy: expect.arrayContaining(['connectTo']),
    })
    b.allow([c.name])
    const healed = await shows(observatory, () => {
      const { verdict } = observatory.section('overview')
      return verdict.level === 'good' && verdict
    })
    expect(healed.text).toBe('3 nodes, fully connected')
  })

  it('reports a crashed node until the loss is dismissed, even if the observatory opens after the crash', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a', { mesh: false })
    const b = await cluster.start('b', { mesh: false })
    const c = await cluster.start('c', { mesh: false, connectTo: a.name })
    for (const node of [b, c]) expect(await node.ping(a.name)).toBe('pong')
    // Simulate a killed process. Nothing tries to reconnect to it.
    internalsOf(b).linkTo(atom(a.name))?.close('disconnect')
    const verdictOf = (observatory: Observatory) => observatory.section('overview').verdict
    await using first = openObservatory(a, { actions: true })
    await using other = openObservatory(c)
    for (const observatory of [first, other]) {
      const { problems } = await shows(
        observatory,
        () => verdictOf(observatory).level === 'alarm' && verdictOf(observatory),
      )
      expect(problems).toMatchObject([{ text: 'b is lost: it was killed or crashed', dismissible: [b.name] }])
    }
    await c.close()
    await shows(first, () => first.since(0).some(({ text }) => text === 'c left'))
    expect(verdictOf(first).problems).toHaveLength(1)
    const has = (name: string) => first.section('nodes').nodes.find((node) => node.name === name)
    expect([has(b.name)?.left, has(c.name)?.left]).toEqual([false, true])
    await expect(first.act({ action: 'dismiss', peer: 'b' })).rejects.toMatchObject({ option: 'peer' })
    expect(await first.act({ action: 'dismiss', peer: b.name })).toMatchObject({ ok: true })
    await shows(first, () => verdictOf(first).level === 'good')
  })

  it('lists supervisors, searches all nodes, and reports hot spots', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name })
    await a.ready()
    const inner = { name: 'inner', children: [{ id: 'mail', server: {} }] }
    await b.supervise({ name: 'top', maxRestarts: 9, children: [{ id: 'in', supervisor: inner }] })
    const wait = () => new Promise<void>(() => {})
    b.spawn(wait, { name: 'orders' })
    for (let i = 0; i < 50; i++) b.send('orders', i)
    b.pubsub('App').subscribe('orders.new', { onMessage: () => {} })
    const store = b.store()
    await store.ready()
    await store.putMany(Array.from({ length: 300 }, (_, i) => [`orders.${i}`, i]))
    await using observatory = openObservatory(a)
    await answers(observatory, 'b')

    const { items } = await observatory.page({ list: 'supervisors', node: b.name })
    expect(items).toMatchObject([
      { name: 'top', restarts: 0, maxRestarts: 9, children: [{ id: 'in', type: 'supervisor', state: 'running' }] },
      { name: 'inner', strategy: 'one_for_one', children: [{ id: 'mail', type: 'worker', crashes: 0, reason: null }] },
    ])
    expect(items[0]?.children[0]?.pid).toBe(items[1]?.pid)
    const found = await observatory.page({ list: 'search', filter: 'orders', limit: 500 })
    expect(found.items[0]).toEqual({ node: b.name, kind: 'process', name: 'orders', of: null, host: null })
    expect(found.items).toContainEqual({ node: b.name, kind: 'topic', name: 'orders.new', of: 'App', host: null })
    const exact = await observatory.page({ list: 'keys', store: store.name, filter: 'orders.7', limit: 2 })
    expect(exact.items.map(({ key }) => key)).toEqual(['orders.7', 'orders.70'])
    const { mailboxes, servers } = await shows(observatory, () => {
      const { busiest } = observatory.section('overview')
      return busiest.mailboxes.length > 0 && busiest
    })
    expect(mailboxes).toEqual([{ node: b.name, process: 'orders', messages: 50 }])
    // The observatory's own pings are excluded.
    expect(servers.map(({ server }) => server)).not.toContain('net_kernel')
  })

  it('tells typed methods from plain functions among the slowest servers', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name })
    b.expose({ pricing: { quote: () => 1 } })
    b.expose('math', { one: () => 1 })
    await using observatory = openObservatory(a)
    await answers(observatory, 'b')

    const servers = await shows(observatory, () => {
      void Promise.allSettled([a.proxy('pricing').quote?.(), a.rpc(b.name, 'math', 'one', [])])
      const found = observatory
        .section('overview')
        .busiest.servers.filter(({ server }) => /^(pricing|math):/.test(server))
      return found.length === 2 && found
    })
    expect(Object.fromEntries(servers.map(({ method, server }) => [server, method]))).toStrictEqual({
      'pricing:quote/0': 'pricing.quote',
      'math:one/0': undefined,
    })
  })

  it('fills the charts with the history of the nodes when it opens', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name })
    const c = await cluster.start('c', { connectTo: a.name })
    await Promise.all([a.ready({ nodes: 2 }), b.ready({ nodes: 2 })])
    await using first = openObservatory(a)
    await answers(first, 'b', 'c')
    await shows(first, () => first.section('charts').nodes.some((it) => it.node === b.name && it.series.memory))
    await using later = openObservatory(c)
    await answers(later, 'b')
    const chart = await shows(later, () => later.section('charts').nodes.find((it) => it.node === b.name))
    expect(chart.series.memory?.filter((it) => it !== null).length).toBeGreaterThan(0)
    expect(later.section('charts').times).toHaveLength(chart.series.memory?.length ?? 0)
  }, 30_000)

  it('shows the TLS details of links, and the certificates', async () => {
    using authority = new Authority()
    await using cluster = await Cluster.create()
    const tls = { ...authority.issue({ from: -30 }), ca: authority.ca }
    const a = await cluster.start('a', { tls })
    const b = await cluster.start('b', { tls, connectTo: a.name })
    await a.ready()
    await using observatory = openObservatory(a)
    await answers(observatory, 'b')
    const links = observatory.section('links').links.filter(({ state }) => state === 'connected')
    expect(links.map(({ from, to, tls }) => [from, to, tls?.protocol])).toEqual([
      [a.name, b.name, 'TLSv1.3'],
      [b.name, a.name, 'TLSv1.3'],
    ])
    expect(findNode(observatory, 'b')).toMatchObject({ listening: [{ ...b.listening, tls: true }] })
    const own = findNode(observatory, 'b')?.certificates.find((it) => it.of === 'own' && it.subject === 'CN=node')
    expect(own?.expires).toBe(b.certificates().find((it) => it.subject === 'CN=node')?.expires)
    expect(observatory.section('overview').verdict.text).toMatch(/certificate.* expires? soon: /)
  })

  it('runs actions on its node and on others that allow it, and records who requested them', async () => {
    await using cluster = await Cluster.create()
    const topologies = { app: { strategy: () => [] } }
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: a.name, topologies, observable: { actions: true } })
    const c = await cluster.start('c', { connectTo: a.name, topologies })
    await Promise.all([a.ready({ nodes: 2 }), b.ready({ nodes: 2 })])
    await using observatory = openObservatory(a, { actions: true })
    await answers(observatory, 'b', 'c')
    expect(await observatory.act({ action: 'ping', peer: b.name })).toMatchObject({ ok: true, code: null })
    const paused = await observatory.act({ action: 'pause', node: b.name, topology: 'app' }, 'Ann')
    expect(paused).toEqual({ ok: true, text: 'app is paused', code: null })
    expect(b.topology('app').state).toBe('paused')
    expect(await observatory.act({ action: 'pause', node: c.name, topology: 'app' })).toMatchObject({
      ok: false,
      code: 'ERR_OBSERVE_REFUSED',
    })
    expect(c.topology('app').state).toBe('running')
    expect(await observatory.act({ action: 'disconnect', peer: c.name })).toMatchObject({ ok: true })
    expect(a.nodes()).toEqual([b.name])
    expect(await observatory.act({ action: 'connect', peer: 'nobody@127.0.0.1' })).toMatchObject({ ok: false })
    const actions = await shows(observatory, () => {
      const texts = observatory
        .since(0)
        .filter((it) => it.kind === 'action')
        .map(({ text }) => text)
      return texts.includes(`Ann at ${a.name}: pause app`) && texts
    })
    expect(actions).toContain(`Ann: pause app on ${b.name}`)
    await expect(observatory.act({ action: 'ping', peer: 3 } as never)).rejects.toMatchObject({ option: 'peer' })
    await expect(observatory.act({ action: 'kill' } as never)).rejects.toMatchObject({ option: 'action' })
    await using looking = openObservatory(a, { tail: false })
    await expect(looking.act({ action: 'ping', peer: b.name })).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    expect(() => looking.tail('x', 'y', () => {})).toThrow('disabled')
  })

  it('masks redacted fields in a tail', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const pubsub = a.pubsub('App')
    await using observatory = openObservatory(a)
    redactedFields.set('Elixir.Login', new Set(['password']))
    const texts: string[] = []
    observatory.tail('App', 'logins', ({ text }) => texts.push(text))

    pubsub.broadcast('logins', { __struct__: atom('Elixir.Login'), password: 'hunter2' })
    expect(texts).toEqual([expect.stringContaining('**redacted**')])
    expect(texts.join()).not.toContain('hunter2')
  })

  it('tails a topic: messages are printed, truncated, and limited to fifty a second', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const pubsub = a.pubsub('App')
    await using observatory = openObservatory(a)
    const messages: TailMessage[] = []
    const stop = observatory.tail('App', 'sensor:*', (message) => messages.push(message))
    pubsub.broadcast('sensor:1', tuple(atom('temperature'), 21.5))
    pubsub.broadcast('other', 1)
    pubsub.broadcast('sensor:2', 'x'.repeat(1_000_000))
    expect(messages).toMatchObject([
      { topic: 'sensor:1', node: a.name, text: '{temperature,21.5}', cut: false, skipped: 0 },
      { topic: 'sensor:2', cut: true },
    ])
    expect(messages[1]?.text.length).toBeLessThanOrEqual(2000)
    for (let i = 0; i < 1000; i++) pubsub.broadcast('sensor:1', i)
    expect(messages.length).toBeLessThanOrEqual(100)
    stop()
    expect(pubsub.stats.subscriptions).toBe(0)
    expect(() => observatory.tail('Nobody', 'x', () => {})).toThrow('the name of a pub/sub')
    const stops = Array.from({ length: 50 }, () => observatory.tail('App', 't', () => {}))
    expect(() => observatory.tail('App', 't', () => {})).toThrow('50 tails')
    for (const it of stops) it()
    observatory.tail('App', 't', () => {})
    await observatory.close()
    expect(pubsub.stats.subscriptions).toBe(0)
  })

  it('leaves nothing behind when it closes, and closes with its node', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const observatory = openObservatory(a)
    const all = updates(observatory)
    await Promise.all([observatory.close(), observatory.close()])
    const seen = all.length
    await cluster.start('b', { connectTo: a.name })
    await a.ready()
    expect(all).toHaveLength(seen)
    const open = openObservatory(a)
    await a.close()
    expect(() => open.tail('x', 'y', () => {})).toThrow('is closed')
    expect(() => openObservatory(a)).toThrow('is closed')
  })

  it('explains invalid arguments', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    await using observatory = openObservatory(a)
    await expect(observatory.page({ list: 'names', node: 'x@y' })).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' })
    await expect(observatory.page({ list: 'keys', store: 'x' })).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' })
    await expect(observatory.page({ list: 'keys', store: 'x', node: a.name })).rejects.toMatchObject({
      option: 'store',
    })
    await expect(observatory.page({ list: 'keys' } as never)).rejects.toMatchObject({ option: 'store' })
    await expect(observatory.page({ list: 'x' } as never)).rejects.toMatchObject({ option: 'list' })
    await expect(observatory.page({ list: 'names', node: a.name, limit: 501 })).rejects.toMatchObject({
      option: 'limit',
    })
    expect(() => observatory.follow(() => {}, ['x' as never])).toThrow('sections')
    expect(() => openObservatory(a, { action: true } as never)).toThrow('did you mean actions')
  })
})
