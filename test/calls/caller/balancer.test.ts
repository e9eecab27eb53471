/** @module-tag slow */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import type { Remote } from '../../../src/calls/types.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, roundTrip } from '../support.ts'

/** A module that reports its node, and has calls that run until the test releases them. */
class Worker {
  readonly held: Deferred<void>[] = []
  readonly #node: string

  constructor(node: TsunagiNode) {
    this.#node = node.name
  }

  where(): string {
    return this.#node
  }

  async hold(_note?: unknown): Promise<string> {
    const release = deferred()
    this.held.push(release)
    await release.promise
    return this.#node
  }
}

function exposeWorker(node: TsunagiNode): Worker {
  const worker = new Worker(node)
  node.expose({ worker })
  return worker
}

const eventually = (check: () => unknown) => vi.waitFor(check, { timeout: 20_000, interval: 5 })

async function callTimes(count: number, call: () => Promise<string>): Promise<string[]> {
  const results: string[] = []
  for (let i = 0; i < count; i++) results.push(await call())
  return results.sort()
}

type Options = { readonly timeout?: number; readonly idempotent?: readonly 'hold'[] }

describe.each([
  ['by module', (node: TsunagiNode, options: Options) => node.proxy<Worker>('worker', options)],
  ['by selector', (node: TsunagiNode, options: Options) => node.proxy<Worker>({ nodes: 'node*' }, 'worker', options)],
])('a proxy %s', (_, proxyOf) => {
  const connect = (node: TsunagiNode, options: Options = {}): Remote<Worker> =>
    proxyOf(node, { timeout: 30_000, ...options })

  async function setup(options: Options = {}) {
    const cluster = await clusterOf(3)
    const [caller, ...providers] = cluster.nodes
    const workers = new Map(providers.map((node) => [node, exposeWorker(node)]))
    await knowsProviders(caller)
    const remote = connect(caller, options)

    /** Starts a call, and returns it with its provider and the other one. */
    const hold = async () => {
      const call = remote.hold()
      call.catch(() => {})
      await eventually(() => expect([...workers.values()].flatMap(({ held }) => held)).toHaveLength(1))
      const [busy, idle] = providers.toSorted((a) => (workers.get(a)?.held.length === 1 ? -1 : 1)) as typeof providers
      return { call, busy, idle }
    }
    const release = (node: TsunagiNode): void => workers.get(node)?.held.at(-1)?.resolve()
    return { cluster, caller, providers, workers, remote, hold, release }
  }

  it('spreads calls evenly over idle providers', async () => {
    const { providers, remote } = await setup()
    expect(await callTimes(4, remote.where)).toEqual(providers.flatMap(({ name }) => [name, name]))
  })

  it('prefers the provider with the fewest calls in flight', async () => {
    const { hold, remote } = await setup()
    const { idle } = await hold()

    expect(await callTimes(4, remote.where)).toEqual(new Array(4).fill(idle.name))
  })

  it('waits for a provider, and sends the arguments as they were at the time of the call', async () => {
    const cluster = await clusterOf(2)
    const [caller, provider] = cluster.nodes
    cluster.partition([provider])
    await eventually(() => expect(caller.nodes()).toEqual([]))
    provider.expose({ worker: { hold: (given: unknown) => given } })

    const note = { items: [1] }
    const call = connect(caller).hold(note)
    note.items.length = 0
    await cluster.heal()

    expect(await call).toEqual({ items: [1] })
  })

  it('reports that no provider was found when it times out, or that the node has closed', async () => {
    const [node] = (await clusterOf(1)).nodes
    const error = await failure(connect(node, { timeout: 10 }).where())
    expect([error.code, error.reason]).toEqual(['ERR_TIMEOUT', atom('no_provider')])
    expect(error.message).toMatch(/worker:where\/0 found no provider within 10 ms \(.*(expose|matches node\*)/)

    const remote = connect(node)
    const waiting = failure(remote.where())
    await node.close()
    expect([(await waiting).code, (await failure(remote.where())).code]).toEqual(['ERR_CLOSED', 'ERR_CLOSED'])
  })

  it('finds the provider that has a new method during a deploy', async () => {
    const [caller, older, newer] = (await clusterOf(3)).nodes
    older.expose({ worker: { other: () => 0 } })
    exposeWorker(newer)
    await knowsProviders(caller)

    expect(await callTimes(4, connect(caller).where)).toEqual(new Array(4).fill(newer.name))
  })

  it('skips a provider that is leaving, which finishes its calls first', async () => {
    const { caller, hold, release, remote } = await setup()
    const { busy, call, idle } = await hold()
    const left = busy.leave({ deadline: 30_000 })
    await eventually(() => expect(caller.nodes()).toEqual([idle.name]))

    expect(await Promise.all([remote.where(), remote.where(), remote.where()])).toEqual(new Array(3).fill(idle.name))
    expect(busy.closed).toBe(false)
    release(busy)
    expect(await call).toBe(busy.name)
    await left
  })

  it('does not retry a call that may have run', async () => {
    const { cluster, hold, workers } = await setup()
    const { busy, call, idle } = await hold()
    await cluster.stop(busy)

    expect(await failure(call)).toMatchObject({ code: 'ERR_NOCONNECTION', node: busy.name })
    expect(workers.get(idle)?.held).toEqual([])
  })

  it.each(['stop', 'pause'] as const)(
    'moves an idempotent call elsewhere after a %s of its provider',
    async (fault) => {
      const { cluster, hold, release, workers } = await setup({ idempotent: ['hold'] })
      const { busy, call, idle } = await hold()
      await cluster[fault](busy)

      await eventually(() => expect(workers.get(idle)?.held).toHaveLength(1))
      release(idle)
      expect(await call).toBe(idle.name)
    },
  )

  it.each(['is still running', 'has lost its node'])(
    'takes the reply of a recovered provider if the second attempt %s',
    async (fate) => {
      const { caller, cluster, hold, release, workers } = await setup({ idempotent: ['hold'] })
      const { busy, call, idle } = await hold()
      cluster.pause(busy)
      await eventually(() => expect(workers.get(idle)?.held).toHaveLength(1))
      cluster.resume(busy)
      if (fate === 'has lost its node') await caller.disconnect(idle.name)
      await caller.ping(busy.name)

      release(busy)
      expect(await call).toBe(busy.name)
      expect(workers.get(busy)?.held).toHaveLength(1)
    },
  )

  it('skips a frozen provider until it responds again', async () => {
    const { caller, cluster, providers, remote } = await setup()
    const [frozen, healthy] = providers
    cluster.pause(frozen)

    const impatient = connect(caller, { timeout: 200 })
    const outcomes = await Promise.allSettled([impatient.where(), impatient.where()])
    expect(outcomes.map(({ status }) => status)).toContain('rejected')
    await caller.ping(healthy.name)
    expect(await callTimes(4, remote.where)).toEqual(new Array(4).fill(healthy.name))

    cluster.resume(frozen)
    await eventually(async () => expect(await remote.where()).toBe(frozen.name))
  })
})

describe('a call that did not run', () => {
  async function setup(options = {}) {
    const cluster = await clusterOf(3, options)
    const [caller, first, second] = cluster.nodes
    const worker = new Worker(first)
    const exposure = first.expose({ worker })
    await knowsProviders(caller)
    return { cluster, caller, first, second, worker, exposure, remote: caller.proxy<Worker>('worker') }
  }

  it('goes elsewhere if the provider has withdrawn the module', async () => {
    const { exposure, remote, second } = await setup()
    const call = remote.where()
    void exposure.close()
    exposeWorker(second)

    expect(await call).toBe(second.name)
  })

  it('goes elsewhere if the provider closed before the caller noticed', async () => {
    const { caller, cluster, first, remote, second } = await setup()
    cluster.pause(caller)
    const closed = first.close()
    await eventually(() => expect(first.links()).toEqual([]))

    const call = remote.where()
    exposeWorker(second)
    cluster.resume(caller)
    expect(await call).toBe(second.name)
    await closed
  })

  it('fails with ERR_RPC_REFUSED if every provider is at its limit, which canceled calls count toward', async () => {
    const { caller, remote, worker } = await setup({ limits: { spawnedPerPeer: 1 } })
    const controller = new AbortController()
    const canceled = failure(caller.proxy<Worker>('worker', { signal: controller.signal }).hold())
    await roundTrip(caller)
    controller.abort()
    await canceled

    const error = await failure(remote.where())
    expect([error.code, error.reason]).toEqual(['ERR_RPC_REFUSED', atom('system_limit')])
    worker.held[0]?.resolve()
    await roundTrip(caller)
    await expect(remote.where()).resolves.toBeTypeOf('string')
  })
})

describe('a leaving node', () => {
  it('waits for the results of its own calls', async () => {
    const [caller, provider] = (await clusterOf(2)).nodes
    const worker = exposeWorker(provider)
    const call = caller.proxy<Worker>('worker').hold()
    await eventually(() => expect(worker.held).toHaveLength(1))

    const left = caller.leave({ deadline: 30_000 })
    await new Promise((resolve) => setTimeout(resolve, 100))
    worker.held[0]?.resolve()
    expect(await call).toBe(provider.name)
    await left
  })

  it('still calls its own modules if no other node has them', async () => {
    const [node] = (await clusterOf(1)).nodes
    const worker = exposeWorker(node)
    const remote = node.proxy<Worker>('worker')
    const call = remote.hold()
    const left = node.leave({ deadline: 30_000 })
    await eventually(() => expect(node.pg('tsunagi').groups()).toEqual([]))

    expect(await remote.where()).toBe(node.name)
    worker.held[0]?.resolve()
    await Promise.all([call, left])
  })
})

describe('a selector', () => {
  it('calls only the nodes that match', async () => {
    const [caller, second, third, fourth] = (await clusterOf(4)).nodes
    for (const node of [caller, second, third, fourth]) exposeWorker(node)
    const remote = caller.proxy<Worker>({ nodes: ['node2@*', fourth.name] }, 'worker')

    expect(await callTimes(4, remote.where)).toEqual([second.name, second.name, fourth.name, fourth.name])
  })

  it('dials a node that is named in full, and reports why that fails', async () => {
    const cluster = await clusterOf(2)
    const [caller, provider] = cluster.nodes
    exposeWorker(provider)
    cluster.partition([provider])
    await eventually(() => expect(caller.nodes()).toEqual([]))

    const error = await failure(caller.proxy<Worker>({ nodes: provider.name }, 'worker', { timeout: 300 }).where())
    expect(error.message).toContain(`no connected node matches ${provider.name}: `)
  })

  it('abandons a call when a signal argument aborts, and does not send the signal', async () => {
    const [caller, provider] = (await clusterOf(2)).nodes
    const started = deferred<number>()
    const wait = (...args: unknown[]) => new Promise<void>(() => started.resolve(args.length))
    provider.expose({ slow: { wait } })
    const controller = new AbortController()

    const call = failure(caller.proxy({ nodes: '*' }, 'slow').wait?.(1, controller.signal) as Promise<unknown>)
    expect(await started.promise).toBe(1)
    controller.abort('enough')
    expect(await call).toBe('enough')
  })

  it.each([{}, { nodes: [] }, { nodes: 1 }, { nodes: 'my_app' }, { node: 'a@*' }, null])(
    'rejects %o',
    async (given) => {
      const [node] = (await clusterOf(1)).nodes
      expect(() => node.proxy(given as never, 'worker')).toThrow(
        expect.objectContaining({ code: 'ERR_INVALID_OPTION' }),
      )
    },
  )
})

it('makes no third attempt of an idempotent call while the second one runs on a healthy provider', async () => {
  const clock = new FakeClock()
  const cluster = await clusterOf(4, { clock })
  const [caller, ...providers] = cluster.nodes
  const workers = providers.map(exposeWorker)
  await knowsProviders(caller)
  const attempts = () => workers.flatMap(({ held }) => held)

  const call = caller.proxy<Worker>('worker', { timeout: 600_000, idempotent: ['hold'] }).hold()
  await eventually(() => expect(attempts()).toHaveLength(1))
  cluster.pause(providers[workers.findIndex(({ held }) => held.length > 0)] as TsunagiNode)
  for (let ms = 0; ms < 10_000; ms += 50) {
    clock.advance(50)
    await setImmediate()
  }

  expect(attempts()).toHaveLength(2)
  for (const attempt of attempts()) attempt.resolve()
  await call
})
