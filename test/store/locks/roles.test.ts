/** @module-tag slow */
import { once } from 'node:events'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { LockHandle, Singleton, Store } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { openStores } from '../stores.ts'

const NAMES = ['a', 'b', 'c']

const seen = (check: () => unknown) => vi.waitFor(check, { timeout: 20_000, interval: 10 })

/** A shared cluster for the tests that do not stop any nodes. */
let lasting: Cluster
let stores: [Store, Store, Store]

beforeAll(async () => {
  lasting = await Cluster.create()
  stores = (await openStores(lasting, NAMES)).stores
})
afterAll(() => lasting[Symbol.asyncDispose]())

/** Resolves when a signal has aborted. */
async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort')
}

describe('an ephemeral value', () => {
  it('is deleted when its node closes, unlike other values', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, NAMES)
    const [a, b, c] = stores
    await b.put('here', 'b', { ephemeral: true })
    await b.put('session', 1, { ephemeral: true, ttl: 60_000 })
    await b.put('kept', 1)
    await c.put('other', 1, { ephemeral: true })
    expect(a.entry('here')).toMatchObject({ value: 'b', staleAt: undefined, expiresAt: undefined })
    expect(a.entry('session')?.expiresAt).toBeGreaterThan(Date.now())
    await nodes[1]?.close()
    await seen(() => expect([...a.keys()].sort()).toEqual(['kept', 'other']))
    // The loader's own ephemeral values are deleted too.
    await a.put('loader', 1, { ephemeral: true })
    await nodes[0]?.close()
    await seen(() => expect([...c.keys()].sort()).toEqual(['kept', 'other']))
  })

  it('rejects a stale period', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    await expect(node.store({ name: 'b' }).put('k', 1, { ephemeral: true, stale: 1 })).rejects.toThrow('stale')
  })
})

describe('a lock', () => {
  it('is held by one caller at a time, in FIFO order, with increasing fencing tokens', async () => {
    const [a] = stores
    let [last, running] = [0, 0]
    const count = async ({ fence }: LockHandle): Promise<void> => {
      expect(++running).toBe(1)
      expect(fence).toBeGreaterThan(last)
      last = fence
      await a.put('n', a.has('n') ? (a.peek<number>('n') as number) + 1 : 1, { fence })
      running--
    }
    const work = stores.map(async (store) => {
      for (let i = 0; i < 20; i++) await store.lock('counter', count)
    })
    await Promise.all(work)
    expect(a.peek('n')).toBe(60)
    const order: number[] = []
    const first = a.lock('order', async () => {
      const waiting: Promise<unknown>[] = []
      for (const [i, store] of stores.entries()) {
        waiting.push(store.lock('order', () => order.push(i)))
        await seen(() => expect(a.roles[0]?.waiting).toBe(i + 1))
      }
      return waiting
    })
    await Promise.all(await first)
    expect(order).toEqual([0, 1, 2])
    expect(await a.lock('result', () => 'done')).toBe('done')
    await expect(a.lock('result', () => Promise.reject(new Error('failed')))).rejects.toThrow('failed')
  })

  it('accepts writes with its fencing token from any node until it is released', async () => {
    const [a, b, c] = stores
    const old = await b.lock('k', async ({ fence }) => {
      await c.put('x', 1, { fence })
      await a.update<number>('x', (x = 0) => x + 1, { fence })
      await b.putMany([['y', 1]], { fence })
      await b.delete('y', { fence })
      return fence
    })
    expect(a.peek('x')).toBe(2)
    const lost = { code: 'ERR_LOCK_LOST' }
    await expect(b.put('x', 3, { fence: old })).rejects.toMatchObject(lost)
    await expect(a.update('x', () => 3, { fence: old })).rejects.toMatchObject(lost)
    await expect(c.putMany([['x', 3]], { fence: old })).rejects.toMatchObject(lost)
    await expect(c.delete('x', { fence: old })).rejects.toMatchObject(lost)
    expect(a.peek('x')).toBe(2)
    await expect(a.put('x', 1, { fence: 0 })).rejects.toThrow('fence')
  })

  it('rejects on timeout and leaves the queue', async () => {
    const [a, b, c] = stores
    await a.lock('k', async () => {
      const timeout = { code: 'ERR_TIMEOUT', message: expect.stringContaining('a@127.0.0.1 holds it') }
      await expect(b.lock('k', () => 1, { timeout: 0 })).rejects.toMatchObject(timeout)
      await expect(b.lock('k', () => 1, { timeout: 20 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
      // Locks are not reentrant, so the nested call blocks.
      await expect(a.lock('k', () => 1, { timeout: 20 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
      const reason = new Error('enough')
      const controller = new AbortController()
      const waiting = c.lock('k', () => 1, { signal: controller.signal })
      await seen(() => expect(b.roles[0]?.waiting).toBe(1))
      controller.abort(reason)
      await expect(waiting).rejects.toBe(reason)
      await seen(() => expect(b.roles).toMatchObject([{ kind: 'lock', name: 'k', node: 'a@127.0.0.1', waiting: 0 }]))
    })
    expect(await b.lock('k', () => 1, { timeout: 0 })).toBe(1)
  })

  it('survives a brief loss of the connection to the loader', async () => {
    await using cluster = await Cluster.create()
    const loader = `${NAMES[0]}@127.0.0.1`
    // The holder has three heartbeats to reconnect.
    const { nodes, stores } = await openStores(cluster, NAMES, { loader, heartbeat: 1000 })
    const [, b, c] = stores
    await b.lock('k', async ({ fence, signal }) => {
      await nodes[1]?.disconnect(loader)
      await expect(c.lock('k', () => 1, { timeout: 0 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
      await nodes[1]?.connect(loader)
      await b.ready()
      await b.put('fenced', 1, { fence })
      expect(signal.aborted).toBe(false)
    })
    expect(await c.lock('k', () => 1)).toBe(1)
  })

  it('accepts any valid key as its name, and does not appear among the keys', async () => {
    const [a, b] = stores
    const seenKeys = async () => [[...b.keys()], b.status.size, (await b.findKeys()).keys]
    const before = await seenKeys()
    const changes: string[] = []
    b.on('change', ({ key }) => changes.push(key))
    const names = ['x'.repeat(4096), '繋'.repeat(1365), '#a@b #', 'k']
    for (const name of names) {
      await a.lock(name, async () => {
        await expect(b.lock(name, () => 1, { timeout: 0 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
        expect(await seenKeys()).toEqual(before)
      })
    }
    expect(changes).toEqual([])
    for (const name of ['', 'a\0b', 'x'.repeat(4097), 1 as never]) {
      await expect(a.lock(name, () => 1)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    }
    await expect(a.lock('k', 1 as never)).rejects.toThrow('fn: expected a function')
    await expect(a.lock('k', () => 1, { ttl: 1 } as never)).rejects.toThrow('ttl: there is no such option')
  })
})

describe('a leader', () => {
  it('is the same on all nodes, and fails over to the next candidate', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, NAMES)
    const [a, b, c] = stores
    const [first, second] = [a.leader('x'), c.leader('x', { candidate: false })]
    await seen(() => expect([first.node, second.node]).toEqual(['a@127.0.0.1', 'a@127.0.0.1']))
    expect([first.isSelf, second.isSelf]).toEqual([true, false])
    const third = b.leader('x')
    await seen(() => expect(c.roles).toMatchObject([{ waiting: 1 }]))
    const { fence } = first
    expect([second.fence, third.fence]).toEqual([undefined, undefined])
    await c.put('k', 1, { fence: fence as number })
    const changes: (string | undefined)[] = []
    second.on('change', (node) => changes.push(node))
    await first.close()
    await seen(() => expect(third.isSelf).toBe(true))
    await seen(() => expect(changes).toEqual(['b@127.0.0.1']))
    expect(third.fence).toBeGreaterThan(fence as number)
    await expect(c.put('k', 1, { fence: fence as number })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    await nodes[1]?.close()
    await seen(() => expect(changes).toEqual(['b@127.0.0.1', undefined]))
    await second.close()
  })

  it("never offers its successor's token", async () => {
    await using cluster = await Cluster.create()
    const [a, b] = (await openStores(cluster, NAMES)).stores
    const [first, observer] = [a.leader('x'), a.leader('x', { candidate: false })]
    await seen(() => expect(observer.isSelf).toBe(true))
    const next = b.leader('x')
    await first.close()
    await seen(() => expect([next.isSelf, observer.node]).toEqual([true, 'b@127.0.0.1']))

    for (const { fence } of [first, observer])
      await expect(a.put('k', 1, { fence: fence as number })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
  })
})

describe('a singleton', () => {
  it('waits for the members of its store without logging a failure', async () => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1']
    const a = await cluster.start('a')
    const singleton = a.store({ members }).singleton('job', ({ signal }) => aborted(signal))
    await seen(() => expect(cluster.lines('warn', 'store tsunagi_store is not ready')).toHaveLength(1))
    const b = await cluster.start('b', { connectTo: a.name })
    b.store({ members })
    await seen(() => expect(singleton.isRunning).toBe(true))
    expect(cluster.lines('warn', 'the singleton job')).toEqual([])
  })

  it('runs on one node, and is handed over when its node closes', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, NAMES)
    const log: string[] = []
    const singletons: Singleton[] = []
    for (const [i, store] of stores.entries()) {
      singletons.push(
        store.singleton('job', async ({ signal }) => {
          log.push(`start ${i}`)
          await aborted(signal)
          // The instance can use the store until it has stopped.
          await store.put('ended', i)
          log.push(`end ${i}`)
        }),
      )
      await seen(() => expect(stores[0].roles[0]?.waiting).toBe(i))
    }
    await seen(() => expect(log).toEqual(['start 0']))
    expect(singletons.map(({ isRunning }) => isRunning)).toEqual([true, false, false])
    await nodes[0]?.close()
    await seen(() => expect(log).toEqual(['start 0', 'end 0', 'start 1']))
    await singletons[1]?.close()
    await seen(() => expect(log.slice(3)).toEqual(['end 1', 'start 2']))
    expect(stores[2].peek('ended')).toBe(1)
    await stores[2].close()
    expect(log.at(-1)).toBe('end 2')
  })

  it('is stopped by the callback or disposable that its start function returns', async () => {
    const [store] = stores
    const ended: string[] = []
    const starts = {
      function: () => () => ended.push('function'),
      later: async () => () => ended.push('later'),
      disposable: () => ({ [Symbol.dispose]: () => void ended.push('disposable') }),
      asyncDisposable: () => ({ [Symbol.asyncDispose]: async () => void ended.push('asyncDisposable') }),
      nothing: ({ signal }: LockHandle) => {
        signal.addEventListener('abort', () => ended.push('nothing'))
      },
      nothingLater: async ({ signal }: LockHandle) => {
        signal.addEventListener('abort', () => ended.push('nothingLater'))
      },
    }
    for (const [name, start] of Object.entries(starts)) {
      const singleton = store.singleton(name, start)
      await seen(() => expect(singleton.isRunning).toBe(true))
      await singleton.close()
      expect(singleton.isRunning).toBe(false)
      expect(ended.at(-1)).toBe(name)
    }
  })

  it('logs a system error as an error, so that its stack is printed', async () => {
    await using _ = stores[0].singleton('reader', () => {
      throw Object.assign(new Error('no file'), { syscall: 'open' })
    })
    await seen(() => expect(lasting.lines('error', 'the singleton reader failed: no file')).not.toEqual([]))
  })

  it('starts on another node if it fails, and logs why', async () => {
    const [a, b] = stores
    const stopped = vi.fn()
    const fail = ({ signal }: LockHandle): void => {
      signal.addEventListener('abort', stopped)
      throw new Error('no database')
    }
    a.singleton('job', fail)
    await seen(() => expect(lasting.lines('warn', 'the singleton job failed: no database')).not.toEqual([]))
    expect(stopped).toHaveBeenCalled()
    await using other = b.singleton('job', ({ signal }) => aborted(signal))
    await seen(() => expect(other.isRunning).toBe(true))
    // The first node rejoins the queue.
    await seen(() => expect(b.roles).toMatchObject([{ node: 'b@127.0.0.1', waiting: 1 }]))
  })
})
