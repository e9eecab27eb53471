/** @module-tag long */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import type { TopologyOptions } from '../../src/cluster/topology-options.ts'
import { FakeHost, Stage } from './stage.ts'

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

/** The size of the cache of recent atoms, so that new names leave it equally full at both measurements. */
const REFRESHES = 4_096
/** Allowed growth per refresh: less than a leaked signal, timer or promise would take. */
const MAX_BYTES_PER_REFRESH = 150

const names = Array.from({ length: 20 }, (_, i) => `n${i}@127.0.0.1`)
const some = (n: number): string[] => (n % 2 === 0 ? names : names.slice(3))

/** A topology that is refreshed repeatedly. Its strategy gets the number of the refresh. */
class RefreshLoop {
  readonly #stage: Stage
  #count = 0

  constructor(answer: (n: number) => unknown, options: Omit<TopologyOptions, 'strategy'> = {}, push = false) {
    const host = Object.assign(new FakeHost(), { logger: silentLogger })
    const next = (): never => answer(++this.#count) as never
    const pulled = { name: 'pulled', discover: next }
    const pushed = {
      name: 'pushed',
      async *watch() {
        yield next()
      },
    }
    this.#stage = new Stage({ ...options, strategy: push ? pushed : pulled, interval: 1 }, host as never)
    // Exclude the data that the test harness itself collects.
    Object.assign(this.#stage.events, { push: () => 0 })
  }

  async run(times: number): Promise<void> {
    for (const end = this.#count + times; this.#count < end; ) {
      this.#stage.host.clock.advance(1)
      await nextTurn()
      for (const name of this.#stage.host.peers.keys()) if (!names.includes(name)) this.#stage.host.peers.delete(name)
    }
  }

  close(): Promise<void> {
    return this.#stage.topology.close()
  }
}

describe('a topology that is refreshed repeatedly does not leak memory', () => {
  const members = new Set<string>()
  const own = {
    connect: ({ name }: { name: string }) => name !== names[4] && members.add(name),
    disconnect: (name: string) => members.delete(name),
    list: () => members,
  }
  it.each<[string, () => RefreshLoop]>([
    ['nodes come and go', () => new RefreshLoop(some, { prune: { after: 5 } })],
    ['all nodes are new', () => new RefreshLoop((n) => [`x${n}@127.0.0.1`], { prune: { after: 0 } })],
    ['lookups fail', () => new RefreshLoop((n) => Promise.reject(new Error(`fault ${n}`)))],
    ['answers are incomplete', () => new RefreshLoop((n) => ({ nodes: some(n), errors: [new Error(`fault ${n}`)] }))],
    ['answers have invalid entries', () => new RefreshLoop((n) => [...names, `nonsense ${n}`])],
    ['a watch ends', () => new RefreshLoop(some, {}, true)],
    ['custom functions connect', () => new RefreshLoop(some, { ...own, prune: { after: 0 } })],
  ])('when %s', async (_, make) => {
    const treadmill = make()
    const used = async (): Promise<number> => {
      collect()
      // The entries of collected atoms are removed in later turns.
      for (let i = 0; i < 10; i++) await nextTurn()
      collect()
      return process.memoryUsage().heapUsed
    }
    await treadmill.run(REFRESHES)
    const before = await used()
    await treadmill.run(REFRESHES)
    const grown = (await used()) - before
    await treadmill.close()
    expect(grown / REFRESHES).toBeLessThan(MAX_BYTES_PER_REFRESH)
  })
})
