/** A follower acknowledges at least once per this many bytes, to keep the leader's send window open. */
const MAX_UNACKNOWLEDGED_BYTES = 1024 * 1024

/**
 * Decides when a follower acknowledges appends. If the leader is waiting, it acknowledges entries once they are stored,
 * and a heartbeat at the end of the turn. Otherwise, the next requested acknowledgment covers them.
 */
export class AckScheduler {
  /** An acknowledgment must be sent at the end of this turn. */
  isDue = false
  /** The leader is waiting for all received entries to be stored. */
  #isAwaited = false
  #bytes = 0

  /**
   * Records an append that carried `bytes` of log entries. For `canWait`, see `Append`.
   *
   * @param isStoring whether {@link stored} will be called for its entries
   */
  received(canWait: boolean | undefined, bytes: number, isStoring = false): void {
    this.#bytes += bytes
    if (canWait && this.#bytes < MAX_UNACKNOWLEDGED_BYTES) return
    this.#isAwaited = true
    if (!isStoring || bytes <= 0) this.isDue = true
  }

  /** Called when more of the leader's log has been stored locally. */
  stored(): void {
    if (this.#isAwaited) this.isDue = true
  }

  /** Records a sent acknowledgment. `hasAll` means that it covered every received entry. */
  sent(hasAll: boolean): void {
    this.isDue = false
    if (!hasAll) return
    this.#isAwaited = false
    this.#bytes = 0
  }
}
