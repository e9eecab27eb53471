import { expect, it, vi } from 'vitest'
import { MergeWatch } from '../../../src/adapters/bullmq/merge-watch.ts'
import type { QueueReply } from '../../../src/adapters/bullmq/server.ts'
import { fakeNode } from './fake-node.ts'

const REJECTED: QueueReply = [null, 'missing job', -1]
const MERGING: QueueReply = [null, 'missing job', -1, true]

function setUp() {
  const fake = fakeNode()
  fake.join('queues', 'a@host')
  const watch = new MergeWatch(fake.node, 'queues')
  /** Whether a request is sent again after this reply, which takes `delayMs` to arrive. */
  const isRetried = async (reply: QueueReply, delayMs = 0): Promise<boolean> => {
    const submit = vi.fn(async (): Promise<QueueReply> => ['done']).mockResolvedValueOnce(reply)
    const result = watch.send(submit)
    fake.clock.advance(delayMs)
    await fake.advance(100)
    return (await result) !== reply
  }
  return { ...fake, isRetried, watch }
}

it("retries a single server's rejection only while that server is merging, and the node is open", async () => {
  const { isRetried, join, node } = setUp()
  join('other service', 'b@host')
  expect([await isRetried(REJECTED), await isRetried(MERGING)]).toEqual([false, true])
  Object.assign(node, { closed: true })
  expect(await isRetried(MERGING)).toBe(false)
})

it('retries only rejections while there are two servers', async () => {
  const { isRetried, join } = setUp()
  join('queues', 'b@host')
  expect(await isRetried(REJECTED)).toBe(true)
  expect([await isRetried(['result']), await isRetried([null, 'too large', 'ERR_LIMIT'])]).toEqual([false, false])
})

it.each([
  [1999, true],
  [2000, false],
])('a slow request sent %i ms after the second server stopped is retried: %s', async (ms, expected) => {
  const { clock, isRetried, join, leave } = setUp()
  join('queues', 'b@host')
  clock.advance(10_000)
  leave('queues', 'b@host')
  clock.advance(ms)
  join('other service', 'b@host')
  expect(await isRetried(REJECTED, 5000)).toBe(expected)
})

it('returns the rejection after retrying for a minute', async () => {
  const { advance, watch } = setUp()
  const onReply = vi.fn()
  void watch.send(async () => MERGING).then(onReply)
  await advance(59_900)
  expect(onReply).not.toHaveBeenCalled()
  await advance(100)
  expect(onReply).toHaveBeenCalledExactlyOnceWith(MERGING)
})
