import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { type Deferred, deferred } from '../../../../src/base/wait.ts'
import type { SqlRows } from '../../../../src/cluster/strategies/postgres-client.ts'
import { ConnectionLimit } from '../../../../src/engines/database/postgres/connection-limit.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const REFUSAL = Object.assign(new Error('too many connections'), { code: '53300' })
const rowsFrom = (connection: number) => ({ state: connection }) as unknown as SqlRows

/** A pool with one connection, whose statements are named by letters and answered by the test. */
function limitedPool() {
  const clock = new FakeClock()
  const onRefused = vi.fn()
  const limit = new ConnectionLimit(rowsFrom(1), clock, onRefused)
  const running = new Map<string, Deferred<SqlRows>>()
  const outcomes = new Map<string, unknown>()

  const start = async (names: string): Promise<void> => {
    for (const name of names) {
      const send = (): Promise<SqlRows> => {
        const reply = deferred<SqlRows>()
        running.set(name, reply)
        return reply.promise
      }
      const record = (outcome: unknown) => outcomes.set(name, outcome)
      limit.run(send).then(record, record)
    }
    await setImmediate()
  }
  const answer = async (name: string, reply: SqlRows | Error = rowsFrom(1)): Promise<void> => {
    if (reply instanceof Error) running.get(name)?.reject(reply)
    else running.get(name)?.resolve(reply)
    running.delete(name)
    await setImmediate()
  }
  return { answer, clock, limit, onRefused, outcomes, running: () => [...running.keys()].join(''), start }
}

it('retries a refused statement, and then runs the waiting statements in order, one per connection', async () => {
  const { answer, onRefused, outcomes, running, start } = limitedPool()
  await start('abc')
  await answer('a', rowsFrom(2))
  await start('d')
  await answer('d', REFUSAL)
  await start('ef')
  expect([running(), onRefused.mock.calls]).toEqual(['bc', [[REFUSAL]]])

  await answer('b')
  expect(running()).toBe('cd')
  await answer('d')
  expect([running(), outcomes.get('d')]).toEqual(['ce', rowsFrom(1)])
})

it('frees the connection of a statement that fails, and does not retry it', async () => {
  const { answer, outcomes, running, start } = limitedPool()
  const error = new Error('syntax error')
  await start('ab')
  await answer('b', REFUSAL)
  await answer('a', error)
  expect([running(), outcomes.get('a')]).toEqual(['b', error])
})

it('lets the pool grow again five seconds after a refusal, without overtaking a waiting statement', async () => {
  const { answer, clock, running, start } = limitedPool()
  await start('ab')
  await answer('b', REFUSAL)
  await start('cd')
  clock.advance(4999)
  await answer('a')
  clock.advance(1)
  await start('e')
  expect(running()).toBe('b')

  await answer('b')
  expect(running()).toBe('cde')
})

it('excuses one closed connection for each refusal', async () => {
  const { answer, limit, start } = limitedPool()
  await start('ab')
  expect(limit.wasRefused()).toBe(false)
  await answer('b', REFUSAL)
  expect([limit.wasRefused(), limit.wasRefused()]).toEqual([true, false])
})
