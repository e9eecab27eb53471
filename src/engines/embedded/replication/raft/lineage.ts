import type { RecoverReply } from '../log/messages.ts'

type Incarnations = RecoverReply['incarnations']

/** The `incarnation` of a {@link RecoverReply} that a leader sends to a non-member. No member has this number. */
export const ANNOUNCEMENT = 0

/**
 * Tells a non-member whether a new leader's log continues its own.
 *
 * Raft compares logs by version, which assumes that no term is used twice. Members that have lost their data can break
 * that assumption. They cannot mislead another member, because they need its vote and so learn its term. But a
 * non-member does not participate in elections, and may be cut off while the members issue its versions again. For
 * example, a non-member has applied entry 50 of `a`'s first term. While it is cut off, all members restart without data,
 * elect `a` for a new first term, and append 50 other entries. Both logs end with the same version, but share nothing.
 *
 * Leaders therefore announce the incarnation of every member. Each entry that a non-member has applied was stored by a
 * majority, so it survives, as does its term, unless a majority has new incarnations. In that case the non-member trusts
 * none of its versions until it has installed a full snapshot. This also happens if the members have in fact recovered
 * one by one while it was away, which costs only the transfer.
 */
export class Lineage {
  /** The members may have lost the history that this node has. */
  isBroken = false
  /** The last announcement by a leader that this node followed. */
  #known: Incarnations = []
  /** Announcements by nodes that this node has not followed since. */
  readonly #pending = new Map<string, Incarnations>()

  announced(peer: string, incarnations: Incarnations): void {
    this.#pending.set(peer, incarnations)
  }

  peerDown(peer: string): void {
    this.#pending.delete(peer)
  }

  /**
   * Adopts the leader's announcement.
   *
   * @param mustCheck false if this node's log is empty, or was already matched with this leader's
   */
  follow(leader: string, mustCheck: boolean): void {
    const announced = this.#pending.get(leader)
    if (announced === undefined) return
    this.#pending.delete(leader)

    const current = new Map(announced)
    const replaced = this.#known.filter(([member, known]) => known === 0 || current.get(member) !== known)
    if (mustCheck && replaced.length > this.#known.length / 2) this.isBroken = true
    this.#known = announced
  }
}
