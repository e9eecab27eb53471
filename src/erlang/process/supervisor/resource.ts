import type { Server as HttpServer } from 'node:http'
import { Server } from 'node:net'
import { systemClock } from '../../../base/clock.ts'
import { OptionError } from '../../../base/errors.ts'
import { yieldToEventLoop } from '../../../base/timers.ts'
import { addAbortCallback } from '../../../base/wait.ts'
import type { Atom } from '../../term/atom.ts'
import { isTuple, type Term } from '../../term/term.ts'
import { EXIT, NORMAL } from '../exit-reason.ts'
import type { ServerHandlers, ServerProcess } from '../gen-server.ts'
import type { Process } from '../process.ts'

/** A resource that a supervisor can manage: an object that can be closed. */
export type Resource = (Closable | AsyncDisposable) & {
  /**
   * Optional. Resolves if the resource stops on its own, and rejects if it fails. The child then exits and is
   * restarted.
   */
  readonly ended?: PromiseLike<unknown> | undefined
}

/** An object with a `close` method, which is called once. */
export interface Closable {
  close(): unknown
}

/** Starts the resource. `self` is the process that represents it. `self.signal` aborts if that process is killed. */
export type ResourceStart = (self: Process) => Resource | PromiseLike<Resource>

/**
 * The share of `shutdown` for which a server's connections are awaited. A WebSocket stays open indefinitely, and must not
 * use up the 5 seconds that `node.close()` gives the whole tree.
 */
const CONNECTIONS_SHARE = 0.8
const IDLE_CHECK_MS = 20

/** The process that represents a resource. It traps exits, so that it can close the resource before exiting. */
export class ResourceServer implements ServerHandlers {
  readonly #start: ResourceStart
  readonly #shutdownMs: number
  readonly #onCut: (connections: number) => void
  #resource: Resource | undefined
  #error: unknown

  constructor(start: ResourceStart, shutdown: number | 'brutal_kill', onCut: (connections: number) => void) {
    this.#onCut = onCut
    this.#shutdownMs = shutdown === 'brutal_kill' ? 0 : shutdown
    this.#start = start
  }

  async init(self: ServerProcess): Promise<void> {
    this.#resource = await this.#start(self)
    if (!isResource(this.#resource)) {
      throw new OptionError('start', this.#resource, 'a function that returns an object with close()')
    }

    // `terminate` doesn't run if the process is killed.
    addAbortCallback(self.signal, () => void this.#closeQuietly())
    if (self.signal.aborted) return void (await this.#closeQuietly())

    this.#resource.ended?.then(
      () => self.stop(),
      (error: unknown) => {
        this.#error = error
        self.continue(undefined)
      },
    )
  }

  handleContinue(): never {
    throw this.#error
  }

  handleInfo(message: Term, self: ServerProcess): void {
    // With `atoms: 'strings'`, the atoms have been converted.
    const is = (term: Term, expected: Atom): boolean => term === expected || term === expected.name
    if (isTuple(message) && is(message[0], EXIT) && !is(message[2], NORMAL)) self.stop(message[2])
  }

  async terminate(): Promise<void> {
    const resource = this.#resource
    this.#resource = undefined
    if (resource === undefined) return
    if (resource instanceof Server) await closeServer(resource, this.#shutdownMs * CONNECTIONS_SHARE, this.#onCut)
    else if ('close' in resource) await resource.close()
    else await resource[Symbol.asyncDispose]()
  }

  /** Used after the process has exited, when an error can no longer be reported. */
  async #closeQuietly(): Promise<void> {
    await this.terminate().catch(() => {})
  }

  formatStatus(): Term {
    return {}
  }
}

/** A `net.Server`'s `close` returns no promise, and an HTTP server keeps a connection alive after its last response. */
async function closeServer(
  server: Server & Partial<Pick<HttpServer, 'closeIdleConnections' | 'closeAllConnections'>>,
  limitMs: number,
  onCut: (connections: number) => void,
): Promise<void> {
  const endsAt = systemClock.now() + limitMs
  let isClosed = false
  server.once('close', () => (isClosed = true))
  await server.close()
  while (!isClosed && systemClock.now() < endsAt) {
    await new Promise<void>((resolve) => systemClock.after(IDLE_CHECK_MS, resolve, { keepAlive: true }))
    server.closeIdleConnections?.()
  }
  // After a kill, the restarted child may be using the same server again.
  if (server.listening || server.closeAllConnections === undefined) return

  // WebSockets stay open, so only the difference was cut. A TLS connection counts until the end of the loop's iteration.
  const before = countConnections(server)
  server.closeAllConnections()
  await yieldToEventLoop().then(yieldToEventLoop)
  const cut = (await before) - (await countConnections(server))
  if (cut > 0) onCut(cut)
}

function countConnections(server: Server): Promise<number> {
  return new Promise((resolve) => server.getConnections((_error, count) => resolve(count)))
}

function isResource(value: unknown): value is Resource {
  if (typeof value !== 'object' || value === null) return false
  return ('close' in value && typeof value.close === 'function') || Symbol.asyncDispose in value
}
