/**
 * @module-tag isolated
 * @module-tag slow
 */
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, expect, it, vi } from 'vitest'

/** Fails each lookup that occupies a thread. */
const running = vi.hoisted(() => [] as (() => void)[])
vi.mock('node:dns/promises', () => ({
  lookup: (host: string) => new Promise((_, reject) => running.push(() => reject(new Error(host)))),
}))

/** The process's threads, the first `named` of which have libuv's name. */
const threads = vi.hoisted(() => ({ count: 0 as number | undefined, named: 0 }))
vi.mock('node:fs', () => ({
  readdirSync() {
    if (threads.count === undefined) throw new Error('ENOENT')
    return Array.from({ length: threads.count }, (_, id) => String(id))
  },
  readFileSync: (path: string) => (Number(/\d+/.exec(path)) < threads.named ? 'libuv-worker\n' : 'node\n'),
}))

afterEach(() => {
  running.length = 0
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
})

it.for([
  [undefined, 11, 4, 1],
  ['1', 8, 1, 1],
  ['6', 13, 6, 1],
  ['8', 15, 8, 2],
  ['64', 71, 64, 16],
  ['64', 71, 0, 16],
  // The variable was set after the pool had started.
  ['8', 11, 0, 1],
  ['64', 12, 0, 1],
  // The same, with four worker threads.
  ['8', 15, 4, 1],
  // There is no /proc.
  ['8', undefined, 0, 2],
] as const)('with UV_THREADPOOL_SIZE=%s and %s threads, %i of them named, retries %i hosts at a time', async (row) => {
  const [size, count, named, retries] = row
  Object.assign(threads, { count, named })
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
