import * as adding from './adding.ts'
import * as changing from './changing.ts'
import { getMetrics } from './metrics.ts'
import { checkName, QueueError, QueueOperation, type RequestContext } from './operation.ts'
import type { Queues } from './queues.ts'
import * as rateLimit from './rate-limit.ts'
import * as reading from './reading.ts'
import * as removing from './removing.ts'
import * as schedulers from './schedulers.ts'
import { lastEvent } from './waiting.ts'
import * as working from './working.ts'

const { addFlow, addJob, addJobs } = adding
const { getRateLimitTtl, removeRateLimitKey, setRateLimit } = rateLimit
const { isScheduled, ...schedulerOperations } = schedulers
const { restartJobsOf, withNext, withoutNext, ...workerOperations } = working

/** All queue operations by name. The names match BullMQ's `IQueueBackend` wherever it has an equivalent method. */
const operations = {
  addFlow,
  addJob,
  addJobs,
  getMetrics,
  getRateLimitTtl,
  lastEvent,
  removeRateLimitKey,
  setRateLimit,
  ...changing,
  ...reading,
  ...removing,
  ...schedulerOperations,
  ...workerOperations,
}

export type Operations = typeof operations
export type OperationName = keyof Operations
export const operationNames = Object.keys(operations) as OperationName[]
/** An operation's arguments, without the leading context. */
export type Arguments<Name extends OperationName> = Operations[Name] extends (
  op: QueueOperation,
  ...args: infer A
) => unknown
  ? A
  : never
export type OperationResult<Name extends OperationName> = ReturnType<Operations[Name]>

/** Whether an operation is read-only, and therefore safe to repeat. */
export function isReadOnly(name: OperationName): boolean {
  return Object.hasOwn(reading, name)
}

/** Runs an operation on a queue. @throws QueueError */
export function run(
  queues: Queues,
  queueKey: string,
  name: OperationName,
  args: readonly unknown[],
  context: RequestContext,
): unknown {
  if (!Object.hasOwn(operations, name)) {
    throw new QueueError(-1, `the process that serves the queues does not support ${name}: upgrade Tsunagi on it`)
  }
  const operation = operations[name] as (op: QueueOperation, ...args: readonly unknown[]) => unknown
  const queue = queues.get(checkName(queueKey, 'the queue name'))
  return operation(new QueueOperation(queues, queue, context), ...args)
}
