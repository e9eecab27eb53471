import type { Rank } from '../log/rank.ts'

/**
 * The age by which a replica ranks. The older leader's side wins a merge between equals. So a node that froze, and then
 * leads without a partner that may have acknowledged writes meanwhile, ranks just below the peers that it knew. It stays
 * above any node that has started since, and may have started empty.
 */
export class Seniority {
  /** The replica ranks as if it had opened no earlier than this. */
  demotedAt = 0
  #youngestPeerAt = 0
  /** The nodes that the replica was replicating with when it froze. Undefined while it is up to date. */
  #freeze: { readonly partners: readonly string[]; readonly youngestPeerAt: number } | undefined

  met(rank: Rank): void {
    if (rank.kind === 'normal') this.#youngestPeerAt = Math.max(this.#youngestPeerAt, rank.openedAt)
  }

  froze(partners: Iterable<string>): void {
    this.#freeze ??= { partners: [...partners], youngestPeerAt: this.#youngestPeerAt }
  }

  caughtUp(): void {
    this.#freeze = undefined
  }

  tookOver(isResponsive: (peer: string) => boolean): void {
    if (this.#freeze?.partners.every(isResponsive) === false) this.demotedAt = this.#freeze.youngestPeerAt + 1
  }
}
