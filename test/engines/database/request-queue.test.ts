import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { RequestQueue, within } from '../../../src/engines/database/request-queue.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const [clock, closed] = [new FakeClock(), new AbortController()]
  const context = { clock, name: 'shop', options: { lease: 5000 } }
  const session = { context, signal: closed.signal, pool: { driver: { address: 'db' } } } as unknown as Session
  return { clock, closed, session }
}

test('requests that time out or abort are not sent, and the queue works again after a failed group', async () => {
  const { clock, closed, session } = setUp()
  const [groups, aborted] = [[] as string[], new AbortController()]
  let reply = deferred()
  const queue: RequestQueue<string, string> = new RequestQueue(session, async () => {
    const group = [...queue.requests]
    groups.push(group.map(({ input }) => input).join(''))
    reply = deferred()
    await reply.promise
    for (const request of group) request.resolve('done')
  })
  const outcomes: unknown[] = []
  const add = (input: string, options = {}) => outcomes.push(queue.add(input, options).catch((it) => it.code ?? it))
  const steps = [
    () => [add('a'), add('b')],
    () => [add('c', { timeout: 10 }), add('d', { signal: aborted.signal }), add('e')],
    () => [clock.advance(10), aborted.abort('aborted'), reply.resolve()],
    () => [add('f'), reply.reject('failed')],
    () => add('g'),
    () => [closed.abort('closed'), add('h')],
  ]

  for (const step of steps) {
    step()
    await setImmediate()
  }
  expect([groups, clock.pending]).toEqual([['ab', 'e', 'g'], 0])
  expect((await Promise.all(outcomes)).join(' ')).toBe('done done ERR_TIMEOUT aborted failed failed closed closed')
})

test.each(['ERR_TIMEOUT', 'aborted', 'closed'])('work that ends as %s is told to stop', async (outcome) => {
  const { clock, closed, session } = setUp()
  const caller = new AbortController()
  let told: AbortSignal | undefined
  const result = within(session, { signal: caller.signal }, 'got no reply', (signal) => {
    told = signal
    return new Promise(() => {})
  }).catch((error) => error.code ?? error)
  clock.advance(9999)
  expect(told?.aborted).toBe(false)

  if (outcome === 'ERR_TIMEOUT') clock.advance(1)
  else (outcome === 'closed' ? closed : caller).abort(outcome)
  expect([await result, told?.aborted, clock.pending]).toEqual([outcome, true, 0])
})

test('a request whose signal has already aborted is not sent', async () => {
  const { session } = setUp()
  const queue = new RequestQueue<string, string>(session, () => new Promise(() => {}))
  await expect(async () => queue.add('a', { signal: AbortSignal.abort('aborted') })).rejects.toBe('aborted')
  expect([...queue.requests]).toEqual([])
})
