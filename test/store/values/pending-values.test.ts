/** @module-tag slow */
import { randomUUID } from 'node:crypto'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Store, StoreOptions } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeServer, POSTGRES, REDIS } from '../../engines/database/servers.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc') as () => void

const WRITES: Record<string, (store: Store, value: { price: number }) => Promise<unknown>> = {
  put: (store, value) => store.put('k', value),
  'put that keeps the expiry': (store, value) => store.put('k', value, { ttl: 'keep' }),
  putMany: (store, value) => store.putMany([['k', value]]),
  'putMany that keeps the expiry': (store, value) => store.putMany([['k', value]], { ttl: 'keep' }),
}

function start(store: Store, kind: string) {
  const value = { price: 100 }
  return { original: new WeakRef(value), written: WRITES[kind]?.(store, value) }
}

function defineTests(options: () => StoreOptions): void {
  it.each(Object.keys(WRITES))("a pending %s does not keep the caller's value", async (kind) => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store({ name: randomUUID(), ...options() })
    await store.ready()
    const { engine } = storeInternals(store).core
    const [submit, reply] = [engine.submit.bind(engine), deferred()]
    const late = vi.spyOn(engine, 'submit').mockImplementation(async (...args) => {
      await reply.promise
      return submit(...args)
    })

    const { original, written } = start(store, kind)
    // A weak reference keeps its target until the turn ends.
    await nextTurn()
    collectGarbage()
    const isKept = original.deref() !== undefined
    late.mockRestore()
    reply.resolve()
    await written
    expect(isKept).toBe(false)
    expect(await store.get('k')).toEqual({ price: 100 })
  })
}

describe('the embedded store', () => defineTests(() => ({})))
for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'pending writes', (server) => defineTests(() => ({ engine: kind.engine(server().url) })))
}

it('refuses a missing list of entries, and names the fix for a key that an object cannot have', async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  await expect(store.putMany(undefined as never)).rejects.toThrow('a list of entries')
  await expect(store.put('k', { ['x'.repeat(300)]: 1 })).rejects.toThrow('Use a Map')
})
