import { expect, it } from 'vitest'
import { FAILURE_MEMORY_MS } from '../../../src/base/conditions.ts'
import type { ServedCall } from '../../../src/calls/context/current-call.ts'
import { FailingMethods } from '../../../src/calls/provider/failing-methods.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const CALL = { module: 'cart', method: 'get' } as ServedCall

function setup() {
  const clock = new FakeClock()
  const ages = new Map<string, number>()
  const conditions = {
    reportFailure: ({ subject, age }: { subject: string; age: number }) => ages.set(subject, age),
    clear: (_: string, subject: string) => ages.delete(subject),
  }
  const methods = new FailingMethods({ options: { clock }, processes: { conditions } } as unknown as NodeCore)
  const fail = (times: number, call = CALL): void => {
    for (let i = 0; i < times; i++) methods.failed(call, {})
  }
  return { ages, clock, fail, methods }
}

it('reports a method at its fifth recent failure, with the age of the first', () => {
  const { ages, clock, fail } = setup()
  fail(4)
  clock.advance(FAILURE_MEMORY_MS + 1)
  fail(4)
  expect(ages.size).toBe(0)
  clock.advance(FAILURE_MEMORY_MS)
  fail(1)
  expect([...ages]).toEqual([['cart.get()', FAILURE_MEMORY_MS]])
})

it.each([
  [9, 1],
  [10, 2],
  [500, 12],
])('clears the report of %i failures after %i successes', (failures, expected) => {
  const { ages, fail, methods } = setup()
  fail(failures)
  let successes = 0
  for (; ages.size > 0 && successes < 100; successes++) methods.succeeded(CALL)
  expect(successes).toBe(expected)
  fail(4)
  expect(ages.size).toBe(0)
})

it("takes a stream that has lasted 10 seconds as a success, but not as another module's", () => {
  const { ages, clock, fail, methods } = setup()
  const other = { module: 'stock', method: 'get' } as ServedCall
  fail(5)
  fail(5, other)
  clock.advance(10_000)
  methods.streamed(CALL, 1)
  expect(ages.size).toBe(2)
  methods.streamed(CALL, 0)
  expect([...ages.keys()]).toEqual(['stock.get()'])
  methods.succeeded(other)
  expect(ages.size).toBe(0)
})

it("ignores the success of another module's method with the same name", () => {
  const { ages, fail, methods } = setup()
  fail(5)
  methods.succeeded({ module: 'stock', method: 'get' } as ServedCall)
  expect(ages.size).toBe(1)
})
