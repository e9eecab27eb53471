/** @module-tag isolated */
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { probePort } from '../../src/base/port-probe.ts'
import { resolveHost } from '../../src/base/resolve-host.ts'
import { listNames } from '../../src/erlang/epmd/client.ts'
import { dialTcp } from '../../src/erlang/link/tcp.ts'

/** The lookups that occupy a thread. */
const running = vi.hoisted(() => {
  vi.stubEnv('UV_THREADPOOL_SIZE', '4')
  return [] as { host: string; fail(): void }[]
})
vi.mock('node:dns/promises', () => ({
  lookup: (host: string) =>
    new Promise((_, reject) => {
      running.push({ host, fail: () => reject(Object.assign(new Error(host), { code: 'ENOTFOUND' })) })
    }),
}))

const hosts = (): string[] => running.map(({ host }) => host)
const ask = (...names: string[]) => Promise.allSettled(names.map((name) => resolveHost(name)))

async function failRunning(afterMs = 0): Promise<void> {
  const now = systemClock.now() + afterMs
  vi.spyOn(systemClock, 'now').mockReturnValue(now)
  for (const { fail } of running.splice(0)) fail()
  await turn()
}

afterEach(async () => {
  await failRunning()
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
