import { type Job, Queue, QueueEvents, Worker, withBackend } from 'bullmq'
import { expectTypeOf, it } from 'vitest'
import { createTsunagiBackend, type TsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { startNode, type TsunagiNode } from '../../../src/index.ts'

interface Mail {
  readonly to: string
}
declare const node: TsunagiNode

it('accepts job types with every kind of connection', () => {
  for (const connection of [node, startNode(), { node, directory: './queues' }, { cluster: 'shop' }]) {
    const queue = new Queue<Mail>('mails', { connection }, createTsunagiBackend)
    expectTypeOf(queue.add).parameter(1).toEqualTypeOf<Mail>()

    const send = async (job: Job<Mail>): Promise<number> => job.data.to.length
    new Worker<Mail, number>('mails', send, { connection }, createTsunagiBackend)
    new QueueEvents<number>('mails', { connection }, createTsunagiBackend)
    // As after `setDefaultBackendFactory`.
    new Queue<Mail>('mails', { connection })
  }
})

it('infers the backend without job types, or through withBackend', () => {
  const untyped = new Queue('mails', { connection: node }, createTsunagiBackend)
  expectTypeOf(untyped.getBackend()).toEqualTypeOf<TsunagiBackend>()

  const typed = new (withBackend(createTsunagiBackend).Queue)<Mail>('mails', { connection: { cluster: 'shop' } })
  expectTypeOf(typed.getBackend()).toEqualTypeOf<TsunagiBackend>()
})
