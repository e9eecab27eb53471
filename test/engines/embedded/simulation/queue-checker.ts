import { MergeWatch } from '../../../../src/adapters/bullmq/merge-watch.ts'
import { mergeChanges } from '../../../../src/adapters/bullmq/queues/merging.ts'
import { QueueError } from '../../../../src/adapters/bullmq/queues/operation.ts'
import { type OperationName, run } from '../../../../src/adapters/bullmq/queues/operations.ts'
import { Queues } from '../../../../src/adapters/bullmq/queues/queues.ts'
import type { QueueReply } from '../../../../src/adapters/bullmq/server.ts'
import { errorMessage } from '../../../../src/base/errors.ts'
import type { TsunagiNode } from '../../../../src/index.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import type { ServiceState } from '../../../../src/store/services/service-state.ts'
import { RECOVERY, STARTUP } from './role-checker.ts'
import { type InstanceContext, ServiceCluster } from './service-cluster.ts'
import type { SimulatedClient } from './simulated-client.ts'
import type { SimulatedProcess } from './simulated-process.ts'

const QUEUE = 'bull:jobs'
/** By this time, each side of the partition has a server. */
const JOBS_START_MS = STARTUP + 15_000
const HEAL_MS = JOBS_START_MS + 5000
const JOBS_PER_WORKER = 6
/** Jobs end within this time after the partition has, which is when the queues merge. */
const JOBS_END_MS = 1500

type Request = readonly [client: string, name: OperationName, args: readonly unknown[]]

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface QueueReport {
  readonly completed: number
  /** The requests that reached a server without their job. */
  readonly rejected: number
}

/**
 * Runs a schedule with a random partition: workers on both sides take BullMQ jobs from the real queues, and finish them
 * while the sides merge. It checks that no worker gets an error, which would make BullMQ fail a job that succeeded.
 *
 * @throws ScheduleError
 */
export async function checkQueues({ seed }: { readonly seed: number }): Promise<QueueReport> {
  using schedule = new QueueSchedule({ seed, voters: false }, 0x1b873593)
  return await schedule.run()
}

class QueueSchedule extends ServiceCluster {
  #unfinished = 0
  #completed = 0
  #rejected = 0

  async run(): Promise<QueueReport> {
    const { links, processes } = this.cluster.simulation
    await this.runUntil(STARTUP)
    const left = [...processes.keys()]
    const right = left.splice(1 + this.random.below(left.length - 1))
    for (const a of left) for (const b of right) links.block(a, b)

    await this.runUntil(HEAL_MS)
    links.unblockAll()
    await this.runUntil(HEAL_MS + RECOVERY)

    if (this.#unfinished > 0) this.fail(`${this.#unfinished} jobs have not finished`)
    return { completed: this.#completed, rejected: this.#rejected }
  }

  protected createService(state: ServiceState, { isMerging }: InstanceContext): ServiceInstance {
    const { simulation } = this.cluster
    const queues = new Queues(() => Math.floor(simulation.now))
    for (const _ of queues.restore(state.entries<string>()));
    const persist = (): void => {
      queues.saveEvents()
      for (const [key, text] of queues.changes.take()) state.set(key, text)
    }
    const handle = ([client, name, args]: Request): QueueReply => {
      try {
        const given = args.map((arg) => arg ?? undefined)
        return [run(queues, QUEUE, name, given, { now: queues.now(), client, worker: {} })]
      } catch (error) {
        if (!(error instanceof QueueError)) throw error
        this.#rejected++
        return [null, error.message, error.code, isMerging()]
      } finally {
        persist()
      }
    }
    const onError = (error: unknown): void => {
      this.failure ??= `a change was lost in a merge: ${errorMessage(error)}`
    }

    return {
      handleCall: (request) => JSON.stringify(handle(JSON.parse(request as string))),
      *merge(changes) {
        for (const step of mergeChanges(queues, changes as ReadonlyMap<string, string | undefined>, onError)) {
          persist()
          yield step
        }
        persist()
      },
    }
  }

  protected clientStarted(process: SimulatedProcess, client: SimulatedClient): void {
    const { simulation } = this.cluster
    const clock = simulation.clockOf(process)
    const watch = new MergeWatch({ pg: () => client.scope, clock, closed: false } as unknown as TsunagiNode, 'x')
    const request = async (name: OperationName, ...args: unknown[]): Promise<unknown> => {
      const text = JSON.stringify([process.client, name, args] satisfies Request)
      const submit = async () =>
        JSON.parse((await client.service.call(text, { timeout: Number.POSITIVE_INFINITY })) as string)
      const [result, message] = await watch.send(submit)
      if (message !== undefined) throw new Error(`${name} was rejected: ${message}`)
      return result
    }
    const until = (time: number) => new Promise<void>((resolve) => clock.after(time - simulation.now, resolve))

    const work = async (token: string): Promise<void> => {
      await until(JOBS_START_MS)
      await request('addJob', { name: 'job', data: '{}', opts: {}, timestamp: 0 }, token)
      const [, id] = (await request('moveToActive', token)) as [unknown, string]
      await until(HEAL_MS + this.random.next() * JOBS_END_MS)
      await request('finish', id, 'completed', '"done"', undefined, token, false)
      this.#unfinished--
      this.#completed++
    }
    for (let job = 0; job < JOBS_PER_WORKER; job++) {
      this.#unfinished++
      work(`${process.name}-${job}`).catch((error: unknown) => {
        this.failure ??= `${process.client}: ${errorMessage(error)}`
      })
    }
  }
}
