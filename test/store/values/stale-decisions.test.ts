/** @module-tag slow */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { deleteKey, type Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'
import { MemoryCluster } from '../memory-engine.ts'

function debit(balance = 0): number {
  if (balance < 10) throw new RangeError('insufficient funds')
  return balance - 10
}

/** Every ordered pair of different stores. */
function pairs(stores: readonly Store[]): [Store, Store][] {
  return stores.flatMap((a) => stores.filter((b) => b !== a).map((b): [Store, Store] => [a, b]))
}

/** Two stores with the same table. */
async function memoryStores() {
  const cluster = await startCluster(2)
  const memory = new MemoryCluster()
  const [store, other] = cluster.nodes.map((node) => node.store({ engine: memory.factory() })) as [Store, Store]
  return { store, other, engine: storeInternals(store).core.engine, [Symbol.asyncDispose]: () => cluster.close() }
}

describeEveryEngine('an operation right after a write on another node', (open) => {
  it('decides by that write', async () => {
    await using scene = await open()
    for (const [a, b] of pairs(scene.stores)) {
      await a.put('k', 10)
      expect((await b.update('k', debit)).value).toBe(0)
      await expect(a.update('k', debit)).rejects.toThrow(RangeError)

      await b.put('k', 'text')
      await a.put('k', 1)
      expect(await b.increment('k')).toBe(2)
      expect(await a.take('k')).toBe(2)
      expect(await b.expire('k', 60_000)).toBe(false)
      const expected = await a.put('k', 1, { expected: 'absent' })
      await b.put('k', 2, { expected, ttl: 'keep' })
      await expect(a.delete('k', { expected })).rejects.toMatchObject({ code: 'ERR_VERSION' })
      await b.delete('k')
      expect(await a.take('k')).toBeUndefined()

      await a.put('k', 3)
      expect(await b.expire('k', 60_000)).toBe(true)
      await a.update('k', () => null)
      expect(await a.getEntry('k')).toBeDefined()
      expect((await b.update('k', () => deleteKey)).value).toBeUndefined()
      expect(await b.getEntry('k')).toBeUndefined()
    }
  })

  it('finds a lock free once its holder and a refused caller have finished', async () => {
    // The heartbeat limits the wait for a release, so it is long enough for a busy machine.
    await using scene = await open({ heartbeat: 3000, lease: 15_000 })
    const once = { timeout: 0 }
    for (const [a, b] of pairs(scene.stores)) {
      await a.lock('job', () => {}, once)
      await expect(b.lock('job', () => debit(), once)).rejects.toThrow(RangeError)
      await using lock = await a.lock('job', once)
      await b.put('k', 1, { fence: lock.fence })
      await expect(b.lock('job', once)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    }
  })
})

describe('an update whose function throws', () => {
  it('runs once and writes nothing if the value was current', async () => {
    await using scene = await memoryStores()
    const version = await scene.store.put('k', 5)
    const change = vi.fn(debit)
    await expect(scene.store.update<number>('k', change)).rejects.toThrow(RangeError)
    expect(change).toHaveBeenCalledOnce()
    expect(scene.store.entry('k')?.version).toEqual(version)
  })

  it('runs again if the value changed while the function was slow', async () => {
    await using scene = await memoryStores()
    const credited = deferred()
    const debited = scene.store.update<number>('k', (balance) => credited.promise.then(() => debit(balance)))
    await scene.other.update('k', () => 15)
    credited.resolve()
    expect((await debited).value).toBe(5)
  })

  it('is not starved by a key that keeps changing', async () => {
    await using scene = await memoryStores()
    const change = () => scene.other.put('k', 1).then(() => debit())
    await expect(scene.store.update('k', change)).rejects.toThrow(RangeError)
  })

  it('keeps its place among the updates of its batch', async () => {
    await using scene = await memoryStores()
    const changes = [debit, () => 10, debit, debit, () => 30, debit]
    const results = changes.map((change) =>
      scene.store.update<number>('k', change).then(
        ({ value }) => value,
        () => 'refused',
      ),
    )
    expect(await Promise.all(results)).toEqual(['refused', 10, 0, 'refused', 30, 20])
  })

  it('runs again if it saw the result of an update that could not be written', async () => {
    await using scene = await memoryStores()
    const { store, engine } = scene
    const emptyAccount = (): number => {
      vi.spyOn(engine, 'submit').mockRejectedValueOnce(new Error('disk full'))
      return 0
    }
    const results = await Promise.allSettled(
      [() => 15, emptyAccount, debit].map((change) => store.update<number>('k', change)),
    )
    expect(results).toMatchObject([{}, { reason: { message: 'disk full' } }, { value: { value: 5 } }])
  })

  it('runs again if it saw the result of an update that was canceled', async () => {
    await using scene = await memoryStores()
    const { store } = scene
    const cancel = new AbortController()
    const results = await Promise.allSettled([
      store.update('k', () => 15),
      store.update('k', () => 0, { signal: cancel.signal }),
      store.update<number>('k', (balance) => {
        cancel.abort()
        return debit(balance)
      }),
    ])
    expect(results).toMatchObject([{}, { status: 'rejected' }, { value: { value: 5 } }])
  })

  it('times out with the exception as its cause if the value cannot be confirmed', async () => {
    await using cluster = await startCluster(1, { logger: silentLogger })
    const store = cluster.nodes[0].store({ members: [1, 2, 3].map((number) => `node${number}@127.0.0.1`) })
    await expect(store.update('k', debit, { timeout: 50 })).rejects.toMatchObject({
      code: 'ERR_UPDATE_TIMEOUT',
      cause: expect.any(RangeError),
    })

    const pending = store.update('k', debit, { timeout: Number.POSITIVE_INFINITY }).catch((error: unknown) => error)
    await setImmediate()
    await store.close()
    expect(await pending).toMatchObject({ code: 'ERR_CLOSED' })
  })
})

describe('a lock', () => {
  it('is granted at the first try on a node that is still receiving a large store', { tags: ['long'] }, async () => {
    await using cluster = await startCluster(1)
    await cluster.nodes[0].store().putMany(Array.from({ length: 150_000 }, (_, i) => [`k${i}`, i]))
    const joining = (await cluster.add()).store()
    expect(await joining.lock('job', () => 'granted', { timeout: 0 })).toBe('granted')
  })

  it('resolves only when its release is stored', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store({ heartbeat: 3000, lease: 15_000 })
    const { core, roles } = storeInternals(store)
    await store.lock('job', () => {
      vi.spyOn(core.engine, 'submit').mockImplementationOnce((...args) =>
        setImmediate().then(() => core.engine.submit(...args)),
      )
    })
    expect(roles.size).toBe(0)
  })

  it.each([
    ['hangs', (recovered: Promise<never>) => recovered],
    ['fails', () => Promise.reject(new Error('down'))],
  ])('resolves even if its release %s, and is released later', async (_, submit) => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store({ heartbeat: 100, lease: 30_000 })
    const outage = deferred<never>()
    outage.promise.catch(() => {})
    const result = await store.lock('job', () => {
      vi.spyOn(storeInternals(store).core.engine, 'submit').mockImplementationOnce(() => submit(outage.promise))
      return 'done'
    })
    expect(result).toBe('done')
    outage.reject(new Error('down'))
    await store.lock('job', () => {})
  })

  it('has a handle that releases only its own hold, and whose signal aborts when the store closes', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    const first = await store.lock('job')
    const waiting = store.lock('job')
    await first.release()
    const second = await waiting
    await first.release()
    await expect(store.put('k', 1, { fence: first.fence })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    await store.put('k', 1, { fence: second.fence })

    const closed = store.close()
    expect(second.signal.reason).toMatchObject({ code: 'ERR_CLOSED' })
    await second.release()
    await closed
  })

  it('is not acquired if the function is missing by mistake', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    for (const args of [[undefined, {}], [null], [5000], [Promise.resolve()], [{ ttl: 1 }]]) {
      await expect(Reflect.apply(store.lock, store, ['job', ...args])).rejects.toMatchObject({
        code: 'ERR_INVALID_OPTION',
      })
    }
  })
})
