import { Queue, Worker } from 'bullmq'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import type { StartOptions, TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'

/** A timeout for `expect.poll` that is long enough for a busy machine. */
export const WAIT = { timeout: 40_000 }

export const openQueue = (name: string, node: TsunagiNode) =>
  new Queue(name, { connection: node }, createTsunagiBackend)

/** A node of this process or of another one. */
export interface Peer {
  readonly node: { readonly name: string }
}

/** A node that keeps a copy of the `jobs` queue. */
export interface QueueNode {
  readonly node: TsunagiNode
  readonly queue: ReturnType<typeof openQueue>
  work(processor: () => Promise<unknown>): { close(): Promise<void> }
}

/** The nodes of one test, with their queues and workers. They are closed together. */
export class QueueNodes implements AsyncDisposable {
  readonly cluster: Cluster
  readonly #opened: { close(force?: boolean): Promise<unknown> }[] = []

  private constructor(cluster: Cluster) {
    this.cluster = cluster
  }

  static async create(): Promise<QueueNodes> {
    return new QueueNodes(await Cluster.create())
  }

  /** Starts a node that connects to `peers`, and waits until it has a copy of the queues. */
  async start(name: string, peers: readonly Peer[] = [], options: StartOptions = {}): Promise<QueueNode> {
    const node = await this.cluster.start(name, { connectTo: peers.map(({ node }) => node.name), ...options })
    await node.ready({ nodes: peers.length, ...WAIT })

    const queue = this.track(openQueue('jobs', node))
    await queue.getJobCounts()
    await node.store({ name: 'bullmq' }).ready({ nodes: peers.length, ...WAIT })

    const work: QueueNode['work'] = (processor) =>
      this.track(new Worker('jobs', processor, { connection: node }, createTsunagiBackend))
    return { node, queue, work }
  }

  track<T extends { close(force?: boolean): Promise<unknown> }>(resource: T): T {
    this.#opened.push(resource)
    return resource
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const resource of this.#opened.reverse()) await resource.close(true)
    await this.cluster[Symbol.asyncDispose]()
  }
}
