/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { KeyvTsunagi } from '../../../src/adapters/keyv.ts'
import { atom, tuple } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Store } from '../../../src/store/store.ts'
import type { StoreOptions } from '../../../src/store/store-options.ts'
import { Stage } from './stage.ts'
import { Visits } from './visits.ts'

const WAIT = { timeout: 30_000 }
const TIMES = { heartbeat: 100, lease: 1000 }

const large = (text: string): string => text.padEnd(1000, '.')

/** A store with members, and a node that keeps only what it uses. */
class Cluster implements AsyncDisposable {
  readonly stage = new Stage()
  readonly visits = new Visits()
  readonly members: { node: TsunagiNode; store: Store }[] = []
  readerOptions!: StoreOptions
  reader!: Store
  node!: TsunagiNode

  static async start(count: number, options: StoreOptions = {}): Promise<Cluster> {
    const cluster = new Cluster()
    const { members, stage, visits } = cluster
    const names = ['a', 'b', 'c'].slice(0, count).map((name) => `${name}@127.0.0.1`)
    for (const name of names) {
      const node = await stage.node(name.slice(0, 1))
      members.push({ node, store: node.store({ ...TIMES, members: names, ...options }) })
    }
    cluster.node = await stage.node('reader')
    cluster.readerOptions = { ...TIMES, members: names, keep: 'used', engine: visits.engine, ...options }
    cluster.reader = cluster.node.store(cluster.readerOptions)
    await Promise.all([...members.map(({ store }) => store), cluster.reader].map((store) => store.ready(WAIT)))
    return cluster
  }

  get loader() {
    const loader = this.members.find(({ node }) => node.name === this.reader.status.loader)
    if (loader === undefined) throw new Error('no loader')
    return loader
  }

  /** Writes values, and waits until the reader has dropped them. */
  async dropped(values: Record<string, string>): Promise<void> {
    await this.reader.putMany(Object.entries(values))
    this.visits.pass()
    for (const key of Object.keys(values)) expect([key, this.reader.peek(key)]).toEqual([key, undefined])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stage[Symbol.asyncDispose]()
  }
}

describe("a node with keep: 'used'", () => {
  it('drops what it does not read, and fetches it again', async () => {
    await using cluster = await Cluster.start(1)
    const { reader, visits } = cluster
    const before = reader.status
    await reader.put('short', 'x')
    await cluster.dropped({ k: large('first'), l: large('second') })
    expect([reader.has('k'), reader.entry('k'), reader.peek('short')]).toEqual([true, undefined, 'x'])
    expect([...reader.keys()]).toEqual(['short', 'k', 'l'])
    expect([...reader.entries()].map(([key]) => key)).toEqual(['short'])
    const sizesOn = async (store: typeof reader) => (await store.findKeys()).keys.map(({ bytes }) => bytes)
    expect(await sizesOn(reader)).toEqual(await sizesOn(cluster.loader.store))
    const { bytes, size } = cluster.loader.store.status
    expect(reader.status).toMatchObject({ bytes, size })
    expect(size).toBe(before.size + 3)

    expect(await reader.get('k')).toBe(large('first'))
    expect([reader.peek('k'), reader.entry('k')?.value]).toEqual([large('first'), large('first')])
    expect(await reader.getMany(['l', 'k', 'none', 'l'])).toEqual([
      large('second'),
      large('first'),
      undefined,
      large('second'),
    ])
    visits.pass()
    expect(reader.peek('k')).toBeUndefined()
    expect(await reader.get('k', () => 'computed')).toBe(large('first'))
    expect(reader.stats).toMatchObject({ hits: 5, misses: 1, computed: 0 })
  })

  it('keeps values that were recently read or written', async () => {
    await using cluster = await Cluster.start(1)
    const { reader, visits } = cluster
    await cluster.loader.store.put('k', large('v'))
    await reader.put('written', large('v'))
    expect(reader.peek('written')).toBe(large('v'))
    for (let i = 0; i < 3; i++) {
      expect(reader.peek('written')).toBe(large('v'))
      visits.pass()
      expect(await reader.get('written')).toBe(large('v'))
    }
  })

  it('updates, increments and computes values that it has dropped', async () => {
    await using cluster = await Cluster.start(1)
    const { reader } = cluster
    await cluster.dropped({ k: large('a'), l: large('b') })
    const changed = await Promise.all(
      ['1', '2'].map((more) => reader.update<string>('k', (value = 'none') => value + more)),
    )
    expect(changed.map(({ value }) => value.slice(1000))).toEqual(['1', '12'])
    await expect(reader.increment('l')).rejects.toMatchObject({ code: 'ERR_NOT_INTEGER' })
    await cluster.dropped({ k: large('stale') })
    await reader.put('k', large('stale'), { ttl: 0, stale: 60_000 })
    cluster.visits.pass()
    expect(await reader.get('k', () => large('fresh'))).toBe(large('stale'))
    await expect.poll(() => cluster.loader.store.peek('k')).toBe(large('fresh'))
  })

  it('gives watchers every value', async () => {
    await using cluster = await Cluster.start(1)
    const { reader, visits } = cluster
    await cluster.dropped({ a: large('a1'), b: large('b1'), c: large('c1') })
    const watch = reader.watch<string>()
    const next = async () => {
      const { value } = await watch.next()
      return value?.type === 'put' ? [value.key, value.value.replaceAll('.', ''), value.cause] : value?.type
    }
    expect(await next()).toEqual(['a', 'a1', 'snapshot'])
    // Both are requested at once, and the second value is written meanwhile.
    const two = [next(), next(), next()]
    await cluster.loader.store.put('c', large('c2'))
    expect(await Promise.all(two)).toEqual([['b', 'b1', 'snapshot'], ['c', 'c2', 'put'], 'synced'])
    await reader.putMany([
      ['a', large('a2')],
      ['b', large('b2')],
    ])
    visits.pass()
    expect([await next(), await next()]).toEqual([
      ['a', 'a2', 'put'],
      ['b', 'b2', 'put'],
    ])
    await reader.put('d', large('d'))
    visits.pass()
    const last = [next(), next()]
    await watch.return()
    expect(await Promise.all(last)).toEqual([undefined, undefined])
  })

  it('serves Keyv', async () => {
    const json = { binaries: 'string', maps: 'object', floats: 'number', keys: 'strings' } as const
    await using cluster = await Cluster.start(1, { name: 'keyv', ...json })
    const cache = new KeyvTsunagi(cluster.node, cluster.readerOptions)
    await cluster.dropped({ k: large('v'), l: large('w') })
    expect([await cache.get('k'), await cache.getMany(['l', 'none'])]).toEqual([large('v'), [large('w'), undefined]])
    cluster.visits.pass()
    const found: unknown[] = []
    for await (const entry of cache.iterator()) found.push(entry)
    expect(found).toEqual([
      ['k', large('v')],
      ['l', large('w')],
    ])
  })

  it('answers Elixir and Erlang', async () => {
    await using cluster = await Cluster.start(1, { atoms: 'strings' })
    await cluster.dropped({ k: large('v'), l: large('w') })
    const name = { name: 'tsunagi_store', node: cluster.node.name }
    const { node } = cluster.loader
    expect(await node.call(name, tuple(atom('get'), 'k'))).toEqual(tuple(atom('ok'), large('v')))
    expect(await node.call(name, tuple(atom('entry'), 'l'))).toMatchObject([atom('ok'), large('w'), expect.any(String)])
    expect(await node.rpc(cluster.node.name, 'tsunagi_store', 'get', ['none'])).toBe(atom('error'))
  })

  it('keeps reading while the loader leaves and another member takes over', async () => {
    await using cluster = await Cluster.start(3)
    const { loader, reader } = cluster
    const values = Object.fromEntries(Array.from({ length: 500 }, (_, i) => [`k${i}`, large(`v${i}`)]))
    await cluster.dropped(values)
    const reads = Promise.all(Object.keys(values).map((key) => reader.get(key)))
    const left = loader.node.close()
    expect(await reads).toEqual(Object.values(values))
    await left
    cluster.visits.pass()
    expect(await reader.get('k1')).toBe(values.k1)
  })

  it('requests large values one at a time', async () => {
    // On a busy machine, sending these values outlasts a short lease, and they are then sent again.
    await using cluster = await Cluster.start(1, { lease: 20_000 })
    const { reader } = cluster
    const values = Object.fromEntries([...'abcd'].map((key) => [key, key.repeat(5_000_000)]))
    await cluster.dropped(values)
    const read = await reader.getMany(Object.keys(values))
    expect(read.map((value, i) => value === Object.values(values)[i])).toEqual([true, true, true, true])
  })

  it('reports that no member is connected, keeps its values, and reads again when a member returns', async () => {
    await using cluster = await Cluster.start(1)
    const { loader, node, reader, visits } = cluster
    await cluster.dropped({ gone: large('gone') })
    await reader.put('here', large('here'))
    await node.disconnect(loader.node.name)
    await expect.poll(() => reader.status.loader).toBeUndefined()
    visits.pass()
    expect(reader.peek('here')).toBe(large('here'))
    const never = () => 'computed'
    await expect(reader.get('gone', never, { timeout: 50 })).rejects.toMatchObject({
      code: 'ERR_NO_QUORUM',
      message: 'the store tsunagi_store did not get the value of gone within 50 ms: none of its members is connected',
    })
    const update = reader.update<string>('gone', (value) => `${value}`, { timeout: 50 })
    await expect(update).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
    const controller = new AbortController()
    const aborted = reader.get('gone', never, { signal: controller.signal })
    controller.abort(new Error('enough'))
    await expect(aborted).rejects.toThrow('enough')

    const read = reader.get('gone')
    await node.connect(loader.node.name)
    expect(await read).toBe(large('gone'))
  })

  it('rejects reads when its store closes', async () => {
    await using cluster = await Cluster.start(1)
    const { loader, node, reader } = cluster
    await cluster.dropped({ k: large('v') })
    await node.disconnect(loader.node.name)
    const read = reader.get('k')
    const watched = reader.watch().next()
    await Promise.all([expect(read).rejects.toMatchObject({ code: 'ERR_CLOSED' }), reader.close()])
    expect(await watched).toEqual({ value: undefined, done: true })
  })

  it('detects that a value was replaced or deleted during the request', async () => {
    await using cluster = await Cluster.start(1)
    const { loader, reader } = cluster
    for (let i = 0; i < 50; i++) {
      await cluster.dropped({ k: large('old'), l: large('old') })
      // The requests and the changes cross.
      const changed = Promise.all([loader.store.put('k', large(`new${i}`)), loader.store.delete('l')])
      const read = await reader.getMany(['k', 'l'])
      expect([large('old'), large(`new${i}`)]).toContain(read[0])
      expect([large('old'), undefined]).toContain(read[1])
      await changed
      await expect.poll(() => reader.get('k')).toBe(large(`new${i}`))
      await expect.poll(() => reader.get('l')).toBeUndefined()
    }
  })

  it('keeps distributed functions, and supports locks', async () => {
    const functions = { from: ['a@127.0.0.1', 'reader@127.0.0.1'] }
    await using cluster = await Cluster.start(1, { functions })
    const { loader, reader, visits } = cluster
    await loader.store.define('add', `(a, b) => a + b // ${'x'.repeat(1000)}`)
    await expect.poll(() => reader.functions.list().length).toBe(1)
    visits.pass()
    expect(await reader.run('add', [1, 4])).toBe(5)
    const order: string[] = []
    const hold = (store: Store, name: string) =>
      store.lock('x', () => {
        order.push(name)
        visits.pass()
      })
    await Promise.all([hold(reader, 'reader'), hold(loader.store, 'loader'), hold(reader, 'reader')])
    expect(order.sort()).toEqual(['loader', 'reader', 'reader'])
  })
})

describe("the keep: 'used' option", () => {
  it.each<[string, StoreOptions, RegExp]>([
    ['without members', {}, /requires the `members` option/],
    ['on a member', { members: ['a@127.0.0.1', 'b@127.0.0.1'] }, /requires the `members` option.*not this node/],
    ['with a directory', { members: ['b@127.0.0.1'], directory: '/nowhere' }, /`directory`/],
  ])('is refused %s', async (_title, options, message) => {
    await using stage = new Stage()
    const node = await stage.node('a')
    expect(() => node.store({ keep: 'used', ...options })).toThrow(message)
    expect(() => node.store({ keep: 'some' as 'used' })).toThrow(/^keep: /)
    node.store({ keep: 'all' })
  })
})
