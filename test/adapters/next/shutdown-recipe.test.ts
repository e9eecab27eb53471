/** @module-tag slow */
// Runs the guide's `lib/shutdown.ts` with a server that reports `after()` callbacks as Next.js documents it.
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Cluster } from '../../support/cluster.ts'

const RECIPE = new URL('../../../examples/nextjs/lib/shutdown.ts', import.meta.url).href
const CONTEXT = Symbol.for('@next/request-context')
/** Far longer than an idle node needs to leave. */
const WORK_MS = 1000

it('keeps the node and the process running for the after() callback of a request in flight', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const { leaveOnSignal } = await import(RECIPE)
  onTestFinished(() => {
    vi.restoreAllMocks()
    Reflect.deleteProperty(globalThis, CONTEXT)
  })
  const exited = deferred()
  vi.spyOn(process, 'exit').mockImplementation(() => exited.resolve() as never)
  const on = vi.spyOn(process, 'on').mockReturnThis()
  leaveOnSignal(node)
  const shutDown = on.mock.lastCall?.[1] as () => Promise<void>
  on.mockRestore()

  let count: number | undefined
  const callback = async () => {
    await setTimeout(WORK_MS)
    count = await node.store().increment('sent')
  }
  const server = createServer((_, response) => {
    void shutDown()
    response.once('close', () => Reflect.get(globalThis, CONTEXT)?.get().waitUntil(callback())).end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)

  await exited.promise
  expect([count, cluster.lines('warn', 'cut work short')]).toEqual([1, []])
})
