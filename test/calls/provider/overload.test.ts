/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { type Clock, systemClock } from '../../../src/base/clock.ts'
import { TimeSlice } from '../../../src/base/time-slice.ts'
import { deferred } from '../../../src/base/wait.ts'
import { CallerState } from '../../../src/calls/provider/caller-state.ts'
import { IncomingCall } from '../../../src/calls/provider/incoming.ts'
import { Actor, type ConcurrencyOptions, currentCall, RpcError, silentLogger, withOptions } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { EVENTUALLY, range, startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from '../support.ts'

const HOUR_MS = 3_600_000

/** Skips time without firing timers, as a process does while it is blocked. */
class SkippingClock implements Clock {
  skipped = 0
  after = systemClock.after
  now = () => systemClock.now() + this.skipped
}

class Worker {
  readonly started: number[] = []
  readonly gate = deferred()

  async work(id: number, _signal?: AbortSignal) {
    this.started.push(id)
    await this.gate.promise
    return id
  }

  async *watch() {
    yield await this.gate.promise
  }
}

async function setup(options: ConcurrencyOptions = {}) {
  const [callerClock, providerClock] = [new SkippingClock(), new SkippingClock()]
  callerClock.skipped = 1000 * HOUR_MS
  const warn = vi.fn()
  const cluster = await clusterOf(0, { logger: { ...silentLogger, warn }, netTickTime: 10 * HOUR_MS })
  const [caller, provider] = [await cluster.add({ clock: callerClock }), await cluster.add({ clock: providerClock })]
  const worker = new Worker()
  provider.expose({ worker }, options)
  await knowsProviders(caller)
  await roundTrip(caller)

  const skip = (ms: number): void => {
    for (const clock of [callerClock, providerClock]) clock.skipped += ms
  }
  const remote = caller.proxy<Worker>('worker', { timeout: HOUR_MS })
  return { cluster, caller, provider, providerClock, remote, skip, warn, worker }
}

describe('a provider with a concurrency limit', () => {
  it('does not pass on a queued call that starts while it is passing on an earlier one', async () => {
    using _ = vi.spyOn(TimeSlice.prototype, 'take').mockReturnValue(true)
    const { provider, remote, worker } = await setup({ concurrency: 1 })
    using arrivals = vi.spyOn(IncomingCall.prototype, 'isAbandoned')
    const results = Promise.allSettled(range(3).map((id) => remote.work(id)))
    const { calls } = internalsOf(provider)
    await expect.poll(() => calls.served.list(), EVENTUALLY).toHaveLength(3)
    const [running, first, second] = arrivals.mock.contexts as [IncomingCall, IncomingCall, IncomingCall]
    first.canMove = second.canMove = () => true
    // The first refusal frees the slot, as a listener that cancels a local call can.
    const refused: IncomingCall[] = []
    for (const call of [first, second]) {
      const refuse = call.refuse.bind(call)
      call.refuse = (reason) => {
        refused.push(call)
        refuse(reason)
        running.fail(new Error('stopped'))
      }
    }

    calls.moveQueued()
    worker.gate.resolve()
    await results
    expect(refused).toHaveLength(1)
  })

  it('rejects calls while the arguments of waiting calls exceed mailboxBytes', async () => {
    const cluster = await clusterOf(0, { logger: silentLogger, limits: { mailboxBytes: 150_000 } })
    const [caller, provider] = [await cluster.add(), await cluster.add()]
    const gate = deferred()
    const worker = { save: (_text: string) => gate.promise }
    provider.expose({ worker }, { concurrency: 1 })
    await knowsProviders(caller)
    const save = () => caller.proxy<typeof worker>('worker').save('x'.repeat(100_000))

    const accepted = Promise.all(range(3).map(save))
    await expect(Promise.race([save(), accepted])).rejects.toMatchObject({ code: 'ERR_OVERLOADED' })
    gate.resolve()
    await accepted
    await save()
  })

  it('queues calls in order, and rejects the rest on every route', async () => {
    const { caller, provider, remote, worker } = await setup({ concurrency: 2, queue: 2 })
    const calls = range(4).map((id) => remote.work(id))

    const error = await failure(remote.work(4))
    expect([error instanceof RpcError, error.code]).toEqual([true, 'ERR_OVERLOADED'])
    await expect(caller.rpc(provider.name, 'worker', 'work', [5])).rejects.toThrow('overloaded')
    await expect.poll(() => worker.started, EVENTUALLY).toEqual([0, 1])

    worker.gate.resolve()
    expect(await Promise.all(calls)).toEqual(worker.started)
    for (const id of range(5)) expect(await caller.rpc(provider.name, 'worker', 'work', [id])).toBe(id)
  })

  it('is skipped while a stream takes its only slot', async () => {
    const { caller, remote, worker } = await setup({ concurrency: 1, queue: 0 })
    const stream = await remote.watch()
    const other = caller.expose({ worker: { work: () => -1 } })
    expect(await Promise.all(range(4).map((id) => remote.work(id)))).toEqual([-1, -1, -1, -1])

    await other.close()
    await stream.return?.()
    worker.gate.resolve()
    expect(await remote.work(1)).toBe(1)
  })

  it('gives away the place of a canceled call, but not its slot while it runs', async () => {
    const { remote, worker } = await setup({ concurrency: 1, queue: 1 })
    const controller = new AbortController()
    for (const id of [0, 1]) void failure(remote.work(id, controller.signal))
    await expect.poll(() => worker.started, EVENTUALLY).toEqual([0])
    controller.abort()

    const next = remote.work(2)
    expect((await failure(remote.work(3))).code).toBe('ERR_OVERLOADED')
    worker.gate.resolve()
    await next
    expect(worker.started).toEqual([0, 2])
  })

  it.each(['proxy', 'erpc'])('keeps the slot of a canceled stream until its generator stops (%s)', async (route) => {
    const { caller, provider } = await setup()
    const [started, canceled, gate] = [deferred(), deferred(), deferred()]
    const reports = {
      async *rows() {
        currentCall().signal.addEventListener('abort', () => canceled.resolve())
        started.resolve()
        yield await gate.promise
      },
      total: () => 1,
    }
    provider.expose({ reports }, { concurrency: 1, queue: 0 })
    await knowsProviders(caller)
    const remote = caller.proxy<typeof reports>('reports', { timeout: HOUR_MS })

    const controller = new AbortController()
    const { signal } = controller
    const rows =
      route === 'erpc'
        ? caller.rpc(provider.name, 'reports', 'rows', [], { signal })
        : toArray(withOptions(remote, { signal }).rows())
    await started.promise
    controller.abort()
    await Promise.allSettled([rows, canceled.promise])
    await roundTrip(caller)
    expect((await failure(remote.total())).code).toBe('ERR_OVERLOADED')

    gate.resolve()
    await roundTrip(caller)
    expect(await remote.total()).toBe(1)
  })

  it('does not start the calls of a caller that has crashed', async () => {
    const { cluster, caller, provider, remote, worker } = await setup({ concurrency: 1 })
    await remote.watch()
    void failure(remote.work(0))
    void failure(caller.rpc(provider.name, 'worker', 'work', [1]))
    await roundTrip(caller)
    await cluster.stop(caller)
    await expect.poll(() => provider.nodes(), EVENTUALLY).toEqual([])

    worker.gate.resolve()
    await provider.proxy<Worker>('worker').work(2)
    expect(worker.started).toEqual([2])
  })

  it.each([
    ['starts a new call before one that is late', 0.6, [0, 2, 1]],
    ['does not start a call that has expired in its queue', 1.1, [0, 2]],
  ])('%s', async (_, hours, started) => {
    const { caller, remote, skip, worker } = await setup({ concurrency: 1 })
    for (const id of [0, 1]) remote.work(id).catch(() => {})
    await roundTrip(caller)
    await expect.poll(() => worker.started, EVENTUALLY).toEqual([0])
    skip(hours * HOUR_MS)
    const fresh = remote.work(2)
    await roundTrip(caller)

    worker.gate.resolve()
    await fresh
    await roundTrip(caller)
    await expect.poll(() => worker.started, EVENTUALLY).toEqual(started)
  })

  it('lets other work run between synchronous methods', async () => {
    const { provider } = await setup()
    let runs = 0
    const slow = { block: () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 25) && ++runs }
    const other = { runs: () => runs }
    provider.expose({ slow }, { concurrency: 1 })
    provider.expose({ other }, { concurrency: 1 })

    const calls = range(4).map(() => provider.proxy<typeof slow>('slow').block())
    expect(await provider.proxy<typeof other>('other').runs()).toBe(1)
    await Promise.all(calls)
  })

  it('reports a lasting overload', async () => {
    const { provider, remote, skip, warn } = await setup({ concurrency: 1, queue: 0 })
    remote.work(0).catch(() => {})
    for (let i = 0; i < 25; i++) await failure(remote.work(1)).then(() => skip(1000))

    expect(provider.conditions.list()).toContainEqual(expect.objectContaining({ kind: 'overloaded-module' }))
    expect(warn).toHaveBeenCalledExactlyOnceWith({ module: 'worker' }, expect.stringContaining('worker is overloaded'))
  })

  it.each([{ queue: 1 }, { concurrency: 0 }, { concurrency: 1, queue: -1 }])('rejects %j', async (options) => {
    await expect(setup(options)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
  })
})

describe('a deadline', () => {
  it('includes the time that a call has spent in the socket of a blocked provider', async () => {
    const { cluster, provider, remote, skip, worker } = await setup()
    worker.gate.resolve()
    cluster.pause(provider)
    void failure(remote.work(0))
    skip(2 * HOUR_MS)
    cluster.resume(provider)

    await remote.work(1)
    expect(worker.started).toEqual([1])
  })

  it('survives a jump of one clock', async () => {
    const { providerClock, remote, worker } = await setup()
    worker.gate.resolve()
    providerClock.skipped += 2 * HOUR_MS

    await remote.work(1)
    expect(worker.started).toEqual([1])
  })
})

describe('an actor', () => {
  it('rejects the calls beyond its queue', async () => {
    const worker = new Worker()
    class Slow extends Actor {
      async work(id: number) {
        return await worker.work(id)
      }
    }
    const { caller } = await startHosts({ Slow }, { queue: 2 })
    const slow = caller.actor<Slow>('Slow', 'a')
    const calls = range(3).map((id) => slow.work(id))
    expect((await failure(slow.work(3))).code).toBe('ERR_OVERLOADED')

    worker.gate.resolve()
    await Promise.all([...calls, calls[2]?.then(() => slow.work(4))])
    expect(worker.started).toEqual([0, 1, 2, 4])
  })

  it('also fills its queue if its methods are synchronous', async () => {
    class Busy extends Actor {
      block(ms: number) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
      }
    }
    const { caller } = await startHosts({ Busy }, { queue: 1 })
    const busy = caller.actor<Busy>('Busy', 'a')
    await busy.block(0)

    await expect(Promise.all(range(10).map(() => busy.block(15)))).rejects.toMatchObject({ code: 'ERR_OVERLOADED' })
  })
})

describe('a burst that exceeds the limit of the connection', () => {
  it('does not add the refusals of calls over spawnedPerPeer to the waiting replies', async () => {
    const [caller, provider] = (await clusterOf(2, { limits: { spawnedPerPeer: 1 } })).nodes
    provider.expose({ files: { read: () => 'read' } })
    await knowsProviders(caller)
    const writable = deferred()
    using congested = vi.spyOn(CallerState.prototype, 'isCongested', 'get').mockReturnValue(true)
    using wait = vi.spyOn(internalsOf(provider).calls.transport, 'whenWritable').mockReturnValue(writable.promise)

    const files = caller.proxy<{ read(): string }>('files', { timeout: 10_000 })
    const waiting = files.read()
    try {
      expect((await failure(files.read())).code).toBe('ERR_RPC_REFUSED')
    } finally {
      for (const spy of [congested, wait]) spy.mockRestore()
      writable.resolve()
    }
    expect(await waiting).toBe('read')
  })

  it.each(['now', 'later', 'stream'] as const)('arrives as it was returned (%s)', async (method) => {
    const [caller, provider] = (await clusterOf(2, { limits: { linkHighWater: 10_000, linkMax: 200_000 } })).nodes
    const reused = { id: 0, bytes: new Uint8Array(50_000) }
    const files = {
      now: (id: number) => [Object.assign(reused, { id })],
      later: async (id: number) => [{ ...reused, id }],
      async *stream(id: number) {
        yield { ...reused, id }
      },
    }
    provider.expose({ files })

    const remote = caller.proxy<typeof files>('files', { timeout: 30_000 })
    const read = (id: number) => (method === 'stream' ? toArray(remote.stream(id)) : remote[method](id))
    expect((await Promise.all(range(100).map(read))).map(([file]) => file?.id)).toEqual(range(100))
  })
})

describe('calls over spawnedPerPeer', () => {
  it('are refused, with one warning that names the limit', async () => {
    const warn = vi.fn()
    const options = { limits: { spawnedPerPeer: 1 }, logger: { ...silentLogger, warn } }
    const [caller, provider] = (await clusterOf(2, options)).nodes
    const worker = new Worker()
    provider.expose({ worker })
    await knowsProviders(caller)

    const remote = caller.proxy<Worker>('worker')
    const running = remote.work(0)
    for (const id of [1, 2]) expect((await failure(remote.work(id))).code).toBe('ERR_RPC_REFUSED')
    worker.gate.resolve()
    await running
    expect(warn.mock.calls).toEqual([[{ node: caller.name }, expect.stringContaining('limits.spawnedPerPeer')]])
  })
})

describe('open streams', () => {
  it('have their own limit, and do not block other calls', async () => {
    const [node] = (await clusterOf(1, { limits: { spawnedPerPeer: 1 } })).nodes
    node.expose({ worker: new Worker(), other: { one: () => 1 } })
    const remote = node.proxy<Worker>('worker')
    const stream = await remote.watch()

    expect((await failure(remote.watch())).code).toBe('ERR_LIMIT')
    expect(await node.proxy('other').one?.()).toBe(1)
    await stream.return?.()
    await remote.watch()
  })
})
