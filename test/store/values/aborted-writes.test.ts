import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { Cluster } from '../../support/cluster.ts'

type Write = (options: { signal: AbortSignal }) => Promise<unknown>

const lockLost = new StoreError('ERR_LOCK_LOST', 'the lock was lost')
let cluster: Cluster
let store: Store

beforeAll(async () => {
  cluster = await Cluster.create()
  store = (await cluster.start('a')).store()
  await store.ready()
})
afterAll(() => cluster[Symbol.asyncDispose]())

/** Returns a signal that aborts as soon as the engine has been given a write. */
function abortInFlight(reason: unknown): AbortSignal {
  const controller = new AbortController()
  const { engine } = storeInternals(store).core
  const hang = (signal: AbortSignal | undefined) =>
    new Promise<never>((_, reject) => {
      queueMicrotask(() => {
        controller.abort(reason)
        reject(signal?.reason ?? new Error('the engine has failed'))
      })
    })
  const submit = vi.spyOn(engine, 'submit').mockImplementation((_, options) => hang(options?.signal))
  onTestFinished(() => submit.mockRestore())
  return controller.signal
}

describe.each<[string, Write]>([
  ['put', (options) => store.put('k', 1, options)],
  ['put that keeps the expiry', (options) => store.put('k', 1, { ...options, ttl: 'keep' })],
  ['delete', (options) => store.delete('k', options)],
  ['deleteMany', (options) => store.deleteMany(['k'], options)],
  ['update', (options) => store.update('k', () => 1, options)],
])('an aborted %s', (_, write) => {
  it('does not claim that it was not applied', async () => {
    await expect(write({ signal: abortInFlight(lockLost) })).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      cause: lockLost,
    })
  })

  it('rejects with any other reason as it is', async () => {
    const reason = new Error('enough')

    await expect(write({ signal: abortInFlight(reason) })).rejects.toBe(reason)
  })

  it('rejects with the reason if it was never sent', async () => {
    await expect(write({ signal: AbortSignal.abort(lockLost) })).rejects.toBe(lockLost)
  })
})
