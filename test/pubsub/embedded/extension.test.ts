import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { atom, Pid, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { shareScope, TsunagiExtension } from '../../../src/pubsub/embedded/extension.ts'
import { type RetainedStamp, RetainedValues } from '../../../src/pubsub/retained.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const DAY_MS = 24 * 3600 * 1000
const pid = (node: string, id = 1) => new Pid(atom(node), id, 0, 1)
const reply = (more: boolean, ...topics: string[]) =>
  tuple(
    more,
    topics.map((topic) => tuple(topic, 0, tuple(1, 'b'))),
  )

function fakeHost() {
  const clock = new FakeClock()
  const methods = { closed: false, members: () => [pid('self')], join() {}, ready: async () => {}, close: vi.fn() }
  const scope = Object.assign(new EventEmitter(), methods)
  const call = vi.fn(async (_to: Pid, _request: Term): Promise<Term> => reply(false))
  const end = vi.fn()
  const process = { end, callHandler: (_request: Term): Term => undefined }
  const internals = { clock, serve: () => process }
  const host = {
    name: 'self',
    call,
    [NODE_INTERNALS]: internals,
    pg: () => scope,
    whereis: (): Pid | undefined => undefined,
  }
  return { call, clock, end, host, process, scope }
}

function setUp() {
  const fake = fakeHost()
  const retained = new RetainedValues({ topics: 10, bytes: 3 * 2 ** 20 }, () => fake.clock.now())
  const logger = { warn: vi.fn(), debug() {} }
  const restored = (topic: string, stamp: RetainedStamp, message: Term) => retained.put(topic, stamp, message)
  const extension = new TsunagiExtension({ host: fake.host, name: 'App', retained, logger, restored } as never)
  const join = (...nodes: string[]) =>
    fake.scope.emit(
      'join',
      'App',
      nodes.map((node) => pid(node)),
    )
  const asked = () => fake.call.mock.calls.map(([to]) => to.node).join()
  return { ...fake, asked, extension, join, logger, retained }
}

describe('retained values', () => {
  it('are requested from one member at a time, unless it has left, and also after a failure', async () => {
    const { asked, call, join, scope } = setUp()
    call.mockRejectedValueOnce(new Error('timeout'))
    join('b', 'c', 'd')
    scope.emit('join', 'Other', [pid('x')])
    scope.emit('leave', 'App', [pid('c')])
    scope.emit('leave', 'Other', [pid('d')])
    expect(asked()).toBe('b')
    await setImmediate()
    join('e')
    expect(asked()).toBe('b,d,e')
  })

  it.each([
    ['the last page', [reply(true, 'a'), reply(false, 'b')], 2],
    ['a page without news', [reply(true, 'a'), reply(true, 'a')], 2],
    ['the pages for 3 MiB of values and 4 MiB of cleared topics', [...'abcdefgh'].map((it) => reply(true, it)), 7],
  ])('are requested until %s', async (_, replies, count) => {
    const { call, join } = setUp()
    for (const each of replies) call.mockResolvedValueOnce(each)
    join('b')
    await setImmediate()
    expect(call).toHaveBeenCalledTimes(count)
  })

  it('are sent to a node only if they are newer than its own', () => {
    const { process, retained } = setUp()
    for (const topic of ['same', 'newer', 'missing']) retained.put(topic, { time: 2, node: 'b' }, 0)
    const digest = [tuple('same', 2, 'b'), tuple('newer', 1, 'b'), null]
    const [more, values] = process.callHandler(tuple(atom('retained'), digest)) as [boolean, Term[][]]
    expect([more, values.map(([topic]) => topic)]).toEqual([false, ['newer', 'missing']])
  })

  it('from the future are requested again as soon as the clock allows one, but only for missing topics', async () => {
    const { call, clock, extension, join, logger, retained } = setUp()
    retained.put('known', { time: 1, node: 'b' }, 0)
    extension.checkStamp({ node: 'b', time: 3 * DAY_MS })
    call.mockResolvedValueOnce(tuple(false, [tuple('future', 0, tuple(DAY_MS + 10_000, 'b'))]))
    join('b')
    await setImmediate()
    for (const time of [0, 2 * DAY_MS]) extension.checkStamp({ node: 'b', time })
    clock.advance(5000)
    expect(call).toHaveBeenCalledOnce()
    clock.advance(5000)
    expect(call.mock.lastCall?.[1]).toEqual(tuple(atom('retained'), [tuple('known', Number.MAX_SAFE_INTEGER, 'b')]))
    expect(clock.pending).toBe(0)

    extension.checkStamp({ node: 'b', time: 2 * DAY_MS })
    expect([clock.pending, logger.warn.mock.calls.length]).toEqual([1, 1])
  })
})

it('counts the subscribers of each node that replies, even if its earlier process leaves late', async () => {
  const { call, extension, join, scope } = setUp()
  join('b', 'silent', 'invalid', 'gone')
  scope.emit('join', 'App', [pid('b', 2)])
  scope.emit('leave', 'App', [pid('b', 1), pid('gone')])
  await setImmediate()
  call.mockImplementation(async ({ id, node }) => {
    if (node === 'silent') throw new Error('timeout')
    return node === 'invalid' ? 'error' : id
  })
  expect([...(await extension.count('room', {}))]).toEqual([['b', 2]])
  await expect(extension.count('room', { signal: AbortSignal.abort(new Error('aborted')) })).rejects.toThrow('aborted')
})

it('leaves no timer, listener or process when it closes, and rejects a running count', async () => {
  const { clock, end, extension, scope } = setUp()
  extension.checkStamp({ node: 'b', time: 2 * DAY_MS })
  const count = extension.count('room', {})
  extension.close()
  await expect(count).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  expect([clock.pending, scope.eventNames()]).toEqual([0, []])
  for (const release of [end, scope.close]) expect(release).toHaveBeenCalledOnce()

  const closed = setUp()
  closed.extension.close()
  closed.extension.checkStamp({ node: 'b', time: 2 * DAY_MS })
  expect(closed.clock.pending).toBe(0)
})

describe('a shared scope', () => {
  it('closes with its last user, and is opened anew for the next one', () => {
    const { host, scope } = fakeHost()
    const [first, second] = [shareScope(host as never, 'scope'), shareScope(host as never, 'scope')]
    first.release()
    expect(scope.close).not.toHaveBeenCalled()
    second.release()
    expect(scope.close).toHaveBeenCalledOnce()

    scope.closed = true
    host.pg = fakeHost().host.pg
    expect(shareScope(host as never, 'scope').scope).not.toBe(scope)
  })

  it('stays open if the application opened it', () => {
    const { host, scope } = fakeHost()
    host.whereis = () => pid('self')
    shareScope(host as never, 'scope').release()
    expect(scope.close).not.toHaveBeenCalled()
  })
})
