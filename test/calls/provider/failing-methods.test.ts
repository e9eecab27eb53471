/** @module-tag slow */
import { expect, it } from 'vitest'
import { CONDITION_DELAY_MS, FAILURE_MEMORY_MS } from '../../../src/base/conditions.ts'
import { deferred } from '../../../src/base/wait.ts'
import { nodeOnFakeClock } from '../support.ts'

/** A node with two modules whose methods have the same name. */
async function setUp() {
  const { clock, node } = await nodeOnFakeClock()
  const get = (result: unknown): unknown =>
    result === 'stream' ? items() : result || Promise.reject(new Error('broken'))
  let gate = deferred()
  async function* items(): AsyncGenerator<number> {
    for (;;) {
      await gate.promise
      gate = deferred()
      yield 1
    }
  }
  node.expose({ cart: { get }, stock: { get } })

  const call = (module: string, result: unknown): Promise<unknown> =>
    node.proxy<{ get(result: unknown): unknown }>(module).get(result)
  const fail = async (times: number, module = 'cart'): Promise<void> => {
    for (let i = 0; i < times; i++) await expect(call(module, false)).rejects.toThrow('broken')
  }
  /** The last failure comes late enough for the problem to be reported. */
  const keepFailing = async (times: number, module = 'cart'): Promise<void> => {
    await fail(times - 1, module)
    clock.advance(CONDITION_DELAY_MS)
    await fail(1, module)
  }
  const reported = (): string[] =>
    node.conditions.list().flatMap(({ kind, subject }) => (kind === 'failing-method' ? subject : []))
  return { call, clock, emit: () => gate.resolve(), fail, keepFailing, node, reported }
}

it('reports a method at its fifth recent failure, as of the first', async () => {
  const { clock, fail, keepFailing, node, reported } = await setUp()
  await fail(4)
  clock.advance(FAILURE_MEMORY_MS)
  const since = clock.now()
  await keepFailing(4)
  expect(reported()).toEqual([])
  await fail(1)
  expect(node.conditions.list()).toMatchObject([{ subject: 'cart.get()', since }])
})

it.each([
  [9, 1],
  [10, 2],
  [200, 12],
])('clears the report of %i failures after %i successes', async (failures, expected) => {
  const { call, keepFailing, reported } = await setUp()
  await keepFailing(failures)
  let successes = 0
  for (; reported().length > 0 && successes < 100; successes++) await call('cart', true)
  expect(successes).toBe(expected)
  await keepFailing(4)
  expect(reported()).toEqual([])
})

it("takes a stream that has lasted 10 seconds as a success, but not as another module's", async () => {
  const { call, clock, emit, keepFailing, reported } = await setUp()
  await keepFailing(5)
  await keepFailing(5, 'stock')
  const stream = (await call('cart', 'stream')) as AsyncIterator<number>
  const readAfter = async (ms: number): Promise<string[]> => {
    clock.advance(ms)
    emit()
    await stream.next()
    return reported()
  }

  expect(await readAfter(9999)).toEqual(['cart.get()', 'stock.get()'])
  expect(await readAfter(1)).toEqual(['stock.get()'])
  emit()
  await stream.return?.()
})

it("ignores the success of another module's method with the same name", async () => {
  const { call, keepFailing, reported } = await setUp()
  await keepFailing(5)
  await call('stock', true)
  expect(reported()).toEqual(['cart.get()'])
})
