/** @module-tag isolated */
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'

/** Fails each lookup that occupies a thread. */
const running = vi.hoisted(() => [] as (() => void)[])
vi.mock('node:dns/promises', () => ({
  lookup: (host: string) => new Promise((_, reject) => running.push(() => reject(new Error(host)))),
}))

afterEach(() => {
  running.length = 0
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
})

it.for([
  [undefined, 1],
  ['1', 1],
  ['6', 1],
  ['8', 2],
  ['64', 16],
] as const)('with UV_THREADPOOL_SIZE=%s, %i slow hosts are retried at a time', async ([size, retries]) => {
  vi.stubEnv('UV_THREADPOOL_SIZE', size)
  vi.resetModules()
  const { systemClock } = await import('../../src/base/clock.ts')
  const { resolveHost } = await import('../../src/base/resolve-host.ts')
  const controller = new AbortController()
  const hosts = Array.from({ length: retries + 1 }, (_, index) => `device-${index}`)
  const ask = (names: string[]) => Promise.allSettled(names.map((name) => resolveHost(name, controller.signal)))

  void ask(hosts)
  vi.spyOn(systemClock, 'now').mockReturnValue(systemClock.now() + 5000)
  for (const fail of running.splice(0)) fail()
  await turn()

  void ask(hosts)
  expect(running).toHaveLength(retries)
  void ask(['healthy'])
  expect(running).toHaveLength(retries + 1)
  controller.abort()
})
