/**
 * @module-tag isolated
 * @module-tag slow
 */
import dns from 'node:dns'
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { probePort } from '../../src/base/port-probe.ts'
import { expediteLookup, isRetryQueued, lastSlowFailure, resolveHost } from '../../src/base/resolve-host.ts'
import { ListedPeers } from '../../src/cluster/listed-peers.ts'
import type { StrategyContext } from '../../src/cluster/strategy.ts'
import { listNames } from '../../src/erlang/epmd/client.ts'
import { dialTcp } from '../../src/erlang/link/tcp.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { Cluster } from '../support/cluster.ts'

/** The lookups that occupy a thread. */
const running = vi.hoisted(() => {
  vi.stubEnv('UV_THREADPOOL_SIZE', '4')
  return [] as { host: string; answer(): void; fail(): void }[]
})
vi.mock('node:dns/promises', () => ({
  lookup: (host: string) =>
    new Promise((resolve, reject) => {
      const answer = (): void => resolve([{ address: '127.0.0.1', family: 4 }])
      if (host === 'live') return answer()
      running.push({ host, answer, fail: () => reject(Object.assign(new Error(host), { code: 'ENOTFOUND' })) })
    }),
}))

const hosts = (): string[] => running.map(({ host }) => host)
let unanswered = 0

async function ask(...names: string[]): Promise<void> {
  unanswered++
  await Promise.allSettled(names.map((name) => resolveHost(name)))
  unanswered--
}

async function failRunning(afterMs = 0): Promise<void> {
  const now = systemClock.now() + afterMs
  vi.spyOn(systemClock, 'now').mockReturnValue(now)
  for (const { fail } of running.splice(0)) fail()
  await turn()
}

afterEach(async () => {
  do await failRunning()
  while (unanswered > 0)
  vi.restoreAllMocks()
})

it('dials, probes and EPMD requests share one lookup, even after a caller has given up', async () => {
  const host = 'shared.localhost'
  await expect(dialTcp({ host, port: 1, timeout: 1 })).rejects.toThrow('the lookup of its host has not finished')
  const outcomes = Promise.all([
    expect(dialTcp({ host, port: 1 })).rejects.toMatchObject({ code: 'ERR_CONNECT_HOST' }),
    expect(listNames({ host, port: 1 })).rejects.toThrow('is not known'),
    expect(probePort(`a@${host}`, 1, systemClock, new AbortController().signal)).resolves.toBe('unreachable'),
  ])
  await turn()
  expect(hosts()).toEqual([host])
  await failRunning()
  await outcomes
})

it("lookups never pile up in libuv's queue, and addresses need none", async () => {
  void ask('a', 'b', 'c')
  expect(await resolveHost('127.0.0.1')).toEqual([{ address: '127.0.0.1', family: 4 }])
  expect(hosts()).toEqual(['a', 'b'])
  await failRunning()
  expect(hosts()).toEqual(['c'])
})

it('hosts that failed slowly take turns, and other hosts do not wait for them', async () => {
  void ask('off1', 'off2')
  await failRunning(5000)
  void ask('off1', 'off2', 'healthy')
  expect(hosts()).toEqual(['off1', 'healthy'])
  await failRunning(5000)
  await expect.poll(hosts).toEqual(['off2'])
})

it('hosts stop taking turns once they fail quickly', async () => {
  for (const host of ['web1', 'web2']) {
    for (const afterMs of [5000, 0]) await Promise.all([ask(host), failRunning(afterMs)])
  }
  void ask('web1', 'web2')
  expect(hosts()).toEqual(['web1', 'web2'])
})

it('an EPMD request says so if it times out before its host has resolved', async () => {
  await expect(listNames({ host: 'slow', port: 1, timeout: 1 })).rejects.toThrow('the name slow did not resolve')
})

it.each(['queued', 'new'])('a ping does not wait for other retries if its own is %s', async (state) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('hub')
  const [off, back] = [`off.${state}.localhost`, `back.${state}.localhost`]
  await Promise.all([ask(off, back), failRunning(5000)])
  void ask(off, ...(state === 'queued' ? [back] : []))

  void node.ping(`sensor@${back}`)
  void ask(back)
  await expect.poll(() => hosts().toSorted()).toEqual([back, off])
})

it('a message does not wait for other retries', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('hub')
  const [off, back] = ['off.send.localhost', 'back.send.localhost']
  await Promise.all([ask(off, back), failRunning(5000)])
  void ask(off, back)

  node.send({ name: 'relay', node: `sensor@${back}` }, 'on')
  await expect.poll(() => hosts().toSorted()).toEqual([back, off])
})

it('a host that has just resolved does not wait while slow lookups hold all threads', async () => {
  const found = await resolveHost('live')
  void ask('absent1', 'absent2')
  expect(await resolveHost('live')).toEqual(found)
})

it('a listed peer whose retry is queued counts with its last result, if that came in time', async () => {
  const discover = (peer: string) => {
    const { signal } = new AbortController()
    const [clock, progress] = [new FakeClock(), { timeoutMs: 5000, stopped: signal, found: async () => {} }]
    const context = { clock, signal, progress, self: { host: 'localhost' } } as unknown as StrategyContext
    void turn().then(() => clock.advance(5000))
    return new ListedPeers([peer], () => true).discover(context)
  }
  await Promise.all([ask('first', 'timely'), failRunning(2700)])
  await Promise.all([ask('late'), failRunning(6000)])
  void ask('first', 'timely', 'late')

  expect(await discover('timely')).toEqual({ nodes: [], errors: [], whole: true })
  await expect(discover('late')).rejects.toThrow('the name late did not resolve in time')
})

it('a lost query does not delay later callers, or count against a host that has answered since', async () => {
  void ask('lossy')
  const later = systemClock.now() + 1000
  vi.spyOn(systemClock, 'now').mockReturnValue(later)
  const found = Promise.all([resolveHost('lossy'), resolveHost('lossy')]).catch(() => [])
  expect(hosts()).toEqual(['lossy', 'lossy'])

  running.pop()?.answer()
  expect(await found).toHaveLength(2)
  await failRunning(4000)
  expect(lastSlowFailure('lossy')).toBeUndefined()
})

it('a host that has failed slowly gets no second lookup in the background', async () => {
  await Promise.all([ask('gone'), failRunning(5000)])
  void ask('gone')
  await expect.poll(hosts).toEqual(['gone'])
  vi.spyOn(systemClock, 'now').mockReturnValue(systemClock.now() + 1000)
  void ask('gone')
  expect(hosts()).toEqual(['gone'])
})

it.each([
  ['a background retry', 'retried', 5000, false],
  ["another dial's retry", 'expedited', 5000, true],
  ['a first lookup that has only just begun', 'recent', 0, true],
])('a dial that someone waits for does not depend on %s', async (_, host, failedAfterMs, isExpedited) => {
  await Promise.all([ask(host), failRunning(failedAfterMs)])
  if (isExpedited) expediteLookup(host)
  void ask(host)
  await expect.poll(hosts).toEqual([host])

  expediteLookup(host)
  const found = resolveHost(host).catch(() => [])
  expect(hosts()).toEqual([host, host])
  running.pop()?.answer()
  expect(await found).toHaveLength(1)
})

it('dials to an absent host leave no lookups behind once they have given up', async () => {
  const controller = new AbortController()
  for (let dial = 0; dial < 10; dial++) {
    expediteLookup('called')
    resolveHost('called', controller.signal).catch(() => {})
  }
  controller.abort()
  await failRunning(5000)
  expect([hosts(), isRetryQueued('called')]).toEqual([[], false])
})

it('a caller does not inherit the failure of a lookup that stalled before it asked', async () => {
  const early = resolveHost('recovered').catch(() => [])
  void ask('occupant')
  vi.spyOn(systemClock, 'now').mockReturnValue(systemClock.now() + 7000)
  const late = resolveHost('recovered').catch(() => [])

  await failRunning(3000)
  expect(await early).toEqual([])
  await expect.poll(hosts).toEqual(['recovered'])
  running.pop()?.answer()
  expect(await late).toHaveLength(1)
})

it("a dial uses the application's replacement of dns.lookup", async () => {
  const replacement = vi.spyOn(dns, 'lookup').mockImplementation(() => {})
  await expect(dialTcp({ host: 'replaced.localhost', port: 1, timeout: 1 })).rejects.toThrow()
  expect(replacement).toHaveBeenCalledOnce()
})
