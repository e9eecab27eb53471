import { setLatest } from '../../../../base/maps.ts'
import type { Configuration, VoterInfo } from '../log/configuration.ts'
import type { Hello } from '../log/messages.ts'
import type { Copy } from './copy.ts'

/** Maximum number of processes whose end is remembered. The oldest is dropped first. */
const MAX_PROOFS = 1000
const NOBODY = Number.NEGATIVE_INFINITY

/**
 * The latest configuration in a replica's log, and the connected node that casts each of its votes. This is the only
 * place that decides what a quorum is.
 *
 * A quorum is a majority of each set, with one exception, the **pair rule**: in a set of exactly two, either incarnation
 * is a quorum once the other has provably ended. Raft needs only that any two quorums of a set intersect. A pair's two
 * single quorums never both occur, because each requires its incarnation to outlive the other. That argument fails for a
 * process that has restarted from the same directory, so such a process needs a majority. It also fails for larger sets:
 * if `a` ends, `b` may know that while `c` and `a`'s next process are a majority. Nor can a tie-breaker be added: one voter
 * could continue by the tie-breaker and end, and the other would then continue without its writes.
 */
export class Voters {
  configuration: Configuration | undefined
  /** The connected nodes that cast a vote, including this one. */
  names: ReadonlySet<string> = new Set()
  /** This node is a quorum by itself. */
  isSole = false
  areAllConnected = false
  readonly #copy: Copy
  readonly #peers: ReadonlyMap<string, Hello>
  /** For each set, the node behind each vote that counts. */
  #holders: (string | undefined)[][] = []
  /** For each client, the incarnation below which all have ended. */
  readonly #ended = new Map<string, number>()

  constructor(copy: Copy, peers: ReadonlyMap<string, Hello>) {
    this.#copy = copy
    this.#peers = peers
  }

  /** The voters of all sets. One that is in both sets of a change is listed twice. */
  get all(): VoterInfo[] {
    return this.configuration?.sets.flat() ?? []
  }

  get includesSelf(): boolean {
    return this.names.has(this.#copy.name)
  }

  /** The connected voters are a quorum. */
  get hasQuorum(): boolean {
    return this.isQuorum(() => true)
  }

  /** The names of the voters whose copies no connected node has. */
  get missing(): string[] {
    return [...new Set(this.all.filter((voter) => this.holderOf(voter) === undefined).map(({ name }) => name))].sort()
  }

  /** See `EngineStatus.voters`. A voter has the name of the node that now has its copy. */
  describe(): { node: string; machine: string; isConnected: boolean }[] {
    const described = this.all.map((voter) => {
      const holder = this.holderOf(voter)
      return { node: holder ?? voter.name, machine: voter.machine, isConnected: holder !== undefined }
    })
    return [...new Map(described.map((voter) => [voter.node, voter])).values()]
  }

  /** Must be called whenever the configuration, the peers or the ids of a copy have changed. */
  update(configuration: Configuration | undefined): void {
    const { name } = this.#copy
    const sets = configuration?.sets ?? []
    this.configuration = configuration
    this.#holders = sets.map((set) => (this.#isSurvivorOf(set) ? [name] : set.map((voter) => this.holderOf(voter))))
    this.names = new Set(sets.flat().flatMap((voter) => this.holderOf(voter) ?? []))
    this.areAllConnected = this.missing.length === 0
    this.isSole = this.isQuorum((voter) => voter === name)
  }

  /** Records the proof that a client's incarnations below this one have ended. */
  ended(client: string, below: number): void {
    if (below > (this.#ended.get(client) ?? 0)) setLatest(this.#ended, client, below, MAX_PROOFS)
  }

  /** The connected node that has a voter's copy. If a directory was cloned, only the first process to open it counts. */
  holderOf({ copy: id }: VoterInfo): string | undefined {
    if (this.#copy.ids.includes(id)) return this.#copy.name

    let holder: { readonly name: string; readonly openedAt: number } | undefined
    for (const [name, { ids, openedAt }] of this.#peers) {
      if (ids.includes(id) && (holder === undefined || openedAt < holder.openedAt)) holder = { name, openedAt }
    }
    return holder?.name
  }

  /** @param agrees is called only for connected nodes, including this one */
  isQuorum(agrees: (name: string) => boolean): boolean {
    return this.quorumValue((name) => (agrees(name) ? 1 : 0)) === 1
  }

  /** The lost voters of a set whose other voters are no majority. Empty if there is no such set. */
  blocking(isLost: (voter: VoterInfo) => boolean): VoterInfo[] {
    const set = this.configuration?.sets.find((set) => 2 * set.filter(isLost).length >= set.length)
    return set?.filter(isLost) ?? []
  }

  /** The highest value that a quorum has reached. `-Infinity` if no quorum is connected. */
  quorumValue(value: (name: string) => number): number {
    let lowest = this.#holders.length === 0 ? NOBODY : Number.POSITIVE_INFINITY
    for (const set of this.#holders) {
      lowest = Math.min(lowest, majorityValue(set.map((name) => (name === undefined ? NOBODY : value(name)))))
    }
    return lowest
  }

  #isSurvivorOf(set: readonly VoterInfo[]): boolean {
    const hasEnded = ({ client, incarnation }: VoterInfo): boolean => incarnation < (this.#ended.get(client) ?? 0)
    return set.length === 2 && set.some((voter) => this.#copy.is(voter)) && set.some(hasEnded)
  }
}

/** The highest value that a majority has reached. It runs for every acknowledgment, and sorting five values is slower. */
function majorityValue(values: readonly number[]): number {
  let best = NOBODY
  for (const value of values) {
    if (value <= best) continue
    let reached = 0
    for (const other of values) if (other >= value) reached++
    if (2 * reached > values.length) best = value
  }
  return best
}
