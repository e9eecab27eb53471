/**
 * @module-tag isolated
 * @module-tag slow
 */
// A registration with a scripted EPMD and a fake clock. Real sockets are covered by registration.test.ts.
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { type AliveConnection, EpmdError, register } from '../../../src/erlang/epmd/client.ts'
import { Registration } from '../../../src/erlang/epmd/registration.ts'
import { type ServerThread, serveEpmd } from '../../../src/erlang/epmd/server-thread.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../process/network.ts'

vi.mock('../../../src/erlang/epmd/client.ts', async (original) => ({
  ...(await original<object>()),
  register: vi.fn(),
}))
vi.mock('../../../src/erlang/epmd/server-thread.ts', () => ({ serveEpmd: vi.fn(), shareEpmd: () => undefined }))

type Failure = ConstructorParameters<typeof EpmdError>[0]

function setUp({ ours = true, serve = true } = {}) {
  const [clock, logger, events] = [new FakeClock(), new LogBook(), [] as string[]]
  const epmd = { failure: undefined as Failure | undefined, drop: (): void => {} }
  vi.mocked(register).mockImplementation(async () => {
    if (epmd.failure !== undefined) throw new EpmdError(epmd.failure, 'failed', { host: '127.0.0.1', port: 1 })
    const closed = deferred()
    epmd.drop = closed.resolve
    return { ours, closed: closed.promise, close: async () => closed.resolve() } as unknown as AliveConnection
  })
  vi.mocked(serveEpmd).mockImplementation(async () => {
    epmd.failure = undefined
    return { alive: true, release: () => events.push('released') } as unknown as ServerThread
  })
  const options = { alive: 'a', host: '127.0.0.1', port: 2, hidden: true, clock, logger, random: () => 0.5 }
  const registration = new Registration({ ...options, epmd: { port: 1, serve } })
  onTestFinished(() => registration.close())
  for (const event of ['registered', 'lost', 'serving'] as const) registration.on(event, () => events.push(event))

  const eventsWithin = async (ms: number): Promise<string[]> => {
    for (let passed = 0; passed < ms; passed += 125) {
      await turn()
      clock.advance(125)
    }
    await turn()
    return events.splice(0)
  }
  const lose = async (failure: Failure): Promise<void> => {
    await registration.start()
    events.length = 0
    epmd.failure = failure
    epmd.drop()
  }
  return { clock, epmd, eventsWithin, logger, lose, registration }
}

it.each([
  ["another node's EPMD at once", true, 125],
  ["Erlang's EPMD only after it has had time to restart", false, 3250],
])('a node replaces %s, and releases it on close', async (_, ours, delayMs) => {
  const { clock, eventsWithin, logger, lose, registration } = setUp({ ours })
  await lose('ERR_EPMD_UNREACHABLE')
  expect([await eventsWithin(delayMs - 125), registration.registered]).toEqual([['lost'], false])
  expect([await eventsWithin(125), registration.registered]).toEqual([['serving', 'registered'], true])

  await Promise.all([registration.close(), registration.close()])
  expect([await eventsWithin(0), registration.registered]).toEqual([['released'], false])
  expect([logger.messages('warn'), clock.pending]).toEqual([[], 0])
})

it('a node that may not serve keeps retrying, and warns once for each kind of failure', async () => {
  const { epmd, eventsWithin, logger, lose } = setUp({ serve: false })
  await lose('ERR_EPMD_UNREACHABLE')
  expect([await eventsWithin(10_000), logger.messages('warn').length]).toEqual([['lost'], 1])
  epmd.failure = 'ERR_EPMD_PROTOCOL'
  expect([await eventsWithin(10_000), logger.messages('warn').length]).toEqual([[], 2])
  epmd.failure = undefined
  expect(await eventsWithin(5000)).toEqual(['registered'])
})

it('a node that closes during a failover stops without a warning', async () => {
  const { clock, eventsWithin, logger, lose, registration } = setUp({ ours: false })
  await lose('ERR_EPMD_UNREACHABLE')
  await eventsWithin(1000)
  await registration.close()
  expect([logger.messages('warn'), clock.pending, await eventsWithin(5000)]).toEqual([[], 0, []])
})

it('the first registration is retried if EPMD refuses it, and not after a protocol error', async () => {
  const refused = setUp()
  refused.epmd.failure = 'ERR_EPMD_REFUSED'
  const started = refused.registration.start()
  expect(await refused.eventsWithin(250)).toEqual([])
  refused.epmd.failure = undefined
  expect(await refused.eventsWithin(125)).toEqual(['registered'])
  await started

  const broken = setUp()
  broken.epmd.failure = 'ERR_EPMD_PROTOCOL'
  await expect(broken.registration.start()).rejects.toMatchObject({ code: 'ERR_EPMD_PROTOCOL' })
})
