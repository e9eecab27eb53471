/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { HOSTS_SCOPE } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Cluster } from '../../support/cluster.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from '../hosts.ts'

const SHORT_LEASE = { heartbeat: 200, lease: 1500 }

function locate(caller: TsunagiNode, count: number): Promise<string[]> {
  return Promise.all(range(count).map((id) => caller.actor<Log>('Log', `${id}`).where()))
}

/** Keeps several calls to each of some actors in flight, and checks that each ran once and in order. */
function startLoad(caller: TsunagiNode): () => Promise<void> {
  let isRunning = true
  const loops = range(8).map(async (id) => {
    const log = caller.actor<Log>('Log', `${id}`, { timeout: 50_000 })
    let count = 0
    do await Promise.all(range(3).map(() => log.add(count++))).then(() => sleep(2))
    while (isRunning)
    expect(await log.items()).toEqual(range(count))
  })

  return async () => {
    isRunning = false
    await Promise.all(loops)
  }
}

describe('placement', () => {
  it('spreads actors over the hosts', async () => {
    const { caller, hosts } = await startHosts({ Log }, { hosts: 3 })

    await locate(caller, 300)

    for (const host of hosts) expect(liveActors(host)).toBeGreaterThan(70)
  })

  it('leaves live actors where they are when a host joins', async () => {
    const { caller, addHost } = await startHosts({ Log }, { hosts: 2 })
    const before = await locate(caller, 60)

    const added = await addHost()

    expect(await locate(caller, 60)).toEqual(before)
    expect(await locate(added, 60)).toEqual(before)
  })

  it('starts actors on a new host once they have been idle, even for a caller that was redirected', async () => {
    const { caller, host, addHost } = await startHosts({ Log }, { idleTimeout: 500 })
    await locate(caller, 30)
    const added = await addHost()
    await locate(caller, 30)

    await expect.poll(() => liveActors(host, added), EVENTUALLY).toBe(0)

    expect(new Set(await locate(caller, 30))).toEqual(new Set([host.name, added.name]))
  })

  it('does not wait for a former host that has restarted under the same name and hosts nothing yet', async () => {
    await using cluster = await Cluster.create()
    const [old, staying, caller] = [await cluster.join('old'), await cluster.join('staying'), await cluster.join('c')]
    const addToAll = (node: TsunagiNode) => Promise.all(range(20).map((id) => node.actor<Log>('Log', `${id}`).add(1)))
    await old.hostActors({ Log })
    await addToAll(old)
    await staying.hostActors({ Log })
    await expect.poll(() => caller.pg(HOSTS_SCOPE).members('Log'), EVENTUALLY).toHaveLength(2)
    // The caller is redirected to the old host for about half of the actors, and remembers that.
    await addToAll(caller)

    await old.leave()
    const restarted = await cluster.start('old')
    await restarted.connect(caller.name)
    await caller.ping(restarted.name)

    expect(await addToAll(caller)).toEqual(range(20).map(() => 3))
  })

  it('waits for a host, and explains a timeout if there is none', async () => {
    const { caller, addHost } = await startHosts({ Log }, { hosts: 0 })

    const waiting = caller.actor<Log>('Log', 'a').add(1)
    await expect(caller.actor<Log>('Log', 'b', { timeout: 200 }).add(1)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await expect(caller.actor<Log>('Log', 'b', { timeout: 10 }).add(1)).rejects.toThrow('hostActors({ Log })')
    await addHost()

    expect(await waiting).toBe(1)
  })

  it('fails waiting calls when their node closes', async () => {
    const { caller } = await startHosts({ Log }, { hosts: 0 })
    const failed = expect(caller.actor<Log>('Log', 'a').add(1)).rejects.toMatchObject({ code: 'ERR_CLOSED' })

    await caller.close()

    await failed
    await expect(caller.actor<Log>('Log', 'a').add(1)).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  })
})

describe('a deploy', () => {
  it('replaces every host under load without a failed, lost or repeated call', async () => {
    const { caller, hosts, addHost } = await startHosts({ Log }, { hosts: 2 })
    const finish = startLoad(caller)

    for (const host of hosts) {
      await addHost()
      await host.leave()
    }

    await finish()
  })

  it('lets a running method finish, and hands over the other actors in the meantime', async () => {
    const [started, release] = [deferred<string>(), deferred()]
    class Slow extends Log {
      async wait(): Promise<number> {
        started.resolve(this.node.name)
        await release.promise
        return this.add(this.signal.aborted)
      }
    }
    const { caller, named } = await startHosts({ Log: Slow }, { hosts: 2 })
    await locate(caller, 20)
    const slow = caller.actor<Slow>('Log', 'slow')
    const calls = Promise.all([slow.wait(), slow.add('queued')])
    const host = named(await started.promise)

    const left = host.leave()
    await expect.poll(() => locate(caller, 20), EVENTUALLY).not.toContain(host.name)
    release.resolve()
    await Promise.all([left, calls])

    expect(await slow.items()).toEqual([false, 'queued'])
  })

  it('finishes the calls that the leaving host has queued at its own actor', async () => {
    const started = deferred<string>()
    class Slow extends Log {
      async addSlowly(item: number): Promise<number> {
        started.resolve(this.node.name)
        await sleep(30)
        return this.add(item)
      }
    }
    const { caller, named } = await startHosts({ Slow }, { hosts: 2 })
    const host = named(await caller.actor<Slow>('Slow', 'a').where())
    const calls = range(20).map((item) => host.actor<Slow>('Slow', 'a').addSlowly(item))
    await started.promise

    await Promise.all([host.leave({ deadline: 30_000 }), ...calls])

    expect(await caller.actor<Slow>('Slow', 'a').items()).toEqual(range(20))
  })

  it('sends a new method to a new host, or names the old host that still runs the actor', async () => {
    class NewLog extends Log {
      version(): number {
        return 2
      }
    }
    const { caller, host, addHost } = await startHosts({ Log })
    await caller.actor<Log>('Log', 'live').add(1)
    await addHost({ Log: NewLog })

    for (const id of range(10)) expect(await caller.actor<NewLog>('Log', `${id}`).version()).toBe(2)
    await expect(caller.actor<NewLog>('Log', 'live').version()).rejects.toMatchObject({
      code: 'ERR_RPC_UNDEF',
      message: `the actor class Log has no method version on ${host.name}`,
    })
  })
})

describe('a failover', () => {
  it.for([0, 1])('loses and repeats no call when host %i crashes', async (index) => {
    const { caller, cluster, hosts } = await startHosts({ Log }, { hosts: 3 })
    const finish = startLoad(caller)
    await locate(caller, 8)

    await cluster.stop(hosts[index] as TsunagiNode)

    await finish()
  })

  it('moves actors away from a frozen host, which takes actors again when it thaws', async () => {
    const { caller, cluster, hosts } = await startHosts({ Log }, { hosts: 3, store: SHORT_LEASE })
    const frozen = hosts[1] as TsunagiNode
    const finish = startLoad(caller)
    await locate(caller, 8)

    cluster.pause(frozen)
    expect(await locate(caller, 8)).not.toContain(frozen.name)
    cluster.resume(frozen)

    await finish()
    let id = 100
    await expect.poll(() => caller.actor<Log>('Log', `${id++}`).where(), EVENTUALLY).toBe(frozen.name)
  })
})
