// A candidate founds a store once every required node backs it. Each node backs one ballot at a time, so two candidates
// that share a required node never both succeed. A pledge has no time limit: the candidate may have founded the store
// a moment before it fell silent.
//
//   candidate                                backer
//     ask       ---------------------------->  queues the ballot, and backs the oldest one as soon as it is free
//               <----------------------------  back, or wait, or refuse
//               <----------------------------  recall: an older candidate asks, or a `withdraw` may have been lost
//     withdraw  ---------------------------->  is free again
//     probe     ---------------------------->  says whether it still refuses, and promises nothing
//
// A candidate backs itself first. It withdraws for an older one, which prevents deadlocks, and when it is refused,
// because it would otherwise hold up a younger candidate that can succeed.

/** What a backer needs to know about a candidate's store. */
export interface Candidate {
  /** When the store was opened. The oldest candidate wins, and the node name breaks a tie. */
  readonly openedAt: number
  readonly isCache: boolean
}

/** One attempt to found a store. */
export interface Ballot {
  /** Identifies one run of the candidate's node. Another run with the same name cannot withdraw its ballots. */
  readonly run: string
  readonly attempt: number
}

export type BackingMessage<C extends Candidate> =
  | { readonly kind: 'ask'; readonly ballot: Ballot; readonly candidate: C }
  | { readonly kind: 'probe'; readonly candidate: C }
  | { readonly kind: 'back' | 'recall' | 'withdraw'; readonly ballot: Ballot }
  /** The reason continues a sentence that begins with the sender's name. */
  | { readonly kind: 'wait' | 'refuse'; readonly reason: string }

/** The state of a store on this node. */
export interface BackingView<C extends Candidate> {
  /** `unopened` also stands for a store that has been closed. */
  readonly state: 'unopened' | 'opening' | 'unfounded' | 'founded'
  /** Whether this node may found the store, and has no doubts. */
  readonly mayRun: boolean
  /** The other nodes that must back this one. All of them are connected. */
  readonly backers: readonly string[]
  /** Describes this node. Called only if `mayRun` is true. */
  candidate(): C
  /** Why this node, whose store is not founded, must not back a candidate. */
  objection(candidate: C): string | undefined
}

export interface Request<C> {
  readonly node: string
  readonly ballot: Ballot
  readonly candidate: C
}

interface Candidacy<C> extends Request<C> {
  readonly asked: Set<string>
  readonly backers: Set<string>
  /** `won` lasts until the engine reports the store as founded. */
  phase: 'asking' | 'won' | 'founded'
}

/** How often a candidate repeats an unanswered question. That also makes a backer check whether its pledge has ended. */
export const ASK_INTERVAL_MS = 200
const FOUNDED = 'already has the store'

/** One node's part in founding one store. It has no clock or I/O: call `advance` after events, then send `outbox`. */
export class Backing<C extends Candidate> {
  readonly outbox: { readonly to: string; readonly message: BackingMessage<C> }[] = []
  /** The latest `wait` or `refuse` of each connected peer. */
  readonly answers = new Map<string, Extract<BackingMessage<C>, { reason: string }>>()
  readonly #self: string
  readonly #run: string
  readonly #nextAttempt: () => number
  /** The ballots of connected peers that have been neither withdrawn nor refused, including the pledged one. */
  readonly #requests = new Map<string, Request<C>>()
  /** The peers whose `ask` or `probe` has no answer yet. */
  readonly #unanswered = new Map<string, C>()
  /** At most one of `#pledge` and `#own` is defined. */
  #pledge: (Request<C> & { isRecalled: boolean; isConnected: boolean }) | undefined
  #own: Candidacy<C> | undefined
  #askedAt = Number.NEGATIVE_INFINITY

  /** @param nextAttempt never returns a number twice in one `run` */
  constructor(self: string, run: string, nextAttempt: () => number) {
    this.#self = self
    this.#run = run
    this.#nextAttempt = nextAttempt
  }

  /** The other node that this one backs. */
  get pledge(): (Request<C> & { readonly isConnected: boolean }) | undefined {
    return this.#pledge
  }

  /** Whether there is nothing to remember. */
  get isIdle(): boolean {
    return this.#pledge === undefined && this.#own === undefined && this.#requests.size === 0
  }

  isBackedBy(peer: string): boolean {
    return this.#own?.backers.has(peer) === true
  }

  receive(peer: string, message: BackingMessage<C>): void {
    switch (message.kind) {
      case 'ask':
        // A node runs one ballot at a time, so a later one implies that it has withdrawn the earlier one.
        if (this.#pledge?.node === peer && isLater(message.ballot, this.#pledge.ballot)) this.#pledge = undefined
        this.#requests.set(peer, { node: peer, ballot: message.ballot, candidate: message.candidate })
        this.#unanswered.set(peer, message.candidate)
        break
      case 'probe':
        this.#unanswered.set(peer, message.candidate)
        break
      case 'withdraw':
        if (isSame(this.#requests.get(peer)?.ballot, message.ballot)) this.#requests.delete(peer)
        if (this.#pledge?.node === peer && isSame(this.#pledge.ballot, message.ballot)) this.#pledge = undefined
        break
      case 'back':
        if (!isSame(this.#own?.ballot, message.ballot)) break
        this.#own?.backers.add(peer)
        this.answers.delete(peer)
        break
      case 'recall':
        this.#recalled(peer, message.ballot)
        break
      default:
        this.answers.set(peer, message)
    }
  }

  connected(peer: string): void {
    if (this.#pledge?.node !== peer) return
    this.#pledge.isConnected = true
    this.#send(peer, { kind: 'recall', ballot: this.#pledge.ballot })
  }

  disconnected(peer: string): void {
    // A peer that returns may have restarted, and so forgotten its pledge.
    for (const known of [this.#requests, this.#unanswered, this.answers, this.#own?.asked, this.#own?.backers]) {
      known?.delete(peer)
    }
    if (this.#pledge?.node !== peer) return
    if (this.#pledge.candidate.isCache) this.#pledge = undefined
    else this.#pledge.isConnected = false
  }

  /** The run that this node backs has provably ended. */
  pledgeEnded(): void {
    if (this.#pledge === undefined) return
    const { ballot, node } = this.#pledge
    this.receive(node, { kind: 'withdraw', ballot })
  }

  /** Returns true if this node must found the store now. */
  advance(view: BackingView<C>, now: number): boolean {
    this.#refuse(view)
    const refusers = view.backers.filter((peer) => this.answers.get(peer)?.kind === 'refuse')
    const wantsToRun = view.state === 'unfounded' && view.mayRun
    this.#reviewCandidacy(view.state, wantsToRun && refusers.length === 0)
    if (view.state !== 'opening') this.#choose(view, wantsToRun && refusers.length === 0)
    this.#answer(view.state)

    if (view.state !== 'unfounded') this.answers.clear()
    if (!wantsToRun) return false

    const isDue = now - this.#askedAt >= ASK_INTERVAL_MS
    if (isDue) this.#askedAt = now
    if (isDue) for (const peer of refusers) this.#send(peer, { kind: 'probe', candidate: view.candidate() })
    return this.#canvass(view.backers, isDue)
  }

  #refuse(view: BackingView<C>): void {
    if (view.state === 'opening') return
    const asking = new Map(this.#unanswered)
    for (const { node, candidate } of this.#requests.values()) asking.set(node, candidate)

    for (const [peer, candidate] of asking) {
      const reason = view.state === 'founded' ? FOUNDED : view.objection(candidate)
      if (reason === undefined) continue
      // A pledge stays, because the candidate may already have used it.
      this.#requests.delete(peer)
      this.#unanswered.delete(peer)
      this.#send(peer, { kind: 'refuse', reason })
    }
  }

  #reviewCandidacy(state: BackingView<C>['state'], mayRun: boolean): void {
    const own = this.#own
    if (own === undefined) return
    if (own.phase === 'won' && state === 'founded') own.phase = 'founded'

    const isOver =
      own.phase === 'asking'
        ? !mayRun || this.#hasOlderRequest(own)
        : state === 'unopened' || (own.phase === 'founded' && state === 'unfounded' && own.candidate.isCache)
    if (isOver) this.#withdraw()
  }

  /** Backs the oldest candidate, which may be this node, or else asks a younger one to make way for it. */
  #choose(view: BackingView<C>, mayRun: boolean): void {
    const pledge = this.#pledge
    if (pledge !== undefined) {
      if (pledge.isRecalled || !pledge.isConnected || !this.#hasOlderRequest(pledge)) return
      pledge.isRecalled = true
      this.#send(pledge.node, { kind: 'recall', ballot: pledge.ballot })
      return
    }
    if (this.#own !== undefined) return

    const self = mayRun ? { node: this.#self, candidate: view.candidate() } : undefined
    if (self !== undefined && !this.#hasOlderRequest(self)) {
      const ballot = { run: this.#run, attempt: this.#nextAttempt() }
      this.#own = { ...self, ballot, asked: new Set(), backers: new Set(), phase: 'asking' }
      return
    }

    const oldest = [...this.#requests.values()].find((request) => !this.#hasOlderRequest(request))
    if (oldest === undefined) return
    this.#pledge = { ...oldest, isRecalled: false, isConnected: true }
    this.#unanswered.set(oldest.node, oldest.candidate)
  }

  #answer(state: BackingView<C>['state']): void {
    for (const peer of this.#unanswered.keys()) {
      const pledge = this.#pledge
      const isBacked = pledge?.node === peer && isSame(this.#requests.get(peer)?.ballot, pledge.ballot)
      if (isBacked && state !== 'opening') this.#send(peer, { kind: 'back', ballot: pledge.ballot })
      else this.#send(peer, { kind: 'wait', reason: state === 'opening' ? 'is still opening the store' : this.reason })
    }
    this.#unanswered.clear()
  }

  /** What this node is waiting for, as the rest of a sentence that begins with its name. */
  get reason(): string {
    const pledge = this.#pledge
    if (pledge === undefined) return this.#own === undefined ? 'has not agreed yet' : 'is creating the store itself'
    const isGone = this.activeCandidate === undefined
    return `has agreed that ${pledge.node} creates the store${isGone ? ', which it may have done' : ''}`
  }

  /** The node that this one backs, while it is connected and still asks for that. */
  get activeCandidate(): string | undefined {
    const pledge = this.#pledge
    return pledge?.isConnected && isSame(this.#requests.get(pledge.node)?.ballot, pledge.ballot)
      ? pledge.node
      : undefined
  }

  #canvass(backers: readonly string[], isDue: boolean): boolean {
    const own = this.#own
    if (own?.phase !== 'asking') return false

    const missing = backers.filter((peer) => !own.backers.has(peer))
    for (const peer of missing) {
      if (own.asked.has(peer) && !isDue) continue
      own.asked.add(peer)
      this.#send(peer, { kind: 'ask', ballot: own.ballot, candidate: own.candidate })
    }
    if (missing.length === 0) own.phase = 'won'
    return missing.length === 0
  }

  #recalled(peer: string, ballot: Ballot): void {
    if (ballot.run !== this.#run) return
    if (this.#own === undefined || !isSame(this.#own.ballot, ballot)) {
      this.#send(peer, { kind: 'withdraw', ballot })
      return
    }
    // A founder keeps its backers until it closes the store.
    this.#own.asked.add(peer)
    if (this.#own.phase === 'asking') this.#withdraw()
  }

  #withdraw(): void {
    const { asked, ballot } = this.#own as Candidacy<C>
    for (const peer of asked) this.#send(peer, { kind: 'withdraw', ballot })
    this.#own = undefined
  }

  #hasOlderRequest({ node, candidate: { openedAt } }: Omit<Request<C>, 'ballot'>): boolean {
    for (const other of this.#requests.values()) {
      if (other.candidate.openedAt === openedAt ? other.node < node : other.candidate.openedAt < openedAt) return true
    }
    return false
  }

  #send(to: string, message: BackingMessage<C>): void {
    this.outbox.push({ to, message })
  }
}

function isSame(a: Ballot | undefined, b: Ballot): boolean {
  return a?.run === b.run && a.attempt === b.attempt
}

function isLater(a: Ballot, b: Ballot): boolean {
  return a.run === b.run && a.attempt > b.attempt
}
