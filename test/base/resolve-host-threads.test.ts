/** @module-tag isolated */
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'

/** Fails each lookup that occupies a thread. */
const running = vi.hoisted(() => [] as (() => void)[])
vi.mock('node:dns/promises', () => ({
  lookup: (host: string) => new Promise((_, reject) => running.push(() => reject(new Error(host)))),
}))

const threads = vi.hoisted(() => ({ count: 0 as number | undefined }))
vi.mock('node:fs', () => ({
  readdirSync() {
    if (threads.count === undefined) throw new Error('ENOENT')
    return Array.from({ length: threads.count }, String)
  },
}))

afterEach(() => {
  running.length = 0
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
})

it.for([
  [undefined, 11, 1],
  ['1', 8, 1],
  ['6', 13, 1],
  ['8', 15, 2],
  ['64', 71, 16],
  // The variable was set after the pool had started.
  ['8', 11, 1],
  ['64', 12, 1],
  // There is no /proc.
  ['8', undefined, 2],
] as const)('with UV_THREADPOOL_SIZE=%s and %s threads, %i slow hosts are retried at a time', async (row) => {
  const [size, count, retries] = row
  threads.count = count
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
