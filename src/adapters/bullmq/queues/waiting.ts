// Long polls: workers wait for a job, and event readers wait for an event.
import type { QueueEvent } from './event-log.ts'
import type { QueueOperation } from './operation.ts'
import type { Marker, Waiter } from './queue.ts'

/** Events in the format of Redis's `XREAD`, which includes the stream key. */
export type ReadEvents = [[key: string, events: QueueEvent[]]]

/** Adds a waiter, and returns a function that removes it. */
function add<T>(waiters: Waiter<T>[], waiter: Waiter<T>): () => void {
  waiters.push(waiter)
  return () => {
    const index = waiters.indexOf(waiter)
    if (index >= 0) waiters.splice(index, 1)
  }
}

/** Calls `end` when a job may be ready. Returns a function that cancels the wait. */
export function waitForJob(op: QueueOperation, end: (marker: Marker | undefined) => void): () => void {
  const { client, queue } = op
  const { nextDue } = queue
  if (queue.waitingCount > 0 && queue.isOpen) end({ member: '0', score: 0 })
  else if (nextDue !== undefined) {
    queue.nextDue = undefined
    end({ member: '1', score: nextDue })
  } else return add(queue.workers, { client, end })
  return () => {}
}

/** Calls `end` as soon as there are events after `id`. Returns a function that cancels the wait. */
export function readEvents(
  op: QueueOperation,
  id: string,
  end: (events: ReadEvents | undefined) => void,
): (isReaderGone?: boolean) => void {
  const { events, key } = op.queue
  op.queues.markRead(op.queue)
  const from = id === '$' ? events.last : id
  events.skipTo(from)
  events.readerReturned(from, op.queues.now())

  const reply = (list: QueueEvent[]): void => {
    events.expectReader(from, list.at(-1)?.[0] ?? from, op.queues.now())
    end(list.length === 0 ? undefined : [[`${key}:events`, list]])
  }

  const available = events.after(from)
  if (available.length > 0) {
    reply(available)
    return () => {}
  }

  const { readers } = op.queue
  const reader: Waiter<string> = {
    client: op.client,
    end: (last) => reply(last === undefined ? [] : events.after(from)),
  }
  const remove = add(readers, reader)
  return (isReaderGone = false) => {
    // A reader whose poll has timed out polls again.
    if (!isReaderGone && readers.includes(reader)) events.expectReader(from, from, op.queues.now())
    remove()
  }
}

/** Returns the id from which a reader starts in order to receive all future events. */
export function lastEvent({ queue, queues }: QueueOperation): string {
  queues.markRead(queue)
  const { last } = queue.events
  queue.events.expectReader(last, last, queues.now())
  return last
}
