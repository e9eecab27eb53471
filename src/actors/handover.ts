import type { HandoverState, RemainingWork } from '../node/replicated-data.ts'
import { Drain, type DrainEnvironment } from './drain.ts'
import type { ActorHost } from './host.ts'

/** How much of a leaving node's time its running calls cannot use, because the actors that they start must still stop. */
const RESERVED_SHARE = 0.25
const MAX_RESERVED_MS = 5000

interface HandoverEnvironment extends DrainEnvironment {
  readonly host: Pick<ActorHost, 'isStoppingActors' | 'stopIdleActors'>
  /** Stops the actors, and releases the host's lock. */
  release(drain: Drain): Promise<void>
  /** Starts to acquire a new lock. */
  reacquire(): void
}

/** Releases the actors of a leaving host, and resumes hosting if running calls lose the successor too. */
export class Handover {
  readonly #environment: HandoverEnvironment
  readonly #reservedMs: number
  #drain: Drain
  #state: HandoverState = 'copying'
  #idlePass: Promise<void> | undefined

  constructor(environment: HandoverEnvironment, leftMs: number) {
    this.#environment = environment
    this.#reservedMs = Math.min(MAX_RESERVED_MS, RESERVED_SHARE * leftMs)
    this.#drain = this.#start()
  }

  /** See `DataHolder.remainingWork`. */
  get remainingWork(): RemainingWork {
    if (this.#state === 'done') return 'none'
    return this.#environment.host.isStoppingActors ? 'calls' : 'writes'
  }

  /** See `DataHolder.handOver`. */
  advance(leftMs: number, hasRunningCalls: boolean): HandoverState {
    const servesCalls = hasRunningCalls && leftMs > this.#reservedMs
    if (this.#state === 'done' && servesCalls && this.#drain.lacksSuccessor) {
      this.#environment.reacquire()
      this.#drain = this.#start()
    }

    this.#drain.update(servesCalls)
    this.#drain.announce()
    if (leftMs <= this.#reservedMs) this.#stopIdleActors()
    return this.#state
  }

  #stopIdleActors(): void {
    this.#idlePass ??= this.#environment.host.stopIdleActors().then(() => {
      this.#idlePass = undefined
    })
  }

  #start(): Drain {
    const drain = new Drain(this.#environment)
    this.#state = 'copying'
    void this.#environment.release(drain).then(() => {
      this.#state = 'done'
    })
    return drain
  }
}
