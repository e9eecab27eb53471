import { setImmediate } from 'node:timers/promises'
import { Job, Queue, QueueEvents } from 'bullmq'
import { expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { type Clock, systemClock } from '../../../src/base/clock.ts'
import { Cluster } from '../../support/cluster.ts'

/** Requests time out immediately. */
const clock: Clock = {
  now: systemClock.now,
  after: (ms, callback, options) => systemClock.after(ms === 30_000 ? 0 : ms, callback, options),
}

// BullMQ turns a failure of either request behind `waitUntilFinished` into an unhandled rejection.
it('waitUntilFinished outlasts an outage, and rejects only to its caller', async () => {
  await using cluster = await Cluster.create()
  const connection = { node: await cluster.start('web', { clock }), serve: false }
  const queue = new Queue('mails', { connection, skipMetasUpdate: true }, createTsunagiBackend)
  const events = new QueueEvents('mails', { connection }, createTsunagiBackend).on('error', () => {})
  const wait = () =>
    new Job(queue, 'mail', {}, {}, '1').waitUntilFinished(events, 20_000).catch(({ message }) => message)
  const first = wait()
  await expect(queue.getJobCounts()).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

  const server = await cluster.start('server', { connectTo: connection.node.name })
  const served = new Queue('mails', { connection: server }, createTsunagiBackend)
  expect(await first).toContain('Missing key')

  await served.close()
  await server.close()
  const second = wait()
  await expect(queue.getJobCounts()).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  await connection.node.close()
  expect(await second).toContain('closed')
  await events.close()
  await setImmediate()
})

it('a timeout says that the store of the queues has no quorum', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { clock })
  const connection = { node, members: [node.name, 'b@127.0.0.1'] }
  const queue = new Queue('mails', { connection, skipMetasUpdate: true }, createTsunagiBackend)
  await expect.poll(() => node.stores()[0]?.status.missing, { timeout: 20_000 }).toContain('b@127.0.0.1')
  await expect(queue.getJobCounts()).rejects.toThrow(/the store bullmq rejects writes: waiting for b@127.0.0.1/)
  await node.close()
})
