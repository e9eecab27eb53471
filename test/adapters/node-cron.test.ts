/** @module-tag slow */
import cron from 'node-cron'
import { describe, expect, it } from 'vitest'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { deferred } from '../../src/base/wait.ts'
import { Cluster, event } from '../support/cluster.ts'

const LEASE = 60_000

describe('the node-cron run coordinator', () => {
  it('runs each task on exactly one node, even right after a node goes down', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: [a.name] })
    const c = await cluster.start('c', { connectTo: [a.name, b.name] })
    await c.ready({ nodes: 2 })
    const [onA, ...others] = [a, b, c].map((node) => createRunCoordinator(node))
    const elected = async (run: string, coordinators = others) => {
      const answers = await Promise.all(coordinators.map((coordinator) => coordinator.shouldRun(run, LEASE)))
      return answers.filter(Boolean).length
    }
    expect(await onA?.shouldRun('report:1', LEASE)).toBe(true)
    expect(await elected('report:1')).toBe(0)
    expect(await elected('report:2')).toBe(1)
    const down = event(b, 'nodedown', a.name)
    void a.close()
    await down
    expect(await elected('report:3')).toBe(1)
    expect(await elected('report:1')).toBe(0)
  })

  it('accepts any name, and a lease from an environment variable', async () => {
    await using cluster = await Cluster.create()
    const { shouldRun } = createRunCoordinator(await cluster.start('a'))
    for (const run of ['report \ud83c:1', `${'x'.repeat(5000)}:1`, `${'x'.repeat(5000)}:2`]) {
      expect([await shouldRun(run, '60000' as never), await shouldRun(run, LEASE)]).toEqual([true, false])
    }
  })

  it('does not run a task before initial discovery has completed', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    expect(await createRunCoordinator(a).shouldRun('report:1', LEASE)).toBe(true)
    const answer = deferred<string[]>()
    const b = await cluster.start('b', { topologies: { app: { strategy: () => answer.promise } } })
    const isElected = createRunCoordinator(b).shouldRun('report:1', LEASE)
    answer.resolve([a.name])
    expect(await isElected).toBe(false)
  })

  it('makes node-cron log and skip a run without a loader, and run again when there is one', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    await a.connect(b.name)
    const options = { loader: b.name }
    createRunCoordinator(b, options)
    const runCoordinator = createRunCoordinator(a, options)
    expect(await runCoordinator.shouldRun('first', LEASE)).toBe(true)
    await b.close()

    const errors: unknown[] = []
    const log = (): void => {}
    const logger = { info: log, warn: log, debug: log, error: (_text: unknown, error: unknown) => errors.push(error) }
    const [skipped, ran] = [deferred<unknown>(), deferred()]
    const task = cron.schedule('* * * * * *', () => ran.resolve(), {
      name: 'report',
      distributed: true,
      runCoordinator,
      logger: logger as never,
    })
    task.on('execution:skipped', ({ reason }) => skipped.resolve(reason))
    expect(await skipped.promise).toBe('coordinator-error')
    expect(errors).toMatchObject([{ code: 'ERR_NO_LOADER' }])
    createRunCoordinator(await cluster.start('b'), options)
    await ran.promise
    await task.destroy()
  })
})
