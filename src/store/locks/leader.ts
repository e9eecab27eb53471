import { EventEmitter } from 'node:events'
import { emit, rejectUnknownEvents } from '../../base/events.ts'
import type { StoreCore } from '../values/store-core.ts'
import { Candidacy } from './candidacy.ts'
import type { Holder } from './candidates.ts'
import { aborted, type Roles } from './roles.ts'

/** Options of `store.leader`. */
export interface LeaderOptions {
  /** Whether this node can become the leader. If false, it only observes the election. Default true. */
  readonly candidate?: boolean | undefined
}

/** The events that a {@link Leader} emits, with their arguments. */
export interface LeaderEvents {
  /** The leader has changed. `node` is undefined if there is currently no leader. */
  change: [node: string | undefined]
}

/** This node's view of a leader election. Returned by `store.leader`. */
export interface Leader extends EventEmitter<LeaderEvents>, AsyncDisposable {
  readonly name: string
  /** The leader's node name, or undefined if there is no leader. */
  readonly node: string | undefined
  /**
   * Whether this node is the leader. It checks the lease, so it is also right just after a pause. Prefer it to comparing
   * names, which processes on a server engine can share.
   */
  readonly isSelf: boolean
  /**
   * The fencing token of this node's latest term, or undefined if it has never led. Read it when a piece of work starts,
   * and pass it to that work's writes, so that they fail once the term has ended.
   */
  readonly fence: number | undefined

  /**
   * Leaves the election and stops observing it. If this node is the leader, another candidate takes over. Idempotent.
   */
  close(): Promise<void>

  // biome-ignore-start lint/style/useUnifiedTypeSignatures: recent @types/node accepts these only if they are overloaded.
  /** Adds a listener. If the listener throws, the error becomes an uncaught exception. */
  on<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  /** @hidden */
  on<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  /** Adds a listener for the next event only. */
  once<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  /** @hidden */
  once<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  /** Removes a listener. */
  off<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  /** @hidden */
  off<K extends keyof LeaderEvents>(event: K, listener: (...args: LeaderEvents[K]) => void): this
  // biome-ignore-end lint/style/useUnifiedTypeSignatures: see above.
}

export class LeaderImpl extends EventEmitter<LeaderEvents> implements Leader {
  readonly name: string
  readonly #self: string
  readonly #roles: Roles
  readonly #candidacy: Candidacy | undefined
  readonly #stopListening: () => void
  #last: Holder | undefined
  #ownFence: number | undefined

  constructor(core: StoreCore, roles: Roles, self: string, name: string, isCandidate: boolean) {
    super()
    rejectUnknownEvents<LeaderEvents>(this, 'a leader election', { change: 1 })
    this.name = name
    this.#self = self
    this.#roles = roles
    this.#observe()
    this.#stopListening = roles.onChange('leader', name, () => this.#changed())

    if (!isCandidate) return
    const lead = ({ signal }: { readonly signal: AbortSignal }): Promise<void> => aborted(signal)
    this.#candidacy = new Candidacy(roles, core.clock, ['leader', name], lead, () => {})
  }

  get node(): string | undefined {
    this.#roles.checkLeases()
    return this.#holder?.node
  }

  get isSelf(): boolean {
    this.#roles.checkLeases()
    return this.#leads
  }

  get fence(): number | undefined {
    return this.isSelf ? this.#holder?.fence : this.#ownFence
  }

  async close(): Promise<void> {
    await this.#candidacy?.close()
    this.#stopListening()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get #holder(): Holder | undefined {
    return this.#roles.holder('leader', this.name)
  }

  get #leads(): boolean {
    return this.#holder?.node === this.#self && !this.#roles.isHeldByNamesake('leader', this.name)
  }

  #observe(): void {
    this.#last = this.#holder
    if (this.#leads) this.#ownFence = this.#last?.fence
  }

  #changed(): void {
    const before = this.#last
    this.#observe()
    if (this.#last?.fence !== before?.fence) emit(this, 'change', this.#last?.node)
  }
}
