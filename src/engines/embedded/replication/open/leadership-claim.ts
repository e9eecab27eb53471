/** As a fraction of the heartbeat: the delay that makes a claim doubtful, and how long such a claim stays pending. */
const PENDING_HEARTBEATS = 0.1

/** The parts of a replica that a claim uses. */
interface ClaimContext {
  readonly now: number
  readonly options: { readonly heartbeat: number }
  wakeAfter(delay: number): void
}

interface Rivals {
  /** Whether a peer could take over too: one has data, and this is not a handover. */
  readonly isContested: boolean
  /** Whether a peer with data is unresponsive. */
  readonly hasPassedOver: boolean
}

/**
 * A new leader's announcement to its peers. Without votes, nothing stops a peer from taking over until the claim has
 * reached it. That is a risk if the leader froze before it could send the claim, or if it has passed over a peer that
 * may be resuming. Such a claim stays pending for a moment after it was sent, so that the leader reads what its peers
 * have done before it acts. Any other claim is pending only until the end of the turn.
 */
export class LeadershipClaim {
  readonly #replica: ClaimContext
  readonly #madeAt: number
  readonly #hasPassedOver: boolean
  #isPending: boolean
  #endsAt: number | undefined

  constructor(replica: ClaimContext, { isContested, hasPassedOver }: Rivals) {
    this.#replica = replica
    this.#madeAt = replica.now
    this.#hasPassedOver = hasPassedOver
    this.#isPending = isContested
  }

  get isPending(): boolean {
    return this.#isPending
  }

  /** Called at the end of every turn, after the claim was sent. Returns true once, when it stops being pending. */
  turnEnded(): boolean {
    if (!this.#isPending) return false
    const { now, options } = this.#replica
    const pendingMs = PENDING_HEARTBEATS * options.heartbeat
    const isDoubtful = this.#hasPassedOver || now - this.#madeAt >= pendingMs
    this.#endsAt ??= isDoubtful ? now + pendingMs : now

    this.#isPending = now < this.#endsAt
    if (this.#isPending) this.#replica.wakeAfter(Math.ceil(this.#endsAt - now))
    return !this.#isPending
  }
}
