import type { Pid } from '../../erlang/term/index.ts'
import type { PgScope, TsunagiNode } from '../../index.ts'

const SCOPE = 'bullmq_workers'
/** Followed by a queue's key, names the group that each of its paused workers joins. */
const PAUSED_PREFIX = 'paused worker of '

/** The name to add while a worker of a queue is paused. */
export function pausedName(queueKey: string): string {
  return PAUSED_PREFIX + queueKey
}

/**
 * Tracks the names of all workers and event readers in the cluster. Each name is a `pg` group, so a node's entries
 * disappear when the node goes down.
 */
export class WorkerNames {
  readonly #scope: PgScope
  /** The local process that joins the groups. */
  readonly pid: Pid

  constructor(node: TsunagiNode) {
    this.#scope = node.pg(SCOPE)
    this.pid = node.spawn(async (self) => {
      for await (const _ of self);
    })
  }

  add(name: string): void {
    this.#scope.join(name, this.pid)
  }

  delete(name: string): void {
    if (!this.#scope.closed) this.#scope.leave(name, this.pid)
  }

  /** The nodes that run a worker for a queue. BullMQ names workers `<prefix>:<name in base64>[:w:<worker>]`. */
  workerNodes(queueKey: string): string[] {
    const start = queueKey.lastIndexOf(':') + 1
    const unnamed = queueKey.slice(0, start) + Buffer.from(queueKey.slice(start)).toString('base64')
    return this.#scope
      .groups()
      .filter((name) => name === unnamed || String(name).startsWith(`${unnamed}:w:`))
      .flatMap((name) => this.#scope.members(name).map(({ node }) => node))
  }

  countPausedWorkers(queueKey: string): number {
    return this.#scope.members(pausedName(queueKey)).length
  }

  /** The names in the format of Redis's `CLIENT LIST`, which BullMQ parses. */
  get list(): string {
    const members = this.#scope
      .groups()
      .filter((name) => !String(name).startsWith(PAUSED_PREFIX))
      .flatMap((name) => this.#scope.members(name).map(({ node }) => ({ node, name })))
    return members.map(({ name, node }, i) => `id=${i + 1} addr=${node} name=${name}`).join('\n')
  }
}
