import type { PeerInfo } from '../log/rank.ts'

/**
 * The age by which a replica ranks. The older leader's side wins a merge between equals. So a node that froze, and then
 * leads without a partner that may have acknowledged writes meanwhile, ranks as the youngest from then on.
 */
export class Seniority {
  /** The replica ranks as if it had opened no earlier than this. */
  demotedAt = 0
  /** The nodes that the replica was replicating with when it froze. Undefined while it is up to date. */
  #partners: readonly string[] | undefined

  froze(partners: Iterable<string>): void {
    this.#partners ??= [...partners]
  }

  caughtUp(): void {
    this.#partners = undefined
  }

  /** The peers' times count too, because this node's clock may be behind. */
  tookOver(wall: number, peers: Iterable<PeerInfo>, isResponsive: (peer: string) => boolean): void {
    if (this.#partners === undefined || this.#partners.every(isResponsive)) return
    const times = Array.from(peers, ({ rank }) => (rank.kind === 'normal' ? rank.openedAt + 1 : 0))
    this.demotedAt = Math.max(this.demotedAt, Math.floor(wall), ...times)
  }
}
