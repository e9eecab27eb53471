import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { OrderedAccess } from '../../src/adapters/ordered-access.ts'
import { type Deferred, deferred } from '../../src/base/wait.ts'
import type { Store } from '../../src/store/index.ts'

/** Logs the operations on a store that catches up when the test says so, and acknowledges no write. */
function orderedAccess() {
  const access = new OrderedAccess({})
  const log: string[] = []
  const waits: Deferred<void>[] = []
  const store = {
    catchUp(): Promise<void> {
      const wait = deferred()
      waits.push(wait)
      return wait.promise
    },
  } as unknown as Store
  const reading = (name: string) => async () => log.push(name)
  const writing = (name: string) => () => new Promise<void>(() => log.push(name))
  const failed = () => log.push('failed')

  return {
    log,
    read: (name: string) => void access.read(store, 'key', reading(name)).catch(failed),
    write: (name: string, key = 'key') => void access.write(key, writing(name)),
    update: (name: string) =>
      void access.update(store, 'key', reading(`${name} read`), writing(`${name} write`)).catch(failed),
    async catchUp(error?: Error): Promise<void> {
      await setImmediate()
      for (const { reject, resolve } of waits.splice(0)) error === undefined ? resolve() : reject(error)
      await setImmediate()
    },
  }
}

it('lets reads catch up together, but lets none overtake a waiting write of their key', async () => {
  const { catchUp, log, read, write } = orderedAccess()
  read('first')
  read('second')
  write('write')
  read('third')
  write('other key', 'other')
  await catchUp()
  expect(log).toEqual(['other key', 'first', 'second', 'write'])

  await catchUp()
  expect(log.at(-1)).toBe('third')
})

it('runs nothing between the read and the write of an update, even one that had to wait', async () => {
  const { catchUp, log, read, update } = orderedAccess()
  read('before')
  update('update')
  read('after')
  for (const expected of [['before'], ['update read', 'update write'], ['after']]) {
    await catchUp()
    expect(log.splice(0)).toEqual(expected)
  }
})

it.for(['read', 'update'] as const)(
  'frees the key after a failed %s, so that a write starts at once',
  async (method) => {
    const access = orderedAccess()
    access[method]('lost')
    await access.catchUp(new Error('timeout'))
    access.write('write')
    expect(access.log).toEqual(['failed', 'write'])
  },
)
