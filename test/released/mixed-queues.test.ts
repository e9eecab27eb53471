/** @module-tag long */
import { expect, it } from 'vitest'
import { QueueNodes } from '../adapters/bullmq/queue-nodes.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { createDatabase } from '../support/store-server.ts'
import { type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeReleased } from './build.ts'

describeReleased('queues in a mixed cluster', () => {
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'an upgrade and a rollback', (server) => {
      it.for(['warm', 'cold'] as const)(
        'run each job once with %s standbys, whichever build serves',
        async (standby) => {
          const released = loadReleased()
          await using nodes = await QueueNodes.create()
          const stores = await createDatabase(server())
          const [added, processed]: [unknown[], unknown[]] = [[], []]

          const start = async (name: string, build: Libraries, connectTo: string[]) => {
            const node = await nodes.cluster.start(name, { stores, connectTo }, build.startNode)
            const options = { connection: build === today ? { node, standby } : node }
            const queue = nodes.track(new build.Queue('jobs', options, build.createTsunagiBackend))
            const run = async ({ id }: { id?: string }) => void processed.push(id)
            const worker = nodes.track(new build.Worker('jobs', run, options, build.createTsunagiBackend))
            await queue.waitUntilReady()
            await queue.add('delayed', {}, { delay: 3_600_000 })
            const addJobs = async () => {
              for (let i = 0; i < 20; i++) added.push((await queue.add('job', {})).id)
            }
            return { node, queue, worker, addJobs }
          }

          let older = await start('first', released, [])
          for (const [i, build] of [today, released].entries()) {
            const newer = await start(`next${i}`, build, [older.node.name])
            await Promise.all([older.addJobs(), newer.addJobs()])
            expect(newer.node.service('bullmq_queues').node).toBe(older.node.name)

            await older.worker.close()
            await Promise.all([older.node.leave(), newer.addJobs()])
            older = newer
          }

          await expect.poll(() => older.queue.getJobCounts(), WAIT).toMatchObject({ completed: 120, delayed: 3 })
          expect(processed.sort()).toEqual(added.sort())
        },
      )
    })
  }
})
