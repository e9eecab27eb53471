import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import { Version } from '../../src/store/engine/version.ts'
import { Cluster } from '../support/cluster.ts'
import { MemoryCluster } from './memory-engine.ts'

/** A node with a store. All stores of the test share one engine. */
async function open(options: object = {}) {
  const cluster = await Cluster.create()
  const memory = new MemoryCluster()
  const node = await cluster.start('a')
  const store = node.store({ engine: memory.factory(), ...options })
  return { cluster, memory, node, store, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

describe('the values of a store', () => {
  it('can be any term, including undefined, null and false', async () => {
    await using scene = await open()
    const { store } = scene
    const values = [undefined, null, false, 0, '', [], 'text', tuple(1, 2), { a: [1] }, new Uint8Array()]
    for (const [i, value] of values.entries()) {
      await store.put(`k${i}`, value)
      expect(store.has(`k${i}`)).toBe(true)
      expect(await store.get(`k${i}`, () => expect.unreachable())).toEqual(value)
    }
    expect(store.has('other')).toBe(false)
    expect(await store.get('other')).toBeUndefined()
  })

  it('are readable on a new node as soon as it has synced', async () => {
    await using cluster = await Cluster.create()
    await (await cluster.start('a')).store().put('k', 1)
    const store = (await cluster.start('b', { connectTo: 'a@127.0.0.1' })).store()
    expect(() => store.peek('k')).toThrow('Await store.ready() first')
    expect(await store.getMany(['k', 'other'])).toEqual([1, undefined])
  })

  it('can be keyed by a string or an atom', async () => {
    await using scene = await open()
    const { store } = scene
    await store.put('a.b', 1)
    await store.put(atom('hello'), 2)
    expect(store.peek('hello')).toBe(2)
    expect([...store.keys()]).toEqual(['a.b', 'hello'])
  })

  it.each([[''], ['a\0b'], [[]], [['a', '']], [1], [undefined], ['\ud800'], ['x'.repeat(5000)], [tuple('a')]])(
    'refuse an invalid key: %j',
    async (key) => {
      await using scene = await open()
      const { store } = scene
      await expect(store.put(key as never, 1)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'key' })
      await expect(store.get(key as never)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
      expect(() => store.peek(key as never)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
    },
  )

  it('are separated by namespaces', async () => {
    await using scene = await open()
    const { store } = scene
    const users = store.namespace('users')
    await store.put('1', 'root')
    await users.put('1', 'ada')
    await users.namespace('old').put('1', 'bob')
    expect([store.peek('1'), users.peek('1'), users.namespace('old').peek('1')]).toEqual(['root', 'ada', 'bob'])
    expect([...store.keys()]).toEqual(['1'])
    expect([...users.entries()].map(([key, { value }]) => [key, value])).toEqual([['1', 'ada']])
    expect(await users.delete('1')).toBe(true)
    expect([store.has('1'), users.has('1')]).toEqual([true, false])
  })

  it('are rejected with the path to the field that cannot be encoded, and nothing is written', async () => {
    await using scene = await open()
    await expect(scene.store.put('k', { a: [() => 1] } as never)).rejects.toMatchObject({
      code: 'ERR_ENCODE',
      path: expect.anything(),
    })
    expect(scene.store.has('k')).toBe(false)
  })

  it('can be written and deleted conditionally on an expected version', async () => {
    await using scene = await open()
    const { store } = scene
    const first = await store.put('k', 1, { expected: 'absent' })
    await expect(store.put('k', 2, { expected: 'absent' })).rejects.toMatchObject({
      code: 'ERR_VERSION',
      current: first,
    })
    const second = await store.put('k', 2, { expected: first })
    expect(second.compare(first)).toBeGreaterThan(0)
    await expect(store.delete('k', { expected: first })).rejects.toMatchObject({ code: 'ERR_VERSION' })
    expect(await store.delete('k', { expected: second })).toBe(true)
    expect(await store.delete('k')).toBe(false)
    await expect(store.put('k', 1, { expected: '1.1@x' as never })).rejects.toMatchObject({ option: 'expected' })
    expect(Version.parse(first.toString())?.equals(first)).toBe(true)
  })

  it('do not lose concurrent updates', async () => {
    await using scene = await open()
    const { store } = scene
    const updates = Array.from({ length: 20 }, () =>
      store.update<number>('n', async (n = 0) => {
        await setImmediate()
        return n + 1
      }),
    )
    await Promise.all(updates)
    expect(store.peek('n')).toBe(20)
  })

  it('can be written and deleted in one batch', async () => {
    await using scene = await open()
    const { store } = scene
    await store.putMany([
      ['a', 1],
      ['b', 2],
    ])
    const changes: string[] = []
    store.on('change', ({ key, version }) => changes.push(`${key} ${version}`))
    const version = await store.write({ put: [['c', 3, { ttl: 60_000 }]], delete: ['a', 'none'] })
    expect([...store.keys()].sort()).toEqual(['b', 'c'])
    expect(changes.sort()).toEqual([`a ${version}`, `c ${version}`])
    expect(store.entry('c')?.expiresAt).toBeGreaterThan(Date.now())
    expect(await store.write({})).toBeUndefined()
    await expect(store.write({ put: [['c', 4]], deleted: ['b'] } as never)).rejects.toThrow('deleted')
  })

  it('can be written in one batch', async () => {
    await using scene = await open()
    const { store } = scene
    const seen: number[] = []
    store.on('change', () => seen.push([...store.keys()].length))
    const version = await store.putMany([
      ['a', 1],
      ['b', 2],
    ])
    expect(await store.getMany(['a', 'b', 'c'])).toEqual([1, 2, undefined])
    expect(store.entry('a')?.version).toEqual(version)
    expect(await store.putMany([])).toBeUndefined()
  })

  it('appear on exactly one page each, with an exact match for the filter on the first page', async () => {
    await using scene = await open()
    const { store } = scene
    const names = ['a-user', 'b-user', 'user', 'user-1', 'user-2', 'other']
    await store.putMany(names.map((name) => [name, 1]))
    const sorted = ['user', 'a-user', 'b-user', 'user-1', 'user-2']
    for (let limit = 1; limit <= 6; limit++) {
      const found: string[] = []
      for (;;) {
        const { keys, more } = await store.findKeys({ filter: 'user', limit, after: found.at(-1) })
        found.push(...keys.map(({ key }) => key))
        expect(more).toBe(sorted.length - found.length)
        if (more === 0) break
      }
      expect(found).toEqual(sorted)
    }
  })

  it('are counted excluding function definitions', async () => {
    await using scene = await open({ functions: { from: [] } })
    const { store } = scene
    await store.put('k', 1)
    await store.define('f', () => 1)
    expect(store.status.size).toBe(1)
    await store.functions.remove('f')
    expect(store.status.size).toBe(1)
  })

  it('can have individual lifetimes within a batch', async () => {
    await using scene = await open({ ttl: 1000, stale: 500 })
    const { store } = scene
    const expiry = (key: string) => {
      const { staleAt = Number.NaN, expiresAt = Number.NaN } = store.entry(key) ?? {}
      return expiresAt - staleAt
    }
    await store.putMany(
      [
        ['a', 1, { stale: 7 }],
        ['b', 2, { ttl: Number.POSITIVE_INFINITY }],
        ['c', 3],
      ],
      { stale: 9 },
    )
    expect(['a', 'b', 'c'].map(expiry)).toEqual([7, Number.NaN, 9])
    await expect(store.putMany([['d', 1, { tll: 5 } as never]])).rejects.toMatchObject({ option: 'tll' })
    expect(store.has('d')).toBe(false)
  })

  it('are cleared, except for concurrently written values', async () => {
    await using scene = await open()
    const { store } = scene
    await store.putMany(Array.from({ length: 2500 }, (_, i) => [`k${i}`, i]))
    await store.namespace('users').put('1', 'ada')
    const cleared = store.clear()
    await store.putMany([['k2400', 'written'], ['new', 1]]) // biome-ignore format: one line
    expect(await cleared).toBe(2500)
    expect([...store.keys()]).toEqual(['k2400', 'new'])
    expect(store.namespace('users').peek('1')).toBe('ada')
    expect(await store.deleteMany(['new', 'other'])).toBe(1)
    expect(await store.deleteMany([])).toBe(0)
    await expect(store.deleteMany('new')).rejects.toMatchObject({ option: 'keys' })
  })
})

describe('get with a computation', () => {
  it('computes a value once for all concurrent callers', async () => {
    await using scene = await open()
    const b = await scene.cluster.start('b')
    const other = b.store({ engine: scene.memory.factory() })
    const value = deferred<string>()
    let computed = 0
    const compute = () => {
      computed++
      return value.promise
    }
    const asked = [scene.store, scene.store, other, other].map((store) => store.get('k', compute))
    await setImmediate()
    value.resolve('world')
    expect(await Promise.all(asked)).toEqual(['world', 'world', 'world', 'world'])
    expect(computed).toBe(1)
    expect(scene.store.stats).toMatchObject({ hits: 0, misses: 2, computed: 1 })
    expect(await scene.store.get('k', () => expect.unreachable())).toBe('world')
  })

  it('rejects all callers if the computation throws, and stores nothing', async () => {
    await using scene = await open()
    const b = await scene.cluster.start('b')
    const other = b.store({ engine: scene.memory.factory() })
    const failure = new RangeError('too far')
    const gate = deferred()
    const compute = async () => {
      await gate.promise
      throw failure
    }
    const here = scene.store.get('k', compute)
    const too = scene.store.get('k', compute)
    const there = other.get('k', () => expect.unreachable())
    gate.resolve()
    await expect(here).rejects.toBe(failure)
    await expect(too).rejects.toBe(failure)
    await expect(there).rejects.toMatchObject({ code: 'ERR_COMPUTE', message: expect.stringContaining('too far') })
    expect(scene.store.has('k')).toBe(false)
    expect(await scene.store.get('k', () => 1)).toBe(1)
  })

  it.each([[Object.create(null)], [Symbol('x')], [null], [undefined], ['text']])(
    'rejects with what was thrown, whatever it is, and lets the next caller compute: %j',
    async (thrown) => {
      await using scene = await open()
      const { store } = scene
      expect(await store.get('k', () => Promise.reject(thrown)).catch((error) => ({ error }))).toEqual({
        error: thrown,
      })
      expect(await store.get('k', () => 1)).toBe(1)
    },
  )

  it('rejects with the path to a field that cannot be encoded, and lets the next caller compute', async () => {
    await using scene = await open()
    await expect(scene.store.get('k', () => [Symbol('x')] as never)).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    expect(await scene.store.get('k', () => 1)).toBe(1)
  })

  it('lets the next caller compute if a computation takes too long', async () => {
    await using scene = await open({ computeTimeout: 20 })
    const b = await scene.cluster.start('b')
    const other = b.store({ engine: scene.memory.factory() })
    let aborted: AbortSignal | undefined
    const hangs = scene.store.get('k', ({ signal }) => {
      aborted = signal
      return new Promise<never>(() => {})
    })
    const timedOut = expect(hangs).rejects.toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
    await expect.poll(() => aborted).toBeDefined()
    const next = other.get('k', () => 'mine')
    await timedOut
    expect(aborted?.aborted).toBe(true)
    expect(await next).toBe('mine')
  })

  it('continues while there are callers, and aborts when the last one has given up', async () => {
    await using scene = await open()
    const { store } = scene
    const [first, second] = [new AbortController(), new AbortController()]
    let signal: AbortSignal | undefined
    const compute = (context: { signal: AbortSignal }) => {
      signal = context.signal
      return new Promise<never>(() => {})
    }
    const waits = [first, second].map(({ signal }) => store.get('k', compute, { signal }))
    await expect.poll(() => signal).toBeDefined()
    first.abort(new Error('enough'))
    await expect(waits[0]).rejects.toThrow('enough')
    expect(signal?.aborted).toBe(false)
    second.abort(new Error('enough, too'))
    await expect(waits[1]).rejects.toThrow('enough, too')
    expect(signal?.aborted).toBe(true)
    expect(await store.get('k', () => 'later')).toBe('later')
  })

  it('serves a stale value immediately and recomputes it', async () => {
    await using scene = await open()
    const { store } = scene
    await store.put('k', 1, { ttl: 0, stale: 60_000 })
    const changed = new Promise((resolve) => store.on('change', resolve))
    expect(await store.get('k', () => 2, { ttl: 60_000 })).toBe(1)
    await changed
    expect(await store.get('k', () => expect.unreachable())).toBe(2)
    expect(store.stats).toMatchObject({ hits: 2, stale: 1, computed: 1 })
  })

  it('reports a failed refresh and keeps serving the stale value', async () => {
    await using scene = await open()
    const { store } = scene
    await store.put('k', 1, { ttl: 0, stale: 60_000 })
    const failed = new Promise((resolve) => store.on('refresh-failed', (...args) => resolve(args)))
    const failure = new Error('no')
    expect(
      await store.get('k', () => {
        throw failure
      }),
    ).toBe(1)
    expect(await failed).toEqual(['k', failure])
    expect(store.peek('k')).toBe(1)
  })

  it('recomputes an expired value', async () => {
    await using scene = await open()
    const { store } = scene
    await store.put('k', 1, { ttl: Number.MIN_VALUE })
    expect([store.peek('k'), store.has('k'), store.entry('k'), [...store.keys()]]).toEqual([
      undefined,
      false,
      undefined,
      [],
    ])
    // The loader has not removed it yet.
    expect(await store.get('k', () => 2)).toBe(2)
    expect(await store.get('k', () => expect.unreachable())).toBe(2)
  })

  it('rejects unknown options', async () => {
    await using scene = await open()
    const wrong = scene.store.get('k', () => 1, { tll: 5 } as never)
    await expect(wrong).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', message: expect.stringContaining('ttl') })
    await expect(scene.store.put('k', 1, { ttl: -1 })).rejects.toMatchObject({ option: 'ttl' })
    await expect(scene.store.put('k', 1, { durability: 'none' as never })).rejects.toMatchObject({
      option: 'durability',
    })
  })
})

describe('a store', () => {
  it('is the same object for the same name, and rejects different options', async () => {
    await using scene = await open({ ttl: 1000 })
    const { node, store } = scene
    expect(node.store()).toBe(store)
    expect(node.store({ name: 'tsunagi_store' })).toBe(store)
    expect(node.store({ engine: scene.memory.factory(), ttl: 1000 })).toBe(store)
    // An adapter may have set it.
    expect(node.store({ engine: scene.memory.factory(), ttl: 1000, lag: 10 })).toBe(store)
    expect(() => node.store({ engine: scene.memory.factory(), ttl: 1 })).toThrow(
      /same options as before.*`ttl` differs/,
    )
    const other = node.store({ engine: scene.memory.factory(), name: 'other' })
    expect(other).not.toBe(store)
    await other.close()
    expect(node.registered()).not.toContain('other')
  })

  it('reports what is already using its name', async () => {
    await using scene = await open()
    const { node } = scene
    await node.start({ handleCall: () => 1 }, { name: 'queues' })
    node.pg('groups')
    expect(() => node.store({ name: 'queues' })).toThrow(/the name queues is already registered for #PID/i)
    expect(() => node.store({ name: 'groups' })).toThrow('the name groups is already registered for the process groups')
    await expect(node.start({ handleCall: () => 1 }, { name: 'tsunagi_store' })).rejects.toThrow('for a store')
  })

  it.each([
    [{ members: ['a@b'] }, 'ERR_UNSUPPORTED'],
    [{ directory: '/x' }, 'ERR_UNSUPPORTED'],
    [{ lease: 5 }, 'ERR_INVALID_OPTION'],
    [{ loader: 'a@b' }, 'ERR_UNSUPPORTED'],
    [{ nam: 'x' }, 'ERR_INVALID_OPTION'],
    [{ functions: { form: [] } }, 'ERR_INVALID_OPTION'],
  ])('rejects %j with %s', async (options, code) => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const ask = () => node.store({ engine: new MemoryCluster().factory(), ...(options as object) })
    expect(ask).toThrow(expect.objectContaining({ code }))
    expect(node.registered()).not.toContain('tsunagi_store')
  })

  it('closes with its node, and rejects pending calls', async () => {
    await using scene = await open()
    const { node, store } = scene
    await store.put('there', 1)
    const waits = store.get('k', () => new Promise<never>(() => {}))
    const watch = store.watch('k')
    const closed = new Promise<void>((resolve) => store.once('close', resolve))
    await setImmediate()
    await Promise.all([expect(waits).rejects.toMatchObject({ code: 'ERR_CLOSED' }), node.close(), closed])
    expect(await watch.next()).toMatchObject({ value: { type: 'synced' } })
    expect(await watch.next()).toMatchObject({ done: true })
    await expect(store.put('k', 1)).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    for (const key of ['k', 'there']) await expect(store.get(key)).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    expect(() => store.peek('there')).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
    expect(() => [...store.keys()]).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
    await store.close()
  })
})

describe('a store on a closing node', () => {
  it('can be read by nodedown listeners', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    await a.connect(b.name)
    const store = a.store()
    await store.ready()
    await store.put('k', 1)
    const read: unknown[] = []
    a.on('nodedown', () => {
      read.push([...store.keys()], store.peek('k'), store.get('missing'))
    })
    await a.close()
    expect(read.slice(0, 2)).toEqual([['k'], 1])
    expect(await read[2]).toBeUndefined()
    expect(() => [...store.keys()]).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
  })
})

describe('a watch', () => {
  it('returns the existing values, then synced, and then the changes', async () => {
    await using scene = await open()
    const { store } = scene
    await store.put('a.1', 1)
    await store.put('b.1', 2)
    const watch = store.watch({ prefix: 'a.' })
    expect((await watch.next()).value).toMatchObject({ type: 'put', key: 'a.1', value: 1, cause: 'snapshot' })
    expect((await watch.next()).value).toEqual({ type: 'synced' })
    const next = watch.next()
    await store.put('b.2', 3)
    await store.put('a.2', 4)
    expect((await next).value).toMatchObject({ type: 'put', key: 'a.2', value: 4, cause: 'put' })
    await store.delete('a.1')
    expect((await watch.next()).value).toMatchObject({ type: 'delete', key: 'a.1', cause: 'delete' })
    watch.close()
    expect(await watch.next()).toEqual({ value: undefined, done: true })
  })

  it('returns only the latest change of each key to a slow reader', async () => {
    await using scene = await open()
    const { store } = scene
    const watch = store.watch('k', { snapshot: false })
    for (let i = 0; i < 100; i++) await store.put('k', i)
    await store.put('other', 1)
    expect((await watch.next()).value).toMatchObject({ value: 99 })
    const next = watch.next()
    await store.put('k', 'last')
    expect((await next).value).toMatchObject({ value: 'last' })
  })

  it('returns a change only once if it arrives during the initial snapshot', async () => {
    await using scene = await open()
    const { store } = scene
    for (const key of ['a', 'b', 'c']) await store.put(key, 'old')
    const watch = store.watch()
    expect((await watch.next()).value).toMatchObject({ key: 'a' })
    await store.put('b', 'new')
    await store.put('d', 'new')
    const rest: unknown[] = []
    for (let i = 0; i < 4; i++) {
      const { value } = await watch.next()
      rest.push(value?.type === 'put' ? [value.key, value.value] : value?.type)
    }
    expect(rest).toEqual([['b', 'new'], ['c', 'old'], 'synced', ['d', 'new']])
  })

  it('throws if too many changes were not read', async () => {
    await using scene = await open()
    const watch = scene.store.watch({ snapshot: false, capacity: 2 })
    for (const key of ['a', 'b', 'c']) await scene.store.put(key, 1)
    await expect(watch.next()).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    expect(await watch.next()).toMatchObject({ done: true })
  })

  it('closes and removes its listeners when its signal aborts', async () => {
    await using scene = await open()
    const abort = new AbortController()
    const watch = scene.store.watch({ signal: abort.signal, snapshot: false })
    const next = watch.next()
    abort.abort()
    expect(await next).toMatchObject({ done: true })
    for await (const event of scene.store.watch()) {
      expect(event.type).toBe('synced')
      break
    }
  })
})
