/** @module-tag long */
import { Queue, Worker } from 'bullmq'
import { expect, it, vi } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { runBlock } from './run-block.ts'

describeServer(POSTGRES, 'the BullMQ recipe for instances without a route', (server) => {
  it('finishes while the old instance runs, and adds its scheduler once that has left', async () => {
    // Nodes with one name and separate EPMDs cannot connect.
    await using oldMachine = await Cluster.create()
    await using newMachine = await Cluster.create()
    const start = (machine: Cluster) => machine.start('app', { stores: { engine: POSTGRES.engine(server().url) } })
    const old = await start(oldMachine)
    const oldQueue = new Queue('emails', { connection: old }, createTsunagiBackend)
    await oldQueue.getJobCounts()

    const connection = await start(newMachine)
    const queue = new Queue('emails', { connection }, createTsunagiBackend)
    const worker = new Worker('emails', async () => {}, { connection }, createTsunagiBackend)
    const error = vi.fn()
    await runBlock('docs/operate/containers.md', 'upsertJobScheduler', { queue, worker, console: { error } })
    expect(await oldQueue.getJobSchedulers()).toEqual([])

    await oldQueue.close()
    await old.leave()
    await vi.waitFor(async () => expect(await queue.getJobSchedulers()).toMatchObject([{ key: 'digest' }]), 60_000)
    await Promise.all([worker.close(), queue.close()])
    expect(error).not.toHaveBeenCalled()
  })
})
