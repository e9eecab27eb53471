import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { Rebalancer, type RebalancerEnvironment } from '../../../src/actors/host/rebalancer.ts'
import type { Clock } from '../../../src/base/clock.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { pickOwner } from '../../../src/store/locks/rendezvous-hash.ts'
import { SimulatedTime } from '../../engines/embedded/simulation/simulated-time.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from '../hosts.ts'

const HOSTS = ['older', 'self', 'newer']

function simulate(overrides: Partial<RebalancerEnvironment> = {}) {
  const time = new SimulatedTime()
  const live = new Set(range(900).map((id) => `Log:${id}`))
  const clock: Clock = {
    now: () => time.now,
    after: (delay, callback) => {
      let isCanceled = false
      time.at(delay, () => isCanceled || callback())
      return { cancel: () => (isCanceled = true) }
    },
  }
  const rebalancer = new Rebalancer({
    clock,
    logger: silentLogger,
    hosts: () => HOSTS,
    newerHosts: () => new Set(['newer']),
    actors: () => [...live],
    release: async (address) => live.delete(address),
    restart: async () => {},
    ...overrides,
  })
  async function run(seconds: number): Promise<void> {
    for (const _ of range(seconds * 5)) {
      time.run(time.now + 200)
      await new Promise((resolve) => process.nextTick(resolve))
    }
  }
  rebalancer.hostsChanged()
  return { live, rebalancer, run }
}

describe('the rebalancer', () => {
  it('waits for stable hosts, and then moves actors gradually, and only to newer hosts', async () => {
    const { live, rebalancer, run } = simulate()
    const staying = [...live].filter((address) => pickOwner(HOSTS, address) !== 'newer')
    await run(14)
    rebalancer.hostsChanged()
    await run(14)
    expect(live.size).toBe(900)

    await run(3)
    expect(live.size).toBeLessThan(900)
    expect(live.size).toBeGreaterThan(850)
    await run(20)
    expect([...live]).toEqual(staying)
  })

  it('gives up with a warning if actors do not start on the new host', async () => {
    const warn = vi.fn()
    const restart = (): Promise<void> => Promise.reject(new Error('bad release'))
    const { live, run } = simulate({ logger: { ...silentLogger, warn }, restart })
    await run(120)

    expect(live.size).toBeGreaterThan(885)
    expect(warn).toHaveBeenCalledExactlyOnceWith(expect.anything(), expect.stringContaining('newer: bad release'))
  })
})

describe('hosts', { tags: ['long'], timeout: 240_000 }, () => {
  const SLOWLY = { ...EVENTUALLY, timeout: 90_000, interval: 200 }

  it('even out after a rolling deploy without failing a call, except for busy and pinned actors', async () => {
    const done = deferred()
    class Worker extends Log {
      work(): void {
        this.runInBackground(() => done.promise)
      }
      async *stream(): AsyncGenerator<string> {
        await done.promise
        yield 'done'
      }
    }
    const { addHost, caller, hosts: old } = await startHosts({ Log, Worker }, { hosts: 3, idleTimeout: 600_000 })
    const logs = range(900).map((id) => caller.actor<Log>('Log', `${id}`))
    const workers = range(40).map((id) => caller.actor<Worker>('Worker', `${id}`))
    const pinned = range(20).map((id) => caller.actor<Log>('Pinned', `${id}`))
    const places = (actors: typeof logs) => Promise.all(actors.map((actor) => actor.where()))
    let rounds = 0
    async function addToAll(): Promise<void> {
      expect(new Set(await Promise.all(logs.map((log) => log.add(0))))).toEqual(new Set([++rounds]))
    }

    const hosts: typeof old = []
    let before: string[] = []
    for (const leaving of old) {
      await leaving.leave()
      await addToAll()
      if (hosts.length === 2) before = await places([...workers, ...pinned])
      hosts.push(await addHost())
      await hosts.at(-1)?.hostActors({ Pinned: Log }, { rebalance: false, idleTimeout: 600_000 })
    }
    await Promise.all(workers.slice(0, 20).map((worker) => worker.work()))
    const streams = await Promise.all(workers.slice(20).map((worker) => worker.stream()))
    expect(liveActors(...hosts.slice(2))).toBe(0)

    const names = hosts.map(({ name }) => name)
    const hashed = (name: string, count: number) => range(count).map((id) => pickOwner(names, `${name}:${id}`))
    await expect.poll(() => liveActors(...hosts.slice(2)), SLOWLY).toBeGreaterThan(0)
    while ((await places(logs)).join() !== hashed('Log', 900).join()) await Promise.all([addToAll(), sleep(600)])
    expect(await places([...workers, ...pinned])).toEqual(before)

    done.resolve()
    for (const stream of streams) for await (const item of stream) expect(item).toBe('done')
    await expect.poll(() => places(workers), SLOWLY).toEqual(hashed('Worker', 40))
    expect(await places(pinned)).toEqual(before.slice(40))
  })
})
