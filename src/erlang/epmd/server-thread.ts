import { Worker } from 'node:worker_threads'
import { TsunagiError } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { threadPrograms } from '../../base/thread-programs.ts'
import type { EpmdServerOptions } from './server.ts'

/** The options of the thread's server. The logger and the clock cannot be sent to a thread. */
export type ThreadOptions = Pick<EpmdServerOptions, 'port' | 'address' | 'relaxed' | 'limits'>

/** The messages that the thread sends. */
export type ThreadMessage =
  | { readonly type: 'listening'; readonly addresses: readonly string[] }
  | { readonly type: 'dependents'; readonly names: readonly string[] }
  | { readonly type: 'failed'; readonly code: string | undefined; readonly text: string }
  | { readonly type: 'log'; readonly level: keyof Logger; readonly data: object; readonly text: string }

/** The threads of this process, by port. */
const threads = new Map<number, ServerThread>()

/**
 * Serves an EPMD from a thread of this process, so that it replies while the process's event loop is busy. All nodes of
 * the process share one thread per port. The caller has to release it.
 *
 * @returns undefined if another process has the port, and so serves an EPMD already
 * @throws {TsunagiError} ERR_LISTEN if it cannot listen for another reason
 */
export async function serveEpmd(options: ThreadOptions, logger: Logger): Promise<ServerThread | undefined> {
  const { port } = options
  if (process.permission?.has('worker') === false) {
    const advice = 'pass --allow-worker, or run `tsunagi epmd` separately'
    throw new TsunagiError('ERR_LISTEN', `cannot serve an EPMD on port ${port} without a worker thread: ${advice}`)
  }

  // A stopping thread holds the port until it exits.
  while (threads.get(port)?.alive === false) await threads.get(port)?.exited

  const thread = shareEpmd(port) ?? new ServerThread(options, logger)
  const failure = await thread.started
  if (failure === undefined) return thread
  if (failure.code === 'EADDRINUSE') return undefined
  const message = `cannot serve an EPMD on port ${port} (${failure.code ?? failure.message})`
  throw new TsunagiError('ERR_LISTEN', message, { cause: failure })
}

/** Shares the thread of this process that serves an EPMD on `port`, if there is one. The caller has to release it. */
export function shareEpmd(port: number): ServerThread | undefined {
  const thread = threads.get(port)
  return thread?.share() ? thread : undefined
}

/** A thread that serves an EPMD until every node that shares it has released it. */
export class ServerThread {
  /** Resolves to undefined when the server listens, or to the error that prevents it. */
  readonly started: Promise<NodeJS.ErrnoException | undefined>
  readonly exited: Promise<void>
  readonly #worker: Worker
  #addresses: readonly string[] = []
  #alive = true
  #refCount = 1

  constructor(options: ThreadOptions, logger: Logger) {
    // Don't inherit the parent's flags (loaders, inspector, coverage), which would only slow down the thread's startup.
    this.#worker = new Worker(threadPrograms.epmd, {
      eval: true,
      workerData: options,
      name: 'tsunagi-epmd',
      execArgv: [],
    })
    threads.set(options.port, this)

    // If the process exits, the worker emits no `exit` event, so the warning also needs the process's own event.
    let dependents: readonly string[] = []
    const onStop = (): void => warnAboutDependents(dependents, options.port, logger)

    this.exited = new Promise((resolve) => {
      this.#worker.once('exit', () => {
        process.off('exit', onStop)
        if (dependents.length > 0) onStop()
        this.#alive = false
        threads.delete(options.port)
        resolve()
      })
    })

    this.started = new Promise((resolve) => {
      this.#worker.on('message', (message: ThreadMessage) => {
        if (message.type === 'log') {
          logger[message.level](message.data, message.text)
        } else if (message.type === 'dependents') {
          dependents = message.names
          process.off('exit', onStop)
          if (dependents.length > 0) process.on('exit', onStop)
        } else if (message.type === 'listening') {
          this.#addresses = message.addresses
          resolve(undefined)
        } else {
          this.#alive = false
          resolve(Object.assign(new Error(message.text), { code: message.code }))
        }
      })
      this.#worker.once('error', (error) => {
        logger.warn({ err: error }, `the EPMD thread failed: ${error.message}`)
        resolve(error)
      })
      this.#worker.once('exit', () => resolve(new Error('the EPMD thread exited')))
    })

    // A node that is starting needs the thread. Afterwards the thread must not keep the process alive.
    void this.started.then(() => this.#worker.unref())
  }

  /** The addresses on which the server listens now. */
  get addresses(): readonly string[] {
    return this.#addresses
  }

  /** False as soon as the thread begins shutting down. */
  get alive(): boolean {
    return this.#alive
  }

  /**
   * Acquires a reference to the thread, which the caller must release. Returns false if the thread is shutting down.
   */
  share(): boolean {
    if (this.#alive) this.#refCount++
    return this.#alive
  }

  /** Releases one reference. If it was the last, stops the thread and resolves when the port is free. */
  async release(): Promise<void> {
    if (--this.#refCount > 0 || !this.#alive) return
    this.#alive = false
    this.#worker.ref()
    this.#worker.postMessage('close')
    await this.exited
  }
}

/** A BEAM node starts `epmd` only when it boots, but it registers again with any EPMD that appears later. */
function warnAboutDependents(nodes: readonly string[], port: number, logger: Logger): void {
  const what = `this process has stopped serving the EPMD on port ${port}, which BEAM nodes depend on: ${nodes.join(', ')}`
  const effect = 'New peers cannot find them unless another Tsunagi node on this machine takes over'
  logger.warn({ port, nodes }, `${what}. ${effect}. Run \`epmd -daemon\` now, and in future before any node starts`)
}
