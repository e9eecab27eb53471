import { describe, expect, it } from 'vitest'
import { HOSTS_SCOPE } from '../../src/actors/protocol.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor } from '../../src/index.ts'
import { EVENTUALLY, Log, startHosts } from './hosts.ts'

interface Relay {
  forward(): Promise<number[]>
}

/** Starts hosts whose calls pause until their nodes have withdrawn from the cluster, and then call a `Log`. */
async function startRelays(count: number) {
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

  const { caller, hosts } = await startHosts({ Log: StoppingLog, Relay: RelayActor }, { hosts: count })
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

  it('so can a call that arrived by erpc, as from Elixir', async () => {
    const { caller, hosts, leaveDuring } = await startRelays(count)

    expect(await leaveDuring(caller.rpc(hosts[0]!.name, 'relay', 'forward', []))).toEqual([2, 1])
  })
})

it('the last host takes no new calls from other nodes while it finishes its own', async () => {
  const [entered, proceed] = [deferred(), deferred()]
  const { caller, host } = await startHosts({ Log })
  const wait = (): Promise<void> => {
    entered.resolve()
    return proceed.promise
  }
  host.expose({ slow: { wait } })
  const waiting = caller.proxy<{ wait: typeof wait }>('slow').wait()
  await entered.promise

  const rejoined = new Promise((resolve) => caller.pg(HOSTS_SCOPE).once('join', resolve))
  const left = host.leave()
  await rejoined
  await expect(caller.actor<Log>('Log', 'a', { timeout: 100 }).add('remote')).rejects.toMatchObject({
    code: 'ERR_TIMEOUT',
  })
  expect(await host.actor<Log>('Log', 'a').items()).toEqual([])

  proceed.resolve()
  await Promise.all([waiting, left])
})
