/** @module-tag slow */
import { expect, it } from 'vitest'
import { processGauge } from '../../../src/engines/embedded/memory-gauge.ts'
import { QueueNodes } from './queue-nodes.ts'

it('a job works when it is wrapped in a Proxy', async () => {
  await using nodes = await QueueNodes.create()
  const { queue } = await nodes.start('a')
  const job = new Proxy(await queue.add('mail', {}), {})
  await job.updateProgress(50)
  expect([await job.log('sent'), await job.getState()]).toEqual([1, 'waiting'])
})

it("the events of a removed job count toward the stores' memory limit", async () => {
  await using nodes = await QueueNodes.create()
  const { queue } = await nodes.start('a')
  const job = await queue.add('mail', {})
  await job.updateProgress('x'.repeat(5_000_000))
  await job.remove()
  const { share, limitBytes } = processGauge.usage()
  expect(share * limitBytes).toBeGreaterThan(5_000_000)
})
