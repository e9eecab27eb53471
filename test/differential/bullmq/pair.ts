import { Job } from 'bullmq'
import { expect, vi } from 'vitest'
import { type Application, HOUR_MS, type QueueScene } from './application.ts'
import { inAnyOrder } from './differences.ts'
import type { Servers } from './servers.ts'

export type Step = (scene: QueueScene, application: Application) => Promise<unknown>

/** The same application on Redis and on Tsunagi. */
export class Pair implements AsyncDisposable {
  readonly servers: Servers
  readonly redis: Application
  readonly tsunagi: Application

  private constructor(servers: Servers, redis: Application, tsunagi: Application) {
    this.servers = servers
    this.redis = redis
    this.tsunagi = tsunagi
  }

  static async open(servers: Servers, prefix: string): Promise<Pair> {
    // Every run starts at the same time, so that it can be replayed. After 2039, Redis's scores lose precision.
    vi.setSystemTime(Date.UTC(2030, 0))
    await servers.redis.flushall()
    return new Pair(servers, ...(await servers.open(prefix)))
  }

  /** Runs a step on both sides, and compares the results or errors. */
  async compare(queue: 0 | 1, step: Step): Promise<void> {
    const [expected, actual] = await Promise.all([outcome(this.redis, queue, step), outcome(this.tsunagi, queue, step)])
    expect(actual).toEqual(expected)
  }

  /** Like `compare`, for a step that moves the clock. `disturb` runs concurrently with Tsunagi's turn. */
  async compareInTurn(queue: 0 | 1, step: Step, disturb?: () => Promise<void>): Promise<void> {
    const start = Date.now()
    const expected = await outcome(this.redis, queue, step)

    vi.setSystemTime(start)
    const [actual] = await Promise.all([outcome(this.tsunagi, queue, step), disturb?.()])
    expect(actual).toEqual(expected)
  }

  async compareEvents(order: 'exact' | 'any' = 'exact'): Promise<void> {
    const take = ({ scenes }: Application): Promise<unknown> =>
      Promise.all(scenes.map((scene) => scene.takeEvents().then((all) => (order === 'any' ? inAnyOrder(all) : all))))
    const [expected, actual] = await Promise.all([take(this.redis), take(this.tsunagi)])
    expect(actual, 'events').toEqual(expected)
  }

  async compareState(): Promise<void> {
    await this.compareEvents()
    const take = ({ scenes }: Application): Promise<unknown> => Promise.all(scenes.map((scene) => scene.snapshot()))
    const [expected, actual] = await Promise.all([take(this.redis), take(this.tsunagi)])
    expect(plain(actual), 'state').toEqual(plain(expected))
  }

  async advance(hours: number): Promise<void> {
    vi.setSystemTime(Date.now() + hours * HOUR_MS)
    await this.servers.ageRedis(hours)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.redis.close(), this.tsunagi.close()])
  }
}

function outcome(application: Application, queue: 0 | 1, step: Step): Promise<unknown> {
  return step(application.scenes[queue], application).then(
    (result) => ({ result: plain(result) }),
    (error) => ({ error: plain(error) }),
  )
}

/** Replaces jobs and errors with their comparable fields. Stack traces differ by backend, so only their number counts. */
function plain(value: unknown): unknown {
  if (value instanceof Job) {
    const { stacktrace, toKey, ...fields } = value.toJSON() as { stacktrace: string[] | null; toKey?: unknown }
    return plain({ ...fields, stacktrace: stacktrace?.length })
  }
  if (value instanceof Error) {
    return { name: value.name, message: value.message, code: (value as { code?: unknown }).code }
  }
  if (Array.isArray(value)) return value.map(plain)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, plain(field)]))
}
