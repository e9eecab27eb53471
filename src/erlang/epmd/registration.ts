import { EventEmitter, once } from 'node:events'
import { Backoff } from '../../base/backoff.ts'
import { type Clock, systemClock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { emit } from '../../base/events.ts'
import { defaultLimits, type Limits } from '../../base/limits.ts'
import { type Logger, stderrLogger } from '../../base/logger.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { pause } from '../../base/wait.ts'
import { type AliveConnection, EpmdError, hungProcessHint, register } from './client.ts'
import { listeningProcess } from './listening-sockets.ts'
import { type EpmdOptions, type ResolvedEpmdOptions, resolveEpmdOptions } from './options.ts'
import { type ServerThread, serveEpmd, shareEpmd } from './server-thread.ts'
import { encodeMark, type NodeEntry } from './wire.ts'

export interface RegistrationOptions {
  /** The part of the node's name before the `@`. */
  readonly alive: string
  /** The part of the node's name after the `@`. */
  readonly host: string
  /** Port of the node's distribution listener. */
  readonly port: number
  readonly hidden: boolean
  /** Arbitrary bytes, which a lookup returns as `decodeMark(found.extra).data`. Default none. */
  readonly extra?: Uint8Array
  readonly epmd?: EpmdOptions
  readonly clock?: Clock
  readonly logger?: Logger
  readonly limits?: Pick<Limits, 'epmdConnections'>
  /** Returns random numbers in [0, 1). Default `Math.random`. */
  readonly random?: () => number
}

/** Events of a {@link Registration} with their arguments. `ours` is true if the EPMD is Tsunagi's. */
export interface RegistrationEvents {
  /** The node is registered, for the first time or again. */
  registered: [{ readonly ours: boolean }]
  /** The EPMD closed the connection, so the node is no longer registered. */
  lost: [{ readonly ours: boolean }]
  /** This process has started serving an EPMD. */
  serving: [{ readonly port: number }]
  /** The EPMD is slow to reply. */
  waiting: []
}

/** How long startup waits for the EPMD's reply before continuing without it. */
const STARTUP_WAIT_MS = 3000
/** Grace period for Erlang's EPMD to restart before a node serves a replacement. */
const RESTART_GRACE_MS = 3000
/** Interval between registration attempts during the grace period, plus up to 100% jitter. */
const RESTART_POLL_INTERVAL_MS = 250
/** Maximum jitter before a node may serve an EPMD, so that the nodes don't all start one at the same time. */
const JITTER_MS = { ours: 250, erlang: 500 } as const
/** Backoff range for later attempts. erl_epmd.erl retries every 2 s. */
const RETRY_DELAY_MS = { min: 500, max: 4000 } as const
/** Maximum number of retries within one attempt when it races with an EPMD that is starting or stopping. */
const MAX_RACE_RETRIES = 20

/**
 * Keeps a node registered with the EPMD of its host. If no EPMD is running, this process serves one in a thread.
 *
 * If the EPMD exits, the node registers with its successor or serves one itself: immediately if the EPMD was Tsunagi's,
 * and after 3 s if it was Erlang's, which may restart. The node retries forever, and keeps its original creation, as
 * Erlang nodes do.
 */
export class Registration extends EventEmitter<RegistrationEvents> implements AsyncDisposable {
  readonly #entry: NodeEntry
  readonly #epmd: ResolvedEpmdOptions
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #limits: Pick<Limits, 'epmdConnections'>
  readonly #random: () => number
  readonly #closing = new AbortController()
  #connection: AliveConnection | undefined
  /** This node's reference to the EPMD that this process serves, if any. */
  #server: ServerThread | undefined
  #work: Promise<unknown> | undefined
  #closed: Promise<void> | undefined

  /** @throws {OptionError} for invalid `epmd` options or environment variables */
  constructor(options: RegistrationOptions) {
    super()
    this.#entry = {
      name: options.alive,
      port: options.port,
      nodeType: options.hidden ? 72 : 77,
      protocol: 0,
      highVersion: 6,
      lowVersion: 5,
      extra: encodeMark({ host: options.host, data: options.extra ?? new Uint8Array() }),
    }
    this.#epmd = resolveEpmdOptions(options.epmd)
    this.#clock = options.clock ?? systemClock
    this.#logger = options.logger ?? stderrLogger
    this.#limits = options.limits ?? defaultLimits
    this.#random = options.random ?? Math.random
  }

  /** Whether the node is registered now. */
  get registered(): boolean {
    return this.#connection !== undefined
  }

  /** The addresses on which this process serves the EPMD. Undefined if it does not. */
  get serving(): readonly string[] | undefined {
    return this.#server?.alive === true ? this.#server.addresses : undefined
  }

  /**
   * Registers the node, and keeps it registered until `close()`. Call it once. If the EPMD does not reply, it resolves
   * without a creation, and the node is registered later.
   *
   * @throws {EpmdError} ERR_NAME_TAKEN, ERR_EPMD_UNREACHABLE (with `serve: false`), ERR_EPMD_PROTOCOL, ERR_EPMD_REFUSED
   * @throws {TsunagiError} ERR_LISTEN if this process cannot serve an EPMD, ERR_CLOSED if `close()` is called
   *   meanwhile
   */
  async start(): Promise<{ creation: number | undefined }> {
    const { signal } = this.#closing
    const waiting = once(this, 'waiting').then(() => undefined)
    const first = this.#register(this.#epmd.serve, signal)
    this.#work = first.catch(() => {})

    try {
      const connection = await Promise.race([first, waiting])
      signal.throwIfAborted()
      this.#work = this.#keepRegistered(first)
      return { creation: connection?.creation }
    } catch (error) {
      await this.close()
      throw error
    }
  }

  /**
   * Unregisters the node. If this process serves the EPMD and none of its other nodes use it, the EPMD stops too, and
   * another process takes over.
   */
  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(): Promise<void> {
    this.#closing.abort(new TsunagiError('ERR_CLOSED', 'the node was closed'))
    const connection = this.#connection
    this.#connection = undefined
    await connection?.close()
    await this.#work
    await this.#server?.release()
  }

  /** Registers the node once. If there is no EPMD and `mayServe` is true, it serves one first. */
  async #register(mayServe: boolean, signal: AbortSignal): Promise<AliveConnection> {
    const { host, port, serve } = this.#epmd
    for (let races = 0; ; races++) {
      try {
        const waiting = this.#clock.after(STARTUP_WAIT_MS, () => void this.#reportWaiting(), { keepAlive: true })
        const connection = await register(this.#entry, { host, port, clock: this.#clock, signal }).finally(() =>
          waiting.cancel(),
        )
        if (signal.aborted) {
          await connection.close()
          throw signal.reason
        }

        // If another node in this process started the EPMD, hold a reference so that the EPMD outlives that node.
        if (serve && this.#server?.alive !== true) this.#server = shareEpmd(port)
        this.#connection = connection
        emit(this, 'registered', { ours: connection.ours })
        return connection
      } catch (error) {
        if (!(error instanceof EpmdError) || signal.aborted || races === MAX_RACE_RETRIES) throw error
        const isMissing = error.code === 'ERR_EPMD_UNREACHABLE' && mayServe
        if (!isMissing && error.code !== 'ERR_EPMD_REFUSED') throw error
        if (isMissing && (await this.#serve(signal))) continue
      }

      // An EPMD that rejects the request may be stopping. One that holds the port but is unreachable may be starting.
      await pause(10 + this.#random() * 40, this.#clock, signal, { keepAlive: true })
    }
  }

  /** Serves an EPMD. Returns false if another process has the port. */
  async #serve(signal: AbortSignal): Promise<boolean> {
    const { port, address, relaxed } = this.#epmd
    const server = await serveEpmd({ port, address, relaxed, limits: this.#limits }, this.#logger)
    if (server === undefined) return false

    await this.#server?.release()
    this.#server = server
    signal.throwIfAborted()
    emit(this, 'serving', { port })
    return true
  }

  async #reportWaiting(): Promise<void> {
    emit(this, 'waiting')
    const { host, port } = this.#epmd
    const pid = isLoopbackHost(host) ? await listeningProcess(port) : undefined
    const what = `other nodes cannot find ${this.#entry.name} yet, because the EPMD at ${host}:${port} does not reply`
    this.#logger.warn({ port, pid }, pid === undefined ? what : `${what}: ${hungProcessHint(pid)}`)
  }

  async #keepRegistered(first: Promise<AliveConnection>): Promise<void> {
    let connection = await first.catch(() => this.#registerAgain(true))
    while (connection !== undefined) {
      await connection.closed
      if (this.#closing.signal.aborted) return

      const { ours } = connection
      this.#connection = undefined
      this.#logger.info({ ours, port: this.#epmd.port }, `the EPMD on port ${this.#epmd.port} closed the connection`)
      emit(this, 'lost', { ours })
      connection = await this.#registerAgain(ours)
    }
  }

  /** Retries until the node is registered again. Returns undefined if the registration is closed first. */
  async #registerAgain(ours: boolean): Promise<AliveConnection | undefined> {
    const { signal } = this.#closing
    const jitterMs = this.#random() * (ours ? JITTER_MS.ours : JITTER_MS.erlang)
    const restartEnd = this.#clock.now() + (ours ? 0 : RESTART_GRACE_MS) + jitterMs
    const backoff = new Backoff({ ...RETRY_DELAY_MS, random: this.#random })
    let mayRestart = true
    let lastFailure: unknown

    for (;;) {
      let delay = mayRestart ? RESTART_POLL_INTERVAL_MS * (1 + this.#random()) : backoff.next()
      if (mayRestart && this.#clock.now() + delay >= restartEnd) {
        delay = Math.max(0, restartEnd - this.#clock.now())
        mayRestart = false
      }

      try {
        await pause(delay, this.#clock, signal)
        const connection = await this.#register(this.#epmd.serve && !mayRestart, signal)
        this.#logger.info({ port: this.#epmd.port }, `registered ${this.#entry.name} with the EPMD again`)
        return connection
      } catch (error) {
        if (signal.aborted) return undefined

        const code = error instanceof TsunagiError ? error.code : error
        const isExpected = mayRestart && code === 'ERR_EPMD_UNREACHABLE'
        if (isExpected || code === lastFailure) continue
        lastFailure = code
        this.#logger.warn({ err: error }, `cannot register ${this.#entry.name} again: ${(error as Error).message}`)
      }
    }
  }
}
