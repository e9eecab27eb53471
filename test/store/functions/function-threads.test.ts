/** @module-tag long */
import { expect, it } from 'vitest'
import { FunctionThreads } from '../../../src/store/functions/function-threads.ts'

it('limits the size of the calls that wait for a thread', async () => {
  const threads = new FunctionThreads({ workers: 0, memory: 64 })
  const { signal } = new AbortController()
  const args = [Buffer.alloc(60 * 2 ** 20)]
  const calls = Array.from({ length: 6 }, () =>
    threads.run({} as never, args, signal, {} as never).catch(({ code }) => code),
  )
  await threads.close()
  expect(await Promise.all(calls)).toEqual([...new Array(5).fill('ERR_CLOSED'), 'ERR_LIMIT'])
})
