/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { Cluster } from '../support/cluster.ts'
import type { OsProcess } from '../support/os-process.ts'

const FIXTURE = fileURLToPath(new URL('fixtures/pricing-node.mjs', import.meta.url))
const CALLERS = 64

interface Pricing {
  quote(id: number): { id: number; node: string }
}

/** Starts a node that calls `pricing` continuously, until `stop` is called or the test ends. */
async function startLoad(cluster: Cluster, idempotent: boolean) {
  const node = await cluster.start('caller')
  const prices = node.proxy<Pricing>('pricing', { timeout: 30_000, idempotent })
  const answeredBy = new Set<string>()
  const errors: unknown[] = []
  let calls = 0
  let isRunning = true

  const loops = Array.from({ length: CALLERS }, async () => {
    while (isRunning && errors.length === 0) {
      const id = ++calls
      await prices.quote(id).then(
        (reply) => (reply.id === id ? answeredBy.add(reply.node) : errors.push(`wrong reply to ${id}`)),
        (error: unknown) => errors.push(error),
      )
    }
  })

  const startProvider = async (alive: string) => {
    const name = `${alive}@127.0.0.1`
    const options = { name, cookie: cluster.cookie, epmd: { port: cluster.epmdPort }, connectTo: node.name }
    const child = startNodeProcess([FIXTURE, JSON.stringify(options)])
    onTestFinished(() => child[Symbol.asyncDispose]())
    await vi.waitFor(() => expect(answeredBy.has(name) || errors.length > 0).toBe(true), 30_000)
    return child
  }

  const stop = async () => {
    isRunning = false
    await Promise.all(loops)
    return { calls, errors }
  }
  return { startProvider, stop }
}

it('a rolling deploy under load fails no call, and runs each call once', { timeout: 120_000 }, async () => {
  await using cluster = await Cluster.create()
  const { startProvider, stop } = await startLoad(cluster, false)
  const terminate = async (child: OsProcess): Promise<number> => {
    child.kill('SIGTERM')
    return Number((await child.waitForOutput(/^ran \d+$/, { timeout: 40_000 })).slice('ran '.length))
  }

  // First each new instance starts before an old one stops. Then all stop before their replacement starts.
  let runs = 0
  const replacements: OsProcess[] = []
  for (const [index, old] of [await startProvider('old0'), await startProvider('old1')].entries()) {
    replacements.push(await startProvider(`new${index}`))
    runs += await terminate(old)
  }
  for (const count of await Promise.all(replacements.map(terminate))) runs += count
  const last = await startProvider('last')

  const { calls, errors } = await stop()
  expect(errors).toEqual([])
  expect(runs + (await terminate(last))).toBe(calls)
})

it('idempotent calls survive a provider that is killed and one that is frozen', { timeout: 120_000 }, async () => {
  await using cluster = await Cluster.create()
  const { startProvider, stop } = await startLoad(cluster, true)
  const [killed, frozen] = [await startProvider('killed'), await startProvider('frozen')]

  killed.kill('SIGKILL')
  await startProvider('healthy')
  frozen.kill('SIGSTOP')

  expect((await stop()).errors).toEqual([])
  frozen.kill('SIGKILL')
})
