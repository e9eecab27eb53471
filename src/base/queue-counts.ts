/** The number of jobs in each state of one job queue. */
export interface QueueCounts {
  readonly name: string
  readonly isPaused: boolean
  readonly waiting: number
  readonly active: number
  readonly delayed: number
  readonly completed: number
  readonly failed: number
}

/**
 * Counts the jobs of the queues that this process serves, by the store that holds them. The BullMQ adapter writes this
 * map and the node's reports read it, so that neither has to load the other.
 */
export const queueCounters = new WeakMap<object, () => QueueCounts[]>()
