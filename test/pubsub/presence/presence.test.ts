/** @module-tag slow */
import { once } from 'node:events'
import { inspect } from 'node:util'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { checkBroadcast, makeBroadcast } from '../../../src/pubsub/channel-broadcast.ts'
import { type Presence, Presences } from '../../../src/pubsub/presence/presence.ts'
import type { Meta } from '../../../src/pubsub/presence/present.ts'
import type { PubSub } from '../../../src/pubsub/pubsub.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeEngines } from '../../support/pubsub-engines.ts'
import { openProcess } from '../../support/scene.ts'

const NAME = 'MyApp.Presence'
const times = { broadcastPeriod: 50, maxSilentPeriods: 10, downPeriod: 20_000, anyTerms: true }

/** Metadata without `phx_ref` and `phx_ref_prev`. */
const bare = (meta: Meta | undefined): Record<string, Term> => {
  const { phx_ref: _, phx_ref_prev: __, ...rest } = meta as Record<string, Term>
  return rest
}

describeEngines('a presence', (on) => {
  let cluster: Cluster
  let node: TsunagiNode
  let pubsub: PubSub
  let presence: Presence

  beforeEach(async () => {
    cluster = await Cluster.create()
    node = await cluster.start('a')
    pubsub = node.pubsub('MyApp.PubSub', on)
    presence = pubsub.presence({ name: NAME, ...times })
  })

  afterEach(async () => {
    await cluster[Symbol.asyncDispose]()
  })

  it('reports the old metadata in diffs after an update has edited it in place', async () => {
    const watch = presence.watch('room')[Symbol.asyncIterator]()
    const handle = presence.track('room', 'ann', { tabs: ['chat'] })
    expect((await watch.next()).value).toMatchObject({ joins: [{ meta: { tabs: ['chat'] } }] })
    handle.update((meta) => {
      ;(meta as { tabs: string[] }).tabs.push('mail')
      return meta
    })

    expect((await watch.next()).value).toMatchObject({
      leaves: [{ meta: { tabs: ['chat'] } }],
      joins: [{ meta: { tabs: ['chat', 'mail'] } }],
    })
  })

  it('gives every query, listener and watch its own copy', async () => {
    const spoil = (meta: Meta | undefined) => (meta as { roles: string[] }).roles.push('admin')
    presence.on('join', ({ meta }) => spoil(meta))
    const watches = [presence.watch('room'), presence.watch('room')]
    const handle = presence.track('room', 'ada', { roles: [] })
    const reads = [
      () => handle.meta,
      () => presence.get('room', 'ada')[0],
      () => presence.list('room').get('ada')?.[0],
      () => presence.present('room')[0]?.meta,
    ]
    for (const read of [...reads, ...reads]) expect(spoil(read())).toBe(1)
    for (const watch of watches) expect(spoil((await watch.next()).value.joins[0].meta)).toBe(1)
  })

  it('finds and lists a key by its text', () => {
    for (const key of [42, '42', 42n, atom('42')]) presence.track('room', key)
    expect([presence.get('room', '42').length, presence.get('room', 42).length]).toEqual([4, 4])
    expect([...presence.list('room').keys()]).toEqual(['42'])
    expect(presence.present('room')[0]?.key).toBe(42)
  })

  it('keeps the metadata if an update edits it and then throws', () => {
    const handle = presence.track('room', 'ann', { status: 'online' })
    const edit = (meta: Meta): never => {
      Object.assign(meta, { status: 'away' })
      throw new Error('undecided')
    }
    expect(() => handle.update(edit)).toThrow('undecided')
    expect(presence.get('room', 'ann').map(bare)).toEqual([{ status: 'online' }])
  })

  it('lists entries until they are untracked', () => {
    const phone = presence.track('room', 'ann', { device: 'phone' })
    const tablet = presence.track('room', 'ann', { device: 'tablet' })
    presence.track('room', 'bob')
    presence.track('other', 'cid')
    expect([...presence.list('room').keys()]).toEqual(['ann', 'bob'])
    expect(presence.list('room').get('ann')?.map(bare)).toEqual([{ device: 'phone' }, { device: 'tablet' }])
    expect(presence.get('room', 'bob').map(bare)).toEqual([{}])
    expect(presence.get('room', 'nobody')).toEqual([])
    expect(presence.topics().sort()).toEqual(['other', 'room'])
    expect(presence.present('other')).toMatchObject([{ topic: 'other', key: 'cid', node: node.name }])
    expect(phone.meta).toEqual({ device: 'phone', phx_ref: phone.ref })
    expect(phone.ref).toMatch(/^[\w-]{16}$/)
    expect(phone.pid.equals(tablet.pid)).toBe(false)
    phone.untrack()
    phone.untrack()
    expect([phone.closed, phone.meta, phone.ref]).toEqual([true, undefined, undefined])
    expect(presence.list('room').get('ann')).toHaveLength(1)
    expect(presence.size).toBe(3)
  })

  it('returns entries that are plain data', async () => {
    const watch = presence.watch('room')
    const { pid, meta } = presence.track('room', 'ann', { device: 'phone' })
    const data = { topic: 'room', key: 'ann', meta, node: node.name }
    for (const entry of [presence.present('room')[0], (await watch.next()).value.joins[0]]) {
      expect({ ...entry }).toStrictEqual({ ...data, pid })
      expect(JSON.parse(JSON.stringify(entry))).toEqual({ ...data, pid: `${pid}` })
      expect(structuredClone(entry)).toMatchObject(data)
      expect(inspect(entry)).toContain('phone')
      expect(pubsub.broadcast('entries', entry)).toBe(true)
    }
  })

  it('gives each update a new reference, and keeps the previous one', () => {
    const handle = presence.track('room', 'ann', { n: 1, phx_ref: 'mine' })
    const first = handle.ref
    expect(handle.update({ n: 2 })).toBe(true)
    expect(handle.meta).toEqual({ n: 2, phx_ref: handle.ref, phx_ref_prev: first })
    const second = handle.ref
    expect(handle.update((meta) => ({ ...meta, more: true }))).toBe(true)
    expect(handle.meta).toEqual({ n: 2, more: true, phx_ref: handle.ref, phx_ref_prev: second })
    handle.untrack()
    expect(handle.update({ n: 3 })).toBe(false)
    expect(presence.size).toBe(0)
  })

  it('accepts a function as an update that changes entries itself', () => {
    const handle = presence.track('room', 'ann', { n: 1 })
    handle.update((meta) => {
      handle.update({ n: 2 })
      return { ...meta, n: 3 }
    })
    expect(bare(handle.meta)).toEqual({ n: 3 })
    handle.update((meta) => {
      handle.untrack()
      return meta
    })
    expect(handle.closed).toBe(true)
    expect(presence.size).toBe(0)
  })

  it('removes the entries of a process when it exits', async () => {
    const process = await openProcess(node)
    const handles = ['x', 'y'].map((topic) => presence.track(topic, 'k', {}, { pid: process }))
    expect(() => presence.track('x', 'k', {}, { pid: process.pid })).toThrow(/does not already have/)
    presence.track('x', 'other', {}, { pid: process })
    const left = once(presence, 'leave')
    node.exit(process.pid, atom('kill'))
    await left
    expect(handles.map(({ closed }) => closed)).toEqual([true, true])
    expect(presence.size).toBe(0)
    const late = presence.track('x', 'k', {}, { pid: process })
    if (!late.closed) await once(presence, 'leave')
    expect(presence.size).toBe(0)
  })

  it('removes all entries of a process at once', async () => {
    const process = await openProcess(node)
    presence.track('x', 'k', {}, { pid: process })
    presence.track('y', 'k', {}, { pid: process })
    presence.track('x', 'k')
    expect(presence.untrack(process)).toBe(2)
    expect(presence.untrack(process)).toBe(0)
    expect(presence.size).toBe(1)
  })

  it('finds keys of any type', () => {
    for (const key of ['text', 7, 7n, atom('a'), tuple(atom('user'), 1), [1, 2], new Map([['k', 1]])]) {
      const handle = presence.track('room', key, {})
      expect(presence.get('room', key)).toHaveLength(1)
      handle.untrack()
    }
    presence.track('room', tuple(1, 2), { n: 1 })
    presence.track('room', tuple(1, 2), { n: 2 })
    expect([...presence.list('room').values()].map((metas) => metas.length)).toEqual([2])
  })

  it('copies the metadata', () => {
    const meta = { list: [1], deep: { n: 1 } }
    const handle = presence.track('room', 'k', meta)
    meta.list.push(2)
    meta.deep.n = 2
    expect(bare(handle.meta)).toEqual({ list: [1], deep: { n: 1 } })
    expect(() => presence.track('room', 'k', { bad: (() => {}) as unknown as Term })).toThrow(/bad/)
    expect(() => handle.update([1] as unknown as Meta)).toThrow(/meta/)
    expect(presence.size).toBe(1)
  })

  it('emits joins and leaves in order, even if a listener makes changes', async () => {
    const events: string[] = []
    presence.on('join', ({ key, meta }) => {
      events.push(`+${key} ${(meta as { n: number }).n}`)
      if (key === 'ann') presence.track('room', 'follower', { n: 0 })
    })
    presence.on('leave', ({ key, meta }) => void events.push(`-${key} ${(meta as { n: number }).n}`))
    presence.on('diff', ({ topic, joins, leaves }) => void events.push(`${topic} ${joins.length} ${leaves.length}`))
    const handle = presence.track('room', 'ann', { n: 1 })
    handle.update({ n: 2 })
    handle.untrack()
    expect(events).toEqual([
      '+ann 1',
      'room 1 0',
      '+follower 0',
      'room 1 0',
      '-ann 1',
      '+ann 2',
      'room 1 1',
      '+follower 0',
      'room 1 0',
      '-ann 2',
      'room 0 1',
    ])
  })

  it('can be watched for each topic', async () => {
    presence.track('room', 'early')
    const watch = presence.watch('room', { capacity: 3 })
    expect(watch.present.map(({ key }) => key)).toEqual(['early'])
    const handle = presence.track('room', 'ann')
    presence.track('other', 'bob')
    expect((await watch.next()).value).toMatchObject({ topic: 'room', joins: [{ key: 'ann' }], leaves: [] })
    handle.update({ n: 1 })
    handle.untrack()
    presence.track('room', 'cid')
    expect((await watch.next()).value).toMatchObject({ joins: [{ key: 'ann' }], leaves: [{ key: 'ann' }] })
    expect((await watch.next()).value).toMatchObject({ joins: [], leaves: [{ key: 'ann' }] })
    const controller = new AbortController()
    const aborted = presence.watch('room', { signal: controller.signal })
    controller.abort()
    expect(await aborted.next()).toEqual({ value: undefined, done: true })
    const rest = watch.next()
    expect((await rest).value).toMatchObject({ joins: [{ key: 'cid' }] })
    presence.close()
    expect(await watch.next()).toEqual({ value: undefined, done: true })
    expect(presence.listenerCount('diff')).toBe(0)
  })

  it('broadcasts diffs to local subscribers of the topic, with string keys', async () => {
    const messages: Term[] = []
    pubsub.subscribe('room', { onMessage: (message) => messages.push(message) })
    const handle = presence.track('room', 7, { n: 1 })
    presence.track('room', tuple(atom('user'), 1))
    expect(messages).toMatchObject([
      {
        __struct__: atom('Elixir.Phoenix.Socket.Broadcast'),
        topic: 'room',
        event: 'presence_diff',
        payload: { joins: new Map([['7', { metas: [handle.meta] }]]), leaves: new Map() },
      },
      { payload: { joins: new Map([['{user,1}', { metas: [expect.anything()] }]]) } },
    ])
  })

  it('is the same on all nodes, and synced immediately', async () => {
    for (let i = 0; i < 20; i++) presence.track('room', i, { i })
    const other = await cluster.start('b', { connectTo: [node.name] })
    const there = other.pubsub('MyApp.PubSub', on).presence({ name: `Elixir.${NAME}`, ...times })
    await there.ready()
    expect([...there.list('room').keys()]).toHaveLength(20)
    expect(there.nodes()).toEqual([{ name: node.name, up: true, synced: true }])
    const joined = once(presence, 'join')
    there.track('room', 'there', { bytes: Uint8Array.of(255), float: 1.5 })
    const [present] = await joined
    expect(bare(present.meta)).toEqual({ bytes: Uint8Array.of(255), float: 1.5 })
    expect([present.key, present.node, present.pid.node]).toEqual(['there', other.name, other.name])
    const gone = once(presence, 'nodegone')
    there.close({ permdown: true })
    await gone
    expect(presence.list('room').size).toBe(20)
  })

  it('decodes with its own options', async () => {
    const exact = pubsub.presence({ name: 'exact', maps: 'map' })
    const handle = exact.track('room', 'k', { n: 1 })
    expect((handle.meta as Map<Term, Term>).get(atom('n'))).toBe(1)
    const strings = node.pubsub('Strings', { keys: 'strings' }).presence({ name: 'strings', maps: 'object' })
    const other = strings.track('room', 'k', { n: 1 })
    other.update((meta) => ({ ...meta, m: 2 }))
    expect(bare(other.meta)).toEqual({ n: 1, m: 2 })
  })

  it('returns the stored term if its options cannot represent it', async () => {
    const odd = pubsub.presence({ name: 'odd', maps: 'object', ...times })
    const joined = once(odd, 'diff')
    const handle = odd.track('room', 'k', new Map([[tuple(1, 2), 1]]))
    const [{ joins }] = await joined
    expect(joins[0].meta).toBeInstanceOf(Map)
    expect(odd.get('room', 'k')).toEqual([
      new Map<Term, Term>([
        [tuple(1, 2), 1],
        [atom('phx_ref'), handle.ref],
      ]),
    ])
  })

  it('emits an event and continues when its pub/sub refuses a message', async () => {
    const failing = Object.create(pubsub, {
      broadcastFrom: {
        value: () => {
          throw new Error('too much')
        },
      },
      subscribe: { value: pubsub.subscribe.bind(pubsub) },
      nodes: { value: () => [] },
      on: { value: () => pubsub },
      localBroadcast: { value: () => {} },
      closed: { value: false },
    })
    const host = { pubsub: failing, node, terms: {}, hasSubscribers: () => false }
    const broken = new Presences(host).get({ name: 'broken', ...times })
    broken.track('room', 'k')
    const [error] = await once(broken, 'send-failed')
    expect(error).toMatchObject({ message: 'too much' })
    broken.track('room', 'l')
    await once(broken, 'send-failed')
    expect(cluster.lines('warn', 'cannot send to')).toHaveLength(1)
    expect(broken.list('room').size).toBe(2)
    broken.close()
  })

  it('omits undefined from metadata, as JSON does', () => {
    const { meta } = pubsub
      .presence({ name: 'json' })
      .track('room', 'k', { a: undefined, b: [undefined, { c: undefined }] })
    expect(bare(meta)).toStrictEqual({ b: [null, {}] })
  })

  it('accepts calendar structs as a channel does, and other structs only with anyTerms', () => {
    const careful = pubsub.presence({ name: 'json' })
    const time = {
      __struct__: atom('Elixir.Time'),
      calendar: atom('Elixir.Calendar.ISO'),
      hour: 1,
      minute: 2,
      second: 3,
      microsecond: tuple(0, 0),
    }

    const broadcast = (value: Term) => checkBroadcast(makeBroadcast({ topic: 'room', event: 'e', payload: { value } }))

    const safe = [time, { nil: 1, true: 2 }, new Date(0)] as Term
    broadcast(safe)
    careful.track('room', 'k', { safe })
    const handle = careful.track('room', 'k', { value: Number.NaN })
    for (const value of [{ __struct__: atom('Elixir.Decimal'), sign: 1, coef: 1, exp: 0 }, { __struct__: true }]) {
      expect(() => broadcast(value)).toThrow(/\.value/)
      expect(() => careful.track('room', 'k', { value })).toThrow(/meta\.value.*anyTerms|anyTerms.*meta\.value/)
      expect(() => handle.update(value)).toThrow(/struct/)
      expect(bare(presence.track('room', 'k', { value }).meta)).toEqual({ value })
    }
    expect(bare(handle.meta)).toEqual({ value: Number.NaN })
    expect(() => broadcast({ ...time, calendar: null })).toThrow(/\.value/)
  })

  it('rejects entries that would crash a Phoenix.Presence, unless anyTerms is set', () => {
    const careful = pubsub.presence({ name: 'careful' })
    for (const key of ['text', 1, 2n, 1.5, atom('a'), true, null]) careful.track('room', key).untrack()
    for (const key of [tuple(1), [1], Uint8Array.of(1), new Map()]) {
      expect(() => careful.track('room', key)).toThrow(/^key: expected a string, a number or an atom/)
    }
    const handle = careful.track('room', 'k', { n: 1, deep: { list: ['a', null, atom('b')] } })
    expect(() => careful.track('room', 'l', { deep: [1, tuple(1)] })).toThrow(/meta\.deep\[1\]/)
    expect(() => careful.track('room', 'l', { pid: handle.pid })).toThrow(/meta\.pid/)
    expect(() => careful.track('room', 'm', { deep: { bytes: Uint8Array.of(255) } })).toThrow(/meta\.deep\.bytes/)
    expect(() => handle.update(new Map([[tuple(1), 1]]))).toThrow(/meta/)
    expect(bare(handle.meta)).toMatchObject({ n: 1 })
    expect(presence.track('room', tuple(1), { bytes: Uint8Array.of(255) }).closed).toBe(false)
  })

  it('is one object per name, and rejects different options for it', () => {
    expect(pubsub.presence({ name: NAME, ...times })).toBe(presence)
    expect(() => pubsub.presence({ name: NAME, ...times, poolSize: 2 })).toThrow(/^poolSize: expected the same options/)
    expect(pubsub.presence({ name: 'lower' }).name).toBe('lower')
    expect(pubsub.presence({ name: atom('Upper') }).name).toBe('Upper')
    const bad: [object, RegExp][] = [
      [{}, /name/],
      [{ name: '' }, /name/],
      [{ name: 'x', poolSize: 0 }, /poolSize/],
      [{ name: 'x', downPeriod: 10 }, /downPeriod: expected at least twice/],
      [{ name: 'x', permdownPeriod: 20_000 }, /permdownPeriod: expected more than/],
      [{ name: 'x', maxDeltaSizes: [] }, /maxDeltaSizes/],
      [{ name: 'x', pool: 1 }, /pool: there is no such option/],
    ]
    for (const [options, message] of bad) expect(() => pubsub.presence(options as { name: string })).toThrow(message)
    expect(() => presence.track('\ud800', 'k')).toThrow(/topic/)
    expect(() => presence.list(5 as never)).toThrow(/topic/)
    expect(() => pubsub.presence(undefined as never)).toThrow(/^options: expected/)
  })

  it('rejects a key that cannot be encoded', async () => {
    const other = await cluster.start('b', { connectTo: node.name })
    const there = other.pubsub('MyApp.PubSub', on).presence({ name: NAME, ...times })
    for (const key of [() => {}, Number.NaN, Symbol('key'), [() => {}], undefined]) {
      expect(() => presence.track('room', key as never)).toThrow(
        expect.objectContaining({ code: expect.stringMatching(/^ERR_(ENCODE|INVALID_OPTION)$/) }),
      )
    }
    expect(presence.size).toBe(0)
    const joined = once(there, 'join')
    presence.track('room', 'ann')
    expect(await joined).toMatchObject([{ key: 'ann' }])
  })

  it('is rejected on a pub/sub with publishOnly, and cleans up', async () => {
    const publisher = node.pubsub('Publisher', { publishOnly: true })
    const before = node.counts
    expect(() => publisher.presence({ name: NAME })).toThrow(expect.objectContaining({ code: 'ERR_UNSUPPORTED' }))
    expect(node.counts).toEqual(before)
  })

  it('limits the number of entries in all shards together', () => {
    const small = pubsub.presence({ name: 'small', maxEntries: 2, poolSize: 8 })
    small.track('red', 1)
    small.track('green', 2)
    expect(() => small.track('blue', 3)).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
  })

  it('closes its handles when it, its pub/sub or its node is closed, and tracks nothing more', async () => {
    const handle = presence.track('room', 'k')
    const closed = once(presence, 'closed')
    const waiting = presence.ready()
    const refused = expect(waiting).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    await pubsub.close()
    await closed
    await refused
    expect([presence.closed, handle.closed, handle.update({})]).toEqual([true, true, false])
    expect(() => presence.track('room', 'k')).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
    expect(() => pubsub.presence({ name: NAME })).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
    await expect(presence.ready()).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    presence.close()
    const again = node.pubsub('MyApp.PubSub', on).presence({ name: NAME })
    await expect(again.ready({ timeout: 1 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    expect(again.track('room', 'k').closed).toBe(false)
  })
})
