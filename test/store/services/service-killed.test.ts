/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { startNodeProcess } from '../../support/child.ts'
import { Cluster } from '../../support/cluster.ts'
import type { OsProcess } from '../../support/os-process.ts'

const WORKER = fileURLToPath(new URL('./service-worker.ts', import.meta.url))
const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']

it('a service applies each call exactly once while its processes are killed and frozen', {
  timeout: 200_000,
}, async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('caller', { connectTo: names })
  const workers = new Map<string, OsProcess>()
  const start = async (name: string): Promise<void> => {
    const worker = startNodeProcess([
      '--import',
      'tsx',
      WORKER,
      name,
      'c',
      String(cluster.epmdPort),
      node.name,
      ...names,
    ])
    workers.set(name, worker)
    await worker.waitForOutput(/^ready$/, { timeout: 60_000 })
  }
  const service = node.service('count')
  const sums = new Set<number>()
  let isOver = false
  const call = async (): Promise<void> => {
    while (!isOver) sums.add(await service.call<number>(1, { timeout: 60_000 }))
  }
  try {
    for (const name of names) await start(name)
    const calls = Array.from({ length: 20 }, call)
    for (let round = 0; round < 6; round++) {
      const before = sums.size
      await expect.poll(() => sums.size, { timeout: 60_000 }).toBeGreaterThan(before + 1000)
      const victim = service.node as string
      const worker = workers.get(victim) as OsProcess
      if (round % 3 === 2) {
        worker.kill('SIGSTOP')
        await expect.poll(() => service.node, { timeout: 60_000 }).not.toBe(victim)
        worker.kill('SIGCONT')
      } else {
        worker.kill('SIGKILL')
        await worker.exited
        await start(victim)
      }
    }
    isOver = true
    await Promise.all(calls)
    // Each call returned a distinct sum, with no gaps.
    expect(Math.max(...sums)).toBe(sums.size)
  } finally {
    isOver = true
    for (const worker of workers.values()) await worker[Symbol.asyncDispose]()
  }
})
