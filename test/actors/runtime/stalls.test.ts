/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { clusterOf } from '../../calls/support.ts'
import { collectLogs, Log, startHosts } from '../hosts.ts'

it('a method that outlasts a stall of its host runs once, and is not aborted', async () => {
  const [started, release] = [deferred<string>(), deferred()]
  const runs: boolean[] = []
  class Order extends Actor {
    async pay(signal: AbortSignal) {
      started.resolve(this.node.name)
      await release.promise
      return runs.push(signal.aborted)
    }
  }
  const cluster = await clusterOf(3)
  const [caller, a, b] = cluster.nodes
  await a.hostActors({ Order })
  await b.hostActors({ Order })

  const paid = caller.actor<Order>('Order', '1').pay(new AbortController().signal)
  const host = (await started.promise) === a.name ? a : b
  const send = vi.spyOn(internalsOf(caller).calls.transport, 'send')
  cluster.pause(host)
  await vi.waitFor(() => expect(send).toHaveBeenCalled(), { timeout: 20_000 })
  cluster.resume(host)
  await caller.ping(host.name)
  release.resolve()

  expect(await paid).toBe(1)
  expect(runs).toEqual([false])
})

it('warns that a host that loses its lock skips onStop', { tags: ['long'] }, async () => {
  class Draft extends Log {
    protected override onStop(): void {}
  }
  const { logged, logger } = collectLogs()
  const { cluster, caller, addHost } = await startHosts(
    { Log },
    { node: { logger, stores: { members: ['node1@127.0.0.1'] } } },
  )
  const host = await addHost({ Draft })
  await caller.actor<Draft>('Draft', 'a').add(1)

  cluster.partition([host])

  await expect.poll(() => logged, { timeout: 30_000 }).toContainEqual(expect.stringContaining('onStop() was skipped'))
})
