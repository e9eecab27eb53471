import { PassThrough } from 'node:stream'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, type Interceptor } from '../../../src/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf } from '../support.ts'

describe.each(['Node.js', 'web'])('an idle %s stream is closed', (kind) => {
  function createLog() {
    const [opened, closed] = [deferred(), deferred()]
    const tail = (): AsyncIterable<string> => {
      opened.resolve()
      if (kind === 'web')
        return new ReadableStream({ start: (out) => out.enqueue('a'), cancel: () => closed.resolve() })
      const stream = new PassThrough().on('close', closed.resolve)
      stream.write('a')
      return stream
    }
    return { tail, later: async () => tail(), opened: opened.promise, closed: closed.promise }
  }
  type Log = ReturnType<typeof createLog>

  it.each(['tail', 'later'] as const)('when the consumer of %s() leaves its loop', async (method) => {
    const [node] = (await clusterOf(1)).nodes
    const log = createLog()
    node.expose({ log })

    for await (const _ of node.proxy<Log>('log')[method]()) break
    await expect(log.closed).resolves.toBeUndefined()
  })

  it('although an interceptor has wrapped it in a generator', async () => {
    const [caller, provider] = (await clusterOf(2)).nodes
    const log = createLog()
    async function* intercept(_call: unknown, next: () => Promise<AsyncIterable<string>>) {
      yield* await next()
    }
    provider.expose({ log }, { intercept: intercept as Interceptor })

    for await (const _ of caller.proxy<Log>('log').tail()) break
    await expect(log.closed).resolves.toBeUndefined()
  })

  it.each(['proxy', 'rpc'])('when a caller that uses %s crashes', async (route) => {
    const cluster = await clusterOf(2)
    const [caller, provider] = cluster.nodes
    const log = createLog()
    provider.expose({ log })

    if (route === 'rpc') void failure(caller.rpc(provider.name, 'log', 'later'))
    else await caller.proxy<Log>('log').later()
    await log.opened
    await cluster.stop(caller)
    await expect(log.closed).resolves.toBeUndefined()
  })

  it('when the consumer of an actor stops, or the turn that returned it fails', async () => {
    const [read, failed] = [createLog(), createLog()]
    class Tail extends Actor {
      async read() {
        return read.tail()
      }

      fail() {
        this.state = () => {}
        return failed.tail()
      }
    }
    const { caller } = await startHosts({ Tail })
    const actor = caller.actor<Tail>('Tail', 'a')

    for await (const _ of actor.read()) break
    await failure(actor.fail())
    expect(await Promise.all([read.closed, failed.closed])).toHaveLength(2)
  })
})
