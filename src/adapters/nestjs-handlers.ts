import { deferred, withTimeout } from '../base/wait.ts'
import type { TsunagiNode } from '../index.ts'
import { internalsOf } from '../node/internals.ts'

/**
 * What `node.leave()` counts a handler as. A request gets as long as a call, because its stream may never end and its
 * client is told if it is cut off. Nobody would retry an event, so it gets as long as a job.
 */
const WORK_KINDS = { request: ['call', 'accepted-call'], event: ['job'] }

/** The handlers that a Nest server is running. Nest 11 does not count them. */
export class RunningHandlers {
  readonly #node: TsunagiNode
  readonly #running = new Set<Promise<void>>()

  constructor(node: TsunagiNode) {
    this.#node = node
  }

  /** Makes `node.leave()` and {@link finished} wait until the returned function, which is idempotent, is called. */
  start(type: keyof typeof WORK_KINDS, pattern: string): () => void {
    const { shutdown } = internalsOf(this.#node)
    const { promise, resolve } = deferred()
    this.#running.add(promise)
    const leaveShutdown = shutdown.add({
      has: (kind) => WORK_KINDS[type].includes(kind),
      advance: (phase) => phase === 'close' && shutdown.cutShort('Nest handlers had not finished', [pattern]),
    })

    return () => {
      leaveShutdown()
      this.#running.delete(promise)
      resolve()
    }
  }

  /** Resolves when no handler is running, or when the time is up. */
  async finished(timeout: number): Promise<void> {
    const untilIdle = async (): Promise<void> => {
      while (this.#running.size > 0) await Promise.all(this.#running)
    }
    const { clock } = internalsOf(this.#node)
    await withTimeout({ clock, timeout }, 'the handlers did not finish', untilIdle()).catch(() => {})
  }
}
