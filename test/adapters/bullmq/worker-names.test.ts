import { expect, it } from 'vitest'
import { pausedName, WorkerNames } from '../../../src/adapters/bullmq/worker-names.ts'
import { fakeNode } from './fake-node.ts'

it("finds a queue's own workers, named or not, and lists a paused worker only once", () => {
  const { join, node } = fakeNode()
  const names = new WorkerNames(node)
  join(`bull:${btoa('sms')}`, 'unnamed')
  join(`bull:${btoa('sms')}:w:sender`, 'named')
  join(`bull:${btoa('sms')}:qe`, 'reader')
  join(`bull:${btoa('sms-eu')}`, 'other')
  join(pausedName('bull:sms'), 'named')
  expect([names.workerNodes('bull:sms'), names.countPausedWorkers('bull:sms')]).toEqual([['unnamed', 'named'], 1])
  expect(names.list.match(/(?<=addr=)\w+/g)).toEqual(['unnamed', 'named', 'reader', 'other'])
})
