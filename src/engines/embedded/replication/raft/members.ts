import type { Vote } from '../log/messages.ts'

/**
 * The members of a store, and the latest incarnation of each.
 *
 * Nodes are compatible if their member lists differ by at most one name, so that a rolling deploy can add or remove a
 * member. Each node computes majorities from its own list. That is safe because any majority of one list overlaps any
 * majority of the other (Ongaro 2014, section 4.1).
 */
export class Members {
  readonly names: readonly string[]
  /** The size of a majority. */
  readonly quorum: number
  readonly includesSelf: boolean
  readonly #self: string
  readonly #incarnations = new Map<string, number>()
  /** For each peer whose member list differs, the name that differs. */
  readonly #differences = new Map<string, string>()

  constructor(names: readonly string[], self: string) {
    this.names = names
    this.quorum = Math.floor(names.length / 2) + 1
    this.includesSelf = names.includes(self)
    this.#self = self
  }

  get incarnations(): [voter: string, incarnation: number][] {
    return [...this.#incarnations]
  }

  /** Whether a node is a member according to this node's list or a peer's list. */
  has(name: string): boolean {
    if (this.names.includes(name)) return true
    for (const other of this.#differences.values()) if (other === name) return true
    return false
  }

  /** Whether a peer with this member list can join the store. */
  agreesWith(peer: string, names: readonly string[]): boolean {
    const [other, ...more] = symmetricDifference(this.names, names)
    this.#differences.delete(peer)
    if (more.length > 0) return false
    if (other !== undefined) this.#differences.set(peer, other)
    return true
  }

  /** Returns 0 if no incarnation is known. */
  incarnationOf(voter: string): number {
    return this.#incarnations.get(voter) ?? 0
  }

  /** Whether the voter has lost its state since this incarnation, which voids that incarnation's promises. */
  isOutdated(voter: string, incarnation: number): boolean {
    return voter !== this.#self && incarnation < this.incarnationOf(voter)
  }

  /** Records the incarnations reported by another voter, except for this node's own. */
  learn(incarnations: Vote['incarnations']): void {
    for (const [voter, incarnation] of incarnations) {
      if (voter === this.#self || !this.has(voter)) continue
      if (incarnation > this.incarnationOf(voter)) this.#incarnations.set(voter, incarnation)
    }
  }

  /** The highest value that a majority of the members has reached. */
  quorumValue(value: (voter: string) => number): number {
    return this.names.map(value).sort((a, b) => b - a)[this.quorum - 1] as number
  }
}

function symmetricDifference(a: readonly string[], b: readonly string[]): string[] {
  return [...a.filter((name) => !b.includes(name)), ...b.filter((name) => !a.includes(name))]
}
