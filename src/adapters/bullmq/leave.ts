import type { Job } from 'bullmq'
import { errorMessage } from '../../base/errors.ts'
import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'

/** A `Worker`, or a `QueueEvents`. */
export interface Consumer {
  readonly name: string
  /** A worker has it. It tracks a job until the job's outcome is stored. */
  readonly lockManager?: { getTrackedJobIds(): string[] }
  /** A worker calls its processor through this method. */
  callProcessJob?(job: Job, token: string, signal?: AbortSignal): Promise<unknown>
  close(): Promise<void>
}

const describeJob = (id: string | undefined, { name }: Consumer): string =>
  `job ${id} of the queue ${JSON.stringify(name)}`

/**
 * Makes `node.leave()` close a worker first, and wait for its running jobs. An event reader closes last, because running
 * work may be waiting for a job's result.
 *
 * @param finished resolves when the consumer closes its backend. Its `close()` may resolve only after `leave()`, which it
 *   calls itself on a node that BullMQ has started
 */
export function closeAtLeave(consumer: Consumer, isWorker: boolean, node: TsunagiNode, finished: Promise<void>): void {
  const close = (): Promise<void> => Promise.race([consumer.close(), finished])
  const holders = (): string[] => consumer.lockManager?.getTrackedJobIds().map((id) => describeJob(id, consumer)) ?? []

  const shutdown = internalsOf(node).shutdown
  requeueLateFailures(consumer, node)
  void finished.then(
    isWorker ? shutdown.during('intake', close, { kind: 'job', holders }) : shutdown.during('close', close),
  )
}

/**
 * After the drain, the node stops what a job may be using: singletons, actors, modules and GenServers. Nothing tells their
 * errors from the job's own, so a job that fails by then returns to its queue, without using up an attempt.
 */
function requeueLateFailures(worker: Consumer, node: TsunagiNode): void {
  const { shutdown } = internalsOf(node)
  const runProcessor = worker.callProcessJob?.bind(worker)
  if (runProcessor === undefined) return

  worker.callProcessJob = async (job, token, signal) => {
    try {
      return await runProcessor(job, token, signal)
    } catch (error) {
      if (!shutdown.hasReached('release')) throw error
      const name = `${describeJob(job.id, worker)}: ${errorMessage(error)}`
      const report = (): boolean => shutdown.cutShort('jobs failed after the drain, and will run again', [name])
      // If this fails, either the processor has moved the job itself, or the job stalls as after a crash.
      await job.moveToWait(token).then(report, () => {})
      // BullMQ recognizes this name, and neither stores an outcome nor emits `failed`.
      throw Object.assign(new Error(name), { name: 'WaitingError' })
    }
  }
}
