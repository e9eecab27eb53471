import { TsunagiError } from '../../base/errors.ts'
import { deferred, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { EngineContext, ReadyOptions } from '../../store/engine/engine.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import { defaultTimeout } from '../../store/engine/timeout.ts'
import type { StoreLifecycle } from './lifecycle.ts'
import type { ReplicaMessage } from './replication/log/messages.ts'
import type { Replica } from './replication/raft/replica.ts'

const TRANSFER_KINDS: ReadonlySet<ReplicaMessage['kind']> = new Set(['compare', 'differences', 'snapshot'])

/** The callers that wait for a store to open or to become ready. Closing the store ends every wait. */
export class ReadyWaiters {
  readonly #context: EngineContext
  readonly #lifecycle: StoreLifecycle
  readonly #replica: Replica
  readonly #checks = new Set<() => void>()
  #progressAt = Number.NEGATIVE_INFINITY

  constructor(context: EngineContext, lifecycle: StoreLifecycle, replica: Replica) {
    this.#context = context
    this.#lifecycle = lifecycle
    this.#replica = replica
  }

  /** See `StoreEngine.opening`. */
  readonly opened = async <T extends WaitOptions>(options: T): Promise<T> => {
    const { clock } = this.#context
    const since = clock.now()
    await this.#wait(() => this.#lifecycle.phase !== 'opening', options, this.#lifecycle.deadlines.lockedDirectory)
    if (options.timeout === undefined) return options
    return { ...options, timeout: Math.max(0, options.timeout - (clock.now() - since)) }
  }

  ready({ nodes = 0, ...options }: ReadyOptions): Promise<void> {
    const replica = this.#replica
    const isReady = (): boolean =>
      (this.#lifecycle.isReady && replica.peers.size >= nodes) || replica.lineage.split !== undefined
    return this.#wait(isReady, options, defaultTimeout(this.#context.options), nodes)
  }

  closed(): Promise<void> {
    return this.until(() => false)
  }

  until(isMet: () => boolean): Promise<void> {
    return this.#wait(isMet, {}, Number.POSITIVE_INFINITY)
  }

  /** Records progress if the message carries data for the initial sync. */
  received(message: ReplicaMessage, now: number): void {
    if (this.#checks.size > 0 && !this.#replica.status.ready && carriesData(message)) this.#progressAt = now
  }

  /** Resolves the waits that are over. @param isDelivering whether a snapshot's changes are still being delivered */
  check(isDelivering = false): void {
    if (isDelivering) this.#progressAt = this.#context.clock.now()
    for (const check of this.#checks) check()
  }

  /** The default timeout restarts whenever the store makes progress. */
  async #wait(isMet: () => boolean, { timeout, signal }: WaitOptions, defaultMs: number, nodes = 0): Promise<void> {
    const { clock } = this.#context
    const { promise, resolve } = deferred()
    const check = (): void => {
      if (this.#lifecycle.phase === 'closed' || isMet()) resolve()
    }
    const limitMs = timeout ?? defaultMs

    for (let leftMs = limitMs; ; ) {
      this.#checks.add(check)
      check()
      try {
        return await withTimeout({ clock, timeout: leftMs, signal }, () => this.#timeoutError(limitMs, nodes), promise)
      } catch (error) {
        leftMs = this.#lifecycle.obstacle === 'loading' ? limitMs : this.#progressAt + limitMs - clock.now()
        if (timeout !== undefined || signal?.aborted || leftMs <= 0) throw error
      } finally {
        this.#checks.delete(check)
      }
    }
  }

  #timeoutError(timeoutMs: number, nodes: number): Error {
    const { missing, obstacle, phase } = this.#lifecycle
    if (obstacle === 'disk') return new StoreError('ERR_STORE_DISK', missing as string)
    if (obstacle === 'lock') return new StoreError('ERR_STORE_LOCKED', missing as string)
    const { directoryProblem } = this.#replica.status
    if (directoryProblem !== undefined) return new StoreError(directoryProblem.code, directoryProblem.message)

    const state = phase === 'opening' ? phase : this.#replica.status.role
    const what = `the store ${this.#context.name} was not ready (${state}) within ${Math.round(timeoutMs)} ms`
    const peers = this.#replica.nodes.length
    const tooFew = peers < nodes ? `it is open on ${peers} of ${nodes} other nodes` : undefined
    const why = missing ?? tooFew ?? this.#replica.diskRefusal?.message
    return new TsunagiError('ERR_TIMEOUT', why === undefined ? what : `${what}: ${why}`)
  }
}

function carriesData(message: ReplicaMessage): boolean {
  if (message.kind === 'append') return message.entries.length > 0
  return TRANSFER_KINDS.has(message.kind)
}
