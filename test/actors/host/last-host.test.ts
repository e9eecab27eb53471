/** @module-tag long */
import { setImmediate, setTimeout } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { HOSTS_SCOPE } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, type ActorClasses, ConnectedActor, type Interceptor, type TsunagiNode } from '../../../src/index.ts'
import { TestSocket } from '../../../src/testing/index.ts'
import { collectLogs, EVENTUALLY, Log, liveActors, range, startHosts } from '../hosts.ts'
import { collect } from '../observed-host.ts'

interface Relay {
  forward(): Promise<number[]>
}

/** Starts hosts whose calls pause until their nodes have withdrawn from the cluster, and then call a `Log`. */
async function startRelays(count: number, gracePeriod = 0) {
  const [entered, proceed] = [deferred(), deferred()]
  const stopped: string[] = []
  class StoppingLog extends Log {
    protected override onStop(): void {
      stopped.push(this.id)
    }
  }
  const forward = async (node: Actor['node']): Promise<number[]> => {
    entered.resolve()
    await proceed.promise
    return await Promise.all(['live', 'new'].map((id) => node.actor<Log>('Log', id, { timeout: 4000 }).add(1)))
  }
  class RelayActor extends Actor {
    forward(): Promise<number[]> {
      return forward(this.node)
    }
  }

  const { caller, hosts } = await startHosts({ Log: StoppingLog, Relay: RelayActor }, { hosts: count, gracePeriod })
  for (const host of hosts) host.expose({ relay: { forward: () => forward(host) } })
  await caller.actor<Log>('Log', 'live').add(0)

  async function leaveDuring(call: Promise<unknown>): Promise<unknown> {
    await entered.promise
    const left = hosts.map((host) => host.leave())
    await expect.poll(() => stopped, EVENTUALLY).toEqual(['live'])
    proceed.resolve()
    return (await Promise.all([call, ...left]))[0]
  }
  return { caller, hosts, stopped, leaveDuring }
}

describe.each([1, 2])('when all of %i hosts leave', (count) => {
  it('a running turn can still call other actors', async () => {
    const { caller, leaveDuring, stopped } = await startRelays(count)

    expect(await leaveDuring(caller.actor<Actor & Relay>('Relay', 'a').forward())).toEqual([2, 1])
    expect(stopped.toSorted()).toEqual(['live', 'live', 'new'])
  })

  it('a running call to a module can still call actors', async () => {
    const { caller, leaveDuring, stopped } = await startRelays(count)

    expect(await leaveDuring(caller.proxy<Relay>('relay').forward())).toEqual([2, 1])
    expect(stopped.toSorted()).toEqual(['live', 'live', 'new'])
  })

  it('a `gracePeriod` does not get in its way', async () => {
    const { caller, leaveDuring } = await startRelays(count, 60_000)

    expect(await leaveDuring(caller.proxy<Relay>('relay').forward())).toEqual([2, 1])
  })

  it('a call that arrived by erpc, as from Elixir, can call actors too', async () => {
    const { caller, hosts, leaveDuring } = await startRelays(count)

    expect(await leaveDuring(caller.rpc(hosts[0]!.name, 'relay', 'forward', []))).toEqual([2, 1])
  })
})

/** Keeps a call running on a host until the returned function is called. */
async function startCall(caller: TsunagiNode, host: TsunagiNode): Promise<() => void> {
  const [entered, proceed] = [deferred(), deferred()]
  const wait = (): Promise<void> => {
    entered.resolve()
    return proceed.promise
  }
  host.expose({ slow: { wait } })
  caller
    .proxy<{ wait: typeof wait }>('slow', { timeout: 60_000 })
    .wait()
    .catch(() => {})
  await entered.promise
  return proceed.resolve
}

/** Starts a host that is leaving, and waits for a call until `finish` is called. */
async function startDraining(
  classes: ActorClasses,
  setup: Parameters<typeof startHosts>[1] = {},
  options = { deadline: 20_000 },
) {
  const { caller, host } = await startHosts(classes, setup)
  const finishCall = await startCall(caller, host)

  const rejoined = new Promise((resolve) => caller.pg(HOSTS_SCOPE).once('join', resolve))
  const left = host.leave(options)
  await rejoined
  const finish = (): Promise<void> => {
    finishCall()
    return left
  }
  return { caller, host, left, finish }
}

describe('while the last host finishes its calls', () => {
  it('it runs calls from nodes that stay, because its own calls may depend on them', async () => {
    const { caller, finish } = await startDraining({ Log })

    expect(await caller.actor<Log>('Log', 'a').add('remote')).toBe(1)
    await finish()
  })

  it('those calls do not stop an actor that it still uses', async () => {
    let starts = 0
    class Room extends Log {
      protected override onStart(): void {
        starts++
      }
    }
    const { caller, host, finish } = await startDraining({ Room })
    await host.actor<Log>('Room', 'a').add(1)

    await caller.actor<Log>('Room', 'a').add(2)
    await host.actor<Log>('Room', 'a').add(3)

    expect(starts).toBe(1)
    await finish()
  })

  it('it serves the running calls of other nodes that are leaving', async () => {
    const { caller, host, finish } = await startDraining({ Log })
    const finishCall = await startCall(caller, caller)

    const left = caller.leave({ deadline: 20_000 })

    expect(await caller.actor<Log>('Log', 'a', { timeout: 4000 }).add(1)).toBe(1)
    expect(await host.actor<Log>('Log', 'a').items()).toEqual([1])
    finishCall()
    await Promise.all([left, finish()])
  })

  it('its interceptor still sees the requests that manage actors', async () => {
    const intercept: Interceptor = (call, next) => {
      if (['(stop)', '(delete)'].includes(call.method)) throw new Error('forbidden')
      return next()
    }
    const { host, finish } = await startDraining({ Log }, { intercept })
    await host.actor<Log>('Log', 'a').add(1)

    await expect(host.stopActor('Log', 'a')).rejects.toThrow('forbidden')
    await expect(host.deleteActor('Log', 'a')).rejects.toThrow('forbidden')
    expect(await collect(host.listActors('Log'))).toHaveLength(1)
    await finish()
  })

  it('an alarm that is due does not hold up calls to its actor', async () => {
    const fired = deferred()
    class Room extends Log {
      open(): void {
        this.setAlarm(Date.now() + 50)
      }
      protected override onAlarm(): void {
        fired.resolve()
      }
    }
    const { host, finish } = await startDraining({ Room }, {}, { deadline: 5000 })
    const room = host.actor<Room>('Room', 'a')
    await room.open()

    await Promise.race([fired.promise, new Promise((resolve) => host.pg(HOSTS_SCOPE).once('leave', resolve))])

    expect(await room.add(1)).toBe(1)
    await finish()
  })

  it('an actor that starts can call others from `onStop`', async () => {
    const reported: number[] = []
    class Session extends Log {
      protected override async onStop(): Promise<void> {
        reported.push(await this.node.actor<Log>('Log', 'totals', { timeout: 4000 }).add(this.id))
      }
    }
    const { host, finish } = await startDraining({ Session, Log })
    await host.actor<Log>('Session', 'a').add(1)

    await finish()

    expect(reported).toEqual([1])
  })

  it('actors that restart each other from `onStop` do so only a few times', async () => {
    let stops = 0
    class Player extends Log {
      protected override async onStop(): Promise<void> {
        await this.node.actor<Log>('Player', `${++stops}`, { timeout: 500 }).add(1)
      }
    }
    const { host, finish } = await startDraining({ Player })
    await host.actor<Log>('Player', 'first').add(1)

    await finish()

    expect(stops).toBeLessThan(20)
  })

  it('it keeps time for `onStop` if a call outlasts the `deadline`', async () => {
    const saved: string[] = []
    class Doc extends Log {
      protected override async onStop(): Promise<void> {
        await setImmediate()
        saved.push(this.id)
      }
    }
    const { host, left } = await startDraining({ Doc }, {}, { deadline: 3000 })
    await host.actor<Log>('Doc', 'a').add(1)

    await left

    expect(saved).toEqual(['a'])
  })
})

it('a host that has handed over serves its running calls again if its successor leaves', async () => {
  const { caller, hosts } = await startHosts({ Log }, { hosts: 2 })
  const [first, second] = hosts as [TsunagiNode, TsunagiNode]
  // Otherwise, the successor would take the store's last vote with it.
  await caller.store({ name: 'tsunagi_actor_store' }).ready()
  await Promise.all(range(20).map((id) => caller.actor<Log>('Log', `${id}`).add(0)))
  const finishCall = await startCall(caller, first)

  const left = first.leave({ deadline: 20_000 })
  await expect.poll(() => liveActors(first), EVENTUALLY).toBe(0)
  await second.leave({ deadline: 500 })

  const added = range(20).map((id) => first.actor<Log>('Log', `${id}`, { timeout: 4000 }).add(1))
  expect(await Promise.all(added)).toEqual(range(20).map(() => 2))
  finishCall()
  await left
})

it.each([1, 2])('a running service handler can use actors when %i hosts leave in turn', async (count) => {
  const [entered, proceed] = [deferred(), deferred()]
  const { caller, host, hosts } = await startHosts({ Log }, { hosts: count })
  const store = await host.store({ name: 'orders' })
  store.service('shop', () => ({
    async handleCall() {
      entered.resolve()
      await proceed.promise
      return await host.actor<Log>('Log', 'a').add(1)
    },
  }))
  const reply = caller.service('shop').call(null, { timeout: 4000 })
  await entered.promise

  const left = host.leave()
  // Without the handler, the node would have finished with its actors by then.
  await setTimeout(200)
  const successorLeft = hosts[1]?.leave()
  await setTimeout(100)
  proceed.resolve()

  expect(await reply).toBe(1)
  await Promise.all([left, successorLeft])
})

it('the last host handles the messages that its sockets have received', async () => {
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
  const { host } = await startHosts({ Room })
  const socket = new TestSocket()
  host.connectActor('Room', 'a', socket)
  const messages = range(30).map(String)
  for (const message of messages) socket.say(message)
  await expect.poll(() => handled.length, EVENTUALLY).toBeGreaterThan(0)

  await host.leave()

  expect(handled).toEqual([...messages, 'closed'])
})

it('the last host stops its actors although a service handler never finishes', async () => {
  const entered = deferred()
  const { caller, host } = await startHosts({ Log })
  const store = await host.store({ name: 'events' })
  store.service('poll', () => ({ handleCall: () => new Promise(() => entered.resolve()) }))
  caller
    .service('poll')
    .call(null)
    .catch(() => {})
  await Promise.all([entered.promise, caller.actor<Log>('Log', 'a').add(1)])

  await expect(host.leave({ deadline: 1000 })).rejects.toThrow('a handler of the service "poll"')

  expect(host.stores().flatMap(({ roles }) => roles.filter(({ kind }) => kind === 'lock'))).toEqual([])
})

it('a host warns if the `deadline` cuts `onStop` short', async () => {
  class Doc extends Log {
    protected override onStop(): Promise<void> {
      return new Promise(() => {})
    }
  }
  const { logged, logger } = collectLogs()
  const { caller, host } = await startHosts({ Doc }, { node: { logger } })
  await caller.actor<Log>('Doc', 'a').add(1)

  await host.leave({ deadline: 200 })

  expect(logged).toContainEqual(expect.stringContaining('onStop() did not finish'))
})

it('a method that outlasts the `deadline` does not keep other actors from stopping', async () => {
  const entered = deferred()
  const saved: string[] = []
  class Doc extends Log {
    hang(): Promise<void> {
      return new Promise(() => entered.resolve())
    }
    protected override onStop(): void {
      saved.push(this.id)
    }
  }
  const { caller, host } = await startHosts({ Doc })
  caller
    .actor<Doc>('Doc', 'stuck')
    .hang()
    .catch(() => {})
  await entered.promise
  await startCall(caller, host)

  const rejoined = new Promise((resolve) => caller.pg(HOSTS_SCOPE).once('join', resolve))
  const left = host.leave({ deadline: 3000 })
  await rejoined
  await host.actor<Doc>('Doc', 'a').add(1)
  await left

  expect(saved).toEqual(['a'])
})
