import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'

/** A `Worker`, or a `QueueEvents`. */
export interface Consumer {
  readonly name: string
  /** A worker has it. It tracks a job until the job's outcome is stored. */
  readonly lockManager?: { getTrackedJobIds(): string[] }
  close(): Promise<void>
}

/**
 * Makes `node.leave()` close a worker first, and wait for its running jobs. An event reader closes last, because running
 * work may be waiting for a job's result.
 *
 * @param finished resolves when the consumer closes its backend. Its `close()` may resolve only after `leave()`, which it
 *   calls itself on a node that BullMQ has started
 */
export function closeAtLeave(consumer: Consumer, isWorker: boolean, node: TsunagiNode, finished: Promise<void>): void {
  const close = (): Promise<void> => Promise.race([consumer.close(), finished])
  const holders = (): string[] =>
    consumer.lockManager?.getTrackedJobIds().map((id) => `job ${id} of the queue ${JSON.stringify(consumer.name)}`) ??
    []

  const shutdown = internalsOf(node).shutdown
  void finished.then(
    isWorker ? shutdown.during('intake', close, { kind: 'job', holders }) : shutdown.during('close', close),
  )
}
