/** @module-tag slow */
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { type ActorClasses, ConnectedActor, silentLogger, type TsunagiNode } from '../../../src/index.ts'
import { startCluster, TestSocket } from '../../../src/testing/index.ts'
import { collectLogs, EVENTUALLY, Log, range, startHosts } from '../hosts.ts'

/** A node that waits for nothing has left by then. */
const IDLE_LEAVE_MS = 300

const leaveAll = (...nodes: TsunagiNode[]) => Promise.all(nodes.map((node) => node.leave()))

/** Starts a call on a node, and makes the node leave. It cannot finish until the returned function is called. */
async function startSlowLeave(node: TsunagiNode): Promise<() => Promise<void>> {
  const [entered, proceed] = [deferred(), deferred()]
  const wait = (): Promise<void> => {
    entered.resolve()
    return proceed.promise
  }
  node.expose({ slow: { wait } })
  const reply = node.proxy<{ wait: typeof wait }>('slow', { timeout: 60_000 }).wait()
  await entered.promise

  const left = node.leave({ deadline: 15_000 })
  return async () => {
    proceed.resolve()
    await Promise.all([reply, left])
  }
}

describe('the last host of a class', () => {
  it("handles the messages of another leaving node's sockets", async () => {
    const handled: unknown[] = []
    class Room extends ConnectedActor {
      protected override async onMessage(_connection: unknown, message: unknown): Promise<void> {
        await setTimeout(10)
        handled.push(message)
      }
      protected override onClose(): void {
        handled.push('closed')
      }
    }
    const { caller, host } = await startHosts({ Room })
    const socket = new TestSocket()
    caller.connectActor('Room', 'a', socket)
    const messages = range(30).map(String)
    for (const message of messages) socket.say(message)
    await expect.poll(() => handled.length, EVENTUALLY).toBeGreaterThan(0)

    await leaveAll(caller, host)

    expect(handled).toEqual([...messages, 'closed'])
  })

  it('serves the `onStop` hooks of another leaving host', async () => {
    const reported: number[] = []
    class Session extends Log {
      protected override async onStop(): Promise<void> {
        await setTimeout(IDLE_LEAVE_MS)
        reported.push(await this.node.actor<Log>('Log', 'totals', { timeout: 4000 }).add(this.id))
      }
    }
    const { addHost, host } = await startHosts({ Session })
    const other = await addHost({ Log })
    await host.actor<Log>('Session', 'a').add(1)

    await leaveAll(host, other)

    expect(reported).toEqual([1])
  })

  it('waits for another node only until its own `deadline`', async () => {
    const { caller, host } = await startHosts({ Log })
    const finish = await startSlowLeave(caller)

    await host.leave({ deadline: 300 })

    expect(caller.closed).toBe(false)
    await finish()
  })
})

it('a host that has a successor does not wait for other leaving nodes', async () => {
  const { caller, host } = await startHosts({ Log }, { hosts: 2 })
  const finish = await startSlowLeave(caller)

  await host.leave({ deadline: 30_000 })

  expect(caller.closed).toBe(false)
  await finish()
})

describe('a leaving member', () => {
  /** Starts three members, the first of which hosts the classes, if any. */
  async function startMembers(classes?: ActorClasses, { logger = silentLogger, gracePeriod = 0 } = {}) {
    const cluster = await startCluster(3, { logger })
    onTestFinished(() => cluster.close())
    const members = cluster.nodes.map(({ name }) => name)
    await Promise.all(cluster.nodes.map((node) => node.store({ name: 'docs', members }).ready()))
    const host = cluster.nodes[0]!
    if (classes !== undefined) await host.hostActors(classes, { store: { name: 'docs' }, gracePeriod })
    return { cluster, host, store: host.store({ name: 'docs' }) }
  }

  it("keeps the quorum until the other members' actors have stopped", async () => {
    const saved: string[] = []
    class Doc extends Log {
      protected override async onStop(): Promise<void> {
        await setTimeout(IDLE_LEAVE_MS)
        await store.put(this.id, 'saved', { timeout: 4000 })
        saved.push(this.id)
      }
    }
    const { cluster, host, store } = await startMembers({ Doc })
    await host.actor<Doc>('Doc', 'a').add(1)

    await leaveAll(...cluster.nodes)

    expect(saved).toEqual(['a'])
  })

  it("keeps the quorum during another member's `gracePeriod`", async () => {
    const saved: string[] = []
    class Doc extends Log {
      save(): void {
        this.runInBackground(async () => {
          await setTimeout(IDLE_LEAVE_MS)
          await store.put(this.id, 'saved', { timeout: 4000 })
          saved.push(this.id)
        })
      }
    }
    const { cluster, host, store } = await startMembers({ Doc }, { gracePeriod: 20_000 })
    await host.actor<Doc>('Doc', 'a').save()

    await leaveAll(...cluster.nodes)

    expect(saved).toEqual(['a'])
  })

  it('warns if the quorum is gone before it can commit `onStop`', async () => {
    class Doc extends Log {
      protected override onStop(): void {
        this.add('stopped')
      }
    }
    const { logged, logger } = collectLogs()
    const { cluster, host } = await startMembers({ Doc }, { logger })
    await host.actor<Doc>('Doc', 'a').add(1)
    await leaveAll(...cluster.nodes.slice(1))

    await host.leave({ deadline: 300 })

    expect(logged).toContainEqual(expect.stringContaining('onStop() did not finish and commit'))
  })

  it('does not wait for other leaving nodes if a majority stays', async () => {
    const { cluster } = await startMembers()
    const other = await cluster.add()
    const finish = await startSlowLeave(other)

    await cluster.nodes[0]!.leave()

    expect(other.closed).toBe(false)
    await finish()
  })
})
