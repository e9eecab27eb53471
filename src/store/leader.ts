import { EventEmitter } from 'node:events'
import { emit } from '../base/events.ts'
import type { Holder } from './candidates.ts'
import { aborted, Candidacy, type Roles } from './roles.ts'
import type { StoreCore } from './store-core.ts'

/** Options of `store.leader`. */
export interface LeaderOptions {
  /** Whether this node can become the leader. Default true. False only watches who leads. */
  readonly candidate?: boolean
}

/** Events of a {@link Leader} with their arguments. */
export interface LeaderEvents {
  /** Another node leads; undefined: none does at the moment. */
  change: [node: string | undefined]
}

/** Which node leads, as this node sees it. `store.leader` returns one. */
export class Leader extends EventEmitter<LeaderEvents> implements AsyncDisposable {
  readonly name: string
  readonly #self: string
  readonly #roles: Roles
  readonly #candidacy: Candidacy | undefined
  readonly #stopListening: () => void
  #last: Holder | undefined

  /** Use `store.leader`. */
  constructor(core: StoreCore, roles: Roles, self: string, name: string, isCandidate: boolean) {
    super()
    this.name = name
    this.#self = self
    this.#roles = roles
    this.#last = this.#holder
    this.#stopListening = roles.onChange('leader', name, () => this.#changed())
    if (!isCandidate) return
    const lead = ({ signal }: { readonly signal: AbortSignal }): Promise<void> => aborted(signal)
    this.#candidacy = new Candidacy(roles, core.clock, ['leader', name], lead, () => {})
  }

  /** The name of the node that leads; undefined if none does. */
  get node(): string | undefined {
    return this.#holder?.node
  }

  /** Whether this node leads. */
  get isSelf(): boolean {
    return this.node === this.#self
  }

  /**
   * A number that is higher for each leader; undefined if there is none. Pass it to writes, so that they fail if the
   * leader has changed.
   */
  get fence(): number | undefined {
    return this.#holder?.fence
  }

  /** This node no longer leads, nor watches who does. Another candidate becomes the leader. Idempotent. */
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

  #changed(): void {
    const before = this.#last
    this.#last = this.#holder
    if (this.#last?.fence !== before?.fence) emit(this, 'change', this.#last?.node)
  }
}
