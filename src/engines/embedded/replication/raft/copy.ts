import type { ReplicaOptions, SavedCopy } from '../log/actions.ts'
import type { Configuration, VoterInfo } from '../log/configuration.ts'
import type { Hello, NodeProfile } from '../log/messages.ts'

/** How long an unfamiliar node waits for a vote. A passing script could otherwise take the only vote away with it. */
const PROMOTION_DELAY_MS = 30_000
/** How many replaced stores, and how many earlier processes, a copy remembers. */
const MAX_REMEMBERED = 16

/** The identity of one node's data, and whether that node wants a vote. */
export class Copy {
  readonly name: string
  /** Undefined until this node has founded a store, or met a node that has one. */
  storeId: string | undefined
  /** The stores that this one has replaced, the latest first. */
  replaces: readonly string[] = []
  /** This copy's own id, followed by those that it has inherited. It votes for all of them. */
  ids: readonly string[]
  /**
   * Increases when this process ends its part as a voter without exiting, because its disk has failed. Its peers then have
   * the same proof as after an exit.
   */
  incarnation = 0
  /** The clients that had this copy, or an inherited one, before this process. Their locks can move at once. */
  predecessors: readonly string[] = []
  /** Whether the leader may promote this node. It never reverts to false. */
  isEligible = false
  /** This node is giving up its vote. */
  isLeaving = false
  readonly #options: ReplicaOptions
  #lastId = 0

  constructor(options: ReplicaOptions) {
    this.name = options.self
    this.#options = options
    this.ids = [this.#newId()]
  }

  get saved(): SavedCopy {
    return { storeId: this.storeId, replaces: this.replaces, ids: this.ids, client: this.#options.client }
  }

  /** This node's entry in a set of voters. */
  get voter(): VoterInfo {
    const { client, durable, profile } = this.#options
    return toVoter(this.name, { client, ids: this.ids, incarnation: this.incarnation, isDurable: durable, profile })
  }

  /** Whether a voter is this very incarnation. */
  is({ client, copy, incarnation }: VoterInfo): boolean {
    return client === this.#options.client && incarnation === this.incarnation && this.ids.includes(copy)
  }

  restore(saved: SavedCopy): void {
    this.enter(saved)
    if (saved.ids.length > 0) this.ids = saved.ids
    this.inherit([], saved.client)
  }

  /** Becomes a copy of an existing store. */
  enter({ replaces, storeId }: Pick<SavedCopy, 'replaces' | 'storeId'>): void {
    this.storeId = storeId
    this.replaces = replaces
  }

  /** Drops the inherited ids once a committed configuration has this incarnation, and no longer needs them. */
  prune({ sets }: Configuration): void {
    const voters = sets.flat()
    if (this.ids.length === 1 || !voters.some((voter) => this.is(voter))) return
    this.ids = this.ids.filter((id, i) => i === 0 || voters.some(({ copy }) => copy === id))
  }

  inherit(ids: readonly string[], client: string | undefined): void {
    this.ids = [...new Set([...this.ids, ...ids])]
    if (client) this.predecessors = [client, ...this.predecessors].slice(0, MAX_REMEMBERED)
  }

  /** Gives up all votes, because their promises can no longer be kept. */
  renew(): void {
    this.ids = [this.#newId()]
  }

  /** Starts a new store, which replaces the current one. */
  found(): void {
    if (this.storeId !== undefined) this.replaces = [this.storeId, ...this.replaces].slice(0, MAX_REMEMBERED)
    this.storeId = this.#newId()
  }

  /** Whether this node can ever get a vote. */
  get mayVote(): boolean {
    const { isGuest, members } = this.#options
    return members?.includes(this.name) ?? !isGuest
  }

  /**
   * Whether this node may be promoted by now. Another instance of a voter's program is part of the deployment, and a
   * process of the same user on the same system leaves a directory that the voter can inherit.
   */
  deservesVote(peers: Iterable<Hello>, ageMs: number): boolean {
    const { loader, members } = this.#options
    if (!this.mayVote) return false
    if (members !== undefined || loader?.includes(this.name) || ageMs >= PROMOTION_DELAY_MS) return true
    return [...peers].some((peer) => peer.isEligible && this.isKin(peer.profile))
  }

  /** Whether another node runs the same program, or on the same system under the same user. */
  isKin({ program, user }: NodeProfile): boolean {
    const { profile } = this.#options
    return program === profile.program || user === profile.user
  }

  /** A client is unique, so ids need not be random. */
  #newId(): string {
    return `${this.#options.client}/${++this.#lastId}`
  }
}

/** A node's entry in a set of voters. */
export function toVoter(
  name: string,
  node: Pick<Hello, 'client' | 'ids' | 'incarnation' | 'isDurable' | 'profile'>,
): VoterInfo {
  const { client, ids, incarnation, isDurable, profile } = node
  return { name, copy: ids[0] ?? '', client, incarnation, machine: profile.machine, isDurable }
}
