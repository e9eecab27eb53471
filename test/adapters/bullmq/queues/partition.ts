import { mergeChanges } from '../../../../src/adapters/bullmq/queues/merging.ts'
import type { QueueSteps } from '../../../../src/adapters/bullmq/queues/steps.ts'
import { World } from './world.ts'

/** One side of a partition. Like the real server, it records itself for its successor. */
export class Side extends World {
  /** The entries as they were when the partition started. */
  #base = new Map<string, string>()

  constructor() {
    super()
    this.queues.saveServer('server')
  }

  override takeOver(): void {
    super.takeOver()
    this.queues.saveServer('server')
    this.flush()
  }

  /** Stores the pending changes, as every operation does. */
  flush(): void {
    this.do('isMaxed')
  }

  /** Starts a partition. This side keeps serving, and the returned side takes over from its copy. */
  split(): Side {
    this.flush()
    this.#base = new Map(this.stored)

    const other = new Side()
    other.now = this.now
    other.#base = this.#base
    for (const [key, json] of this.stored) other.stored.set(key, json)
    other.takeOver()
    other.queues.ids.isContested = true
    return other
  }

  /** What a service passes to `merge`: the loser's writes, and its deletions of entries that this side left alone. */
  changesOf(loser: Side): Map<string, string | undefined> {
    const base = this.#base
    const changes = new Map<string, string | undefined>()
    for (const [key, json] of loser.stored) if (base.get(key) !== json) changes.set(key, json)
    for (const [key, json] of base)
      if (!loser.stored.has(key) && this.stored.get(key) === json) changes.set(key, undefined)
    return changes
  }

  *merging(changes: ReadonlyMap<string, string | undefined>): QueueSteps {
    const rethrow = (error: unknown): never => {
      throw error
    }
    for (const _ of mergeChanges(this.queues, changes, rethrow)) {
      this.flush()
      yield
    }
    this.flush()
  }

  /** Ends the partition with this side as the winner. */
  merge(loser: Side): void {
    for (const _ of this.merging(this.changesOf(loser)));
  }

  /** Completes all waiting jobs, and returns their names in order. */
  runAll(): string[] {
    const names: string[] = []
    for (let id = this.take(); id; id = this.take()) {
      names.push(this.nameOf(id) as string)
      this.complete(id)
    }
    return names
  }

  nameOf(id: string): string | undefined {
    return this.do('getJobData', id)?.name
  }

  /** Adds a parent whose children have the given ids. Each job's name is its id. */
  addFlow(parentId: string, childIds: readonly string[]): void {
    const queueKey = 'bull:mails'
    const entry = (jobId: string, parentKeyOpts: object, parent?: { id: string; queueKey: string }) => ({
      jobData: { name: jobId, data: '{}', opts: {}, timestamp: this.now, ...(parent && { parent }) },
      jobId,
      parentKeyOpts,
      prefix: 'bull',
      queueName: 'mails',
    })
    this.do('addFlow', [
      entry(parentId, { addToWaitingChildren: true }),
      ...childIds.map((id) => entry(id, { parentKey: `${queueKey}:${parentId}` }, { id: parentId, queueKey })),
    ])
  }

  upsertScheduler(every: number): void {
    this.do('addJobScheduler', 'tick', this.now, '{}', {}, { name: 'tick', every }, {})
  }

  /** Takes the next job as a BullMQ worker does, which also advances the job's scheduler. */
  override take(token = 'token'): string | 0 | undefined {
    const id = super.take(token)
    if (typeof id === 'string' && id.startsWith('repeat:'))
      this.do('updateJobSchedulerNextMillis', 'tick', this.now, '{}', {}, id)
    return id
  }
}
