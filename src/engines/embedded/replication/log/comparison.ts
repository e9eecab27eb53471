import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import type { ReplicaOptions } from './actions.ts'
import { Fingerprints, Sketch, seedOf, type Turns } from './fingerprints.ts'
import type { CompareStep, FullTransferReason, ReplicaMessage } from './messages.ts'
import type { Table } from './table.ts'

/** Maximum number of differing entries on each side. A follower applies all of them in one turn of the event loop. */
const MAX_DIFFERENCES = 100_000
/** Beyond this share of the table, unless the differences are small, finding them costs more than it saves. */
const MAX_DIFFERING_SHARE = 0.25
const SMALL_DIFFERENCES_BYTES = 1024 * 1024
/** How much larger the next sketch is when one was too small. */
const SKETCH_GROWTH = 4
/** Entries handled per turn of the event loop, which takes a few milliseconds. */
const BATCH_ENTRIES = 16_384
/** A correct peer sends at most two steps without waiting for an answer. */
const MAX_QUEUED_STEPS = 2

/** The entries of one side that the other side lacks, by key. */
export type Differences = ReadonlyMap<string, StoredEntry>

type StepOf<Kind extends CompareStep['kind']> = Extract<CompareStep, { readonly kind: Kind }>

/** The parts of a replica that a comparison uses. */
export interface ComparisonContext {
  readonly options: ReplicaOptions
  readonly table: Table
  readonly now: number
  readonly leaderTerm: RaftTerm
  send(to: string, message: ReplicaMessage): void
}

/**
 * Finds the entries in which the tables of a leader and another node differ, so that a snapshot can leave out the
 * rest. Each side scans its table, but the traffic depends only on the number of differences.
 *
 *     leader                              follower
 *     start           vector, seed   ->
 *                                    <-   accept    vector
 *                                    <-   counted   seen, unseen
 *     sketch-request  size           ->
 *                                    <-   sketch                   (repeated until it is large enough)
 *     select          fingerprints   ->
 *                                    <-   selected  checksum
 *
 * An entry that the other side's version vector does not cover is a difference. The vectors cannot show which of the
 * remaining entries the other side has since replaced or deleted. A {@link Sketch} finds those.
 *
 * Invariant: a comparison succeeds only if the entries outside the differences have the same checksum on both sides.
 * Either table is therefore the other table, minus that side's differences, plus its own. Nothing is changed before
 * then, so either side can send `abandon` at any point, and the leader falls back to a full transfer.
 */
abstract class Comparison {
  /** Distinguishes the comparisons of one leader. */
  readonly id: number
  /** This side's differences, or why there must be a full transfer. Undefined until the comparison is over. */
  result: Differences | FullTransferReason | undefined
  protected readonly context: ComparisonContext
  protected readonly send: (step: CompareStep) => void
  readonly #queue: CompareStep[] = []
  #turns: Turns<Differences | FullTransferReason> | undefined
  #isWaiting = false

  constructor(context: ComparisonContext, id: number, send: (step: CompareStep) => void) {
    this.context = context
    this.id = id
    this.send = send
  }

  /** Whether {@link Comparison.advance} has work to do. */
  get busy(): boolean {
    return this.result === undefined && (!this.#isWaiting || this.#queue.length > 0)
  }

  receive(step: CompareStep): void {
    if (step.kind === 'abandon') this.finish(step.reason)
    else if (step.kind === 'alive' || this.result !== undefined) return
    else if (this.#queue.push(step) > MAX_QUEUED_STEPS) this.#abandon('interrupted')
  }

  /** Does one turn's work. */
  advance(): void {
    if (!this.busy || this.#turns === undefined) return
    const { done, value } = this.#turns.next()
    if (done) return typeof value === 'string' ? this.#abandon(value) : this.finish(value)
    if (this.#isWaiting && this.#queue.length > 0) this.#abandon('interrupted')
  }

  /** Starts the comparison with the entries that the table has now. */
  protected begin(run: (own: Fingerprints) => Turns<Differences | FullTransferReason>): void {
    const { options, table } = this.context
    this.#turns = run(new Fingerprints(table.values(), options.comparedPerTurn ?? BATCH_ENTRIES))
    this.advance()
  }

  /** Waits for the other side's next step. A step of any other kind ends the comparison. */
  protected *expect<Kind extends CompareStep['kind']>(...kinds: Kind[]): Turns<StepOf<Kind>> {
    this.#isWaiting = true
    while (!kinds.includes(this.#queue[0]?.kind as Kind)) yield
    this.#isWaiting = false
    return this.#queue.shift() as StepOf<Kind>
  }

  #abandon(reason: FullTransferReason): void {
    this.send({ kind: 'abandon', reason })
    this.finish(reason)
  }

  protected finish(result: Differences | FullTransferReason): void {
    this.result = result
    this.#turns = undefined
  }
}

/** The leader's side of a {@link Comparison}, which sizes the sketches and verifies the result. */
export class LeaderComparison extends Comparison {
  #aliveSentAt: number

  /**
   * Compares the table as it is now. Returns undefined if it is small enough to transfer in full, or the peer is empty.
   *
   * @param id the ID of a snapshot that was taken at the same moment
   * @param isEmpty the peer has not applied any entry
   */
  static start(context: ComparisonContext, id: number, peer: string, isEmpty: boolean): LeaderComparison | undefined {
    const { options, table } = context
    if (isEmpty || table.bytes < options.minComparedBytes) return undefined

    const comparison = new LeaderComparison(context, id, peer)
    comparison.begin((own) => comparison.#run(own))
    return comparison
  }

  private constructor(context: ComparisonContext, id: number, peer: string) {
    super(context, id, (step) => context.send(peer, { kind: 'compare', term: context.leaderTerm, id, step }))
    this.#aliveSentAt = context.now
  }

  /** Also keeps both sides from timing out during a long scan. */
  override advance(): void {
    super.advance()
    const { now, options } = this.context
    if (this.result !== undefined || now - this.#aliveSentAt < options.heartbeat) return
    this.#aliveSentAt = now
    this.send({ kind: 'alive' })
  }

  protected override finish(result: Differences | FullTransferReason): void {
    if (this.result === undefined) super.finish(result)
  }

  *#run(own: Fingerprints): Turns<Differences | FullTransferReason> {
    const { options, table } = this.context
    const maxBytes = Math.max(SMALL_DIFFERENCES_BYTES, table.bytes * MAX_DIFFERING_SHARE)
    const isTooDifferent = (): boolean => own.differences.size > MAX_DIFFERENCES || own.differingBytes > maxBytes
    const seed = seedOf(options.client, this.id)
    this.send({ kind: 'start', vector: table.vector.copy(), seed })

    const { vector } = yield* this.expect('accept')
    yield* own.scan(vector, seed, MAX_DIFFERENCES)
    if (isTooDifferent()) return 'different'

    const prefixes = yield* this.#findUnshared(own, yield* this.expect('counted'))
    if (typeof prefixes === 'string') return prefixes
    this.send({ kind: 'select', prefixes })
    const checksum = yield* own.select(prefixes)
    if (isTooDifferent()) return 'different'

    const selected = yield* this.expect('selected')
    return selected.checksum === checksum ? own.differences : 'checksum'
  }

  /** Finds the fingerprints of the entries that both sides have seen, but only one still has. */
  *#findUnshared(own: Fingerprints, theirs: StepOf<'counted'>): Turns<Int32Array | FullTransferReason> {
    // The counts give the exact number if only one side has changed. Otherwise, assume that new entries replaced old ones.
    const atLeast = Math.abs(own.seen - theirs.seen)
    if (atLeast > MAX_DIFFERENCES) return 'different'
    const estimate = atLeast + 2 * Math.min(own.differences.size, theirs.unseen)

    for (let wanted = Math.max(16, estimate); ; wanted *= SKETCH_GROWTH) {
      const capacity = Math.min(wanted, 2 * MAX_DIFFERENCES)
      this.send({ kind: 'sketch-request', capacity })
      const { words } = yield* this.expect('sketch')
      if (words.length !== Sketch.wordsFor(capacity)) return 'interrupted'

      const sketch = new Sketch(words)
      yield* own.addTo(sketch)
      const prefixes = sketch.drain()
      if (prefixes !== undefined) return prefixes
      if (capacity === 2 * MAX_DIFFERENCES || capacity > SKETCH_GROWTH * (own.seen + theirs.seen)) return 'different'
    }
  }
}

/** The other node's side of a {@link Comparison}. */
export class FollowerComparison extends Comparison {
  readonly #compared: Version

  /** @param hasDiverged whether this node is known to have applied entries of another history */
  constructor(context: ComparisonContext, leader: string, id: number, start: StepOf<'start'>, hasDiverged: boolean) {
    super(context, id, (step) => context.send(leader, { kind: 'compare-reply', id, step }))
    this.#compared = context.table.lastApplied
    this.begin((own) => this.#run(own, start, hasDiverged))
  }

  /** Whether the comparison has failed, or the table has changed since it began. */
  get isVoid(): boolean {
    // Identity: an installed snapshot replaces the object, even if the version is equal.
    return typeof this.result === 'string' || this.context.table.lastApplied !== this.#compared
  }

  /** This node's differences, if the comparison has succeeded and still applies. */
  get differences(): Differences | undefined {
    return this.isVoid ? undefined : (this.result as Differences | undefined)
  }

  override receive(step: CompareStep): void {
    if (step.kind === 'alive') this.send(step)
    super.receive(step)
  }

  *#run(own: Fingerprints, start: StepOf<'start'>, hasDiverged: boolean): Turns<Differences | FullTransferReason> {
    const { table } = this.context
    if (table.size === 0) return 'empty'
    if (hasDiverged) return 'unrelated'
    this.send({ kind: 'accept', vector: table.vector.copy() })

    yield* own.scan(start.vector, start.seed, MAX_DIFFERENCES)
    if (own.differences.size > MAX_DIFFERENCES) return 'different'
    this.send({ kind: 'counted', seen: own.seen, unseen: own.differences.size })

    let step = yield* this.expect('sketch-request')
    for (;;) {
      if (step.capacity > 2 * MAX_DIFFERENCES) return 'interrupted'
      const sketch = new Sketch(new Int32Array(Sketch.wordsFor(step.capacity)))
      yield* own.addTo(sketch)
      this.send({ kind: 'sketch', words: sketch.words })

      const next = yield* this.expect('sketch-request', 'select')
      if (next.kind === 'select') return yield* this.#select(own, next.prefixes)
      step = next
    }
  }

  *#select(own: Fingerprints, prefixes: Int32Array): Turns<Differences | FullTransferReason> {
    const checksum = yield* own.select(prefixes)
    if (own.differences.size > MAX_DIFFERENCES) return 'different'
    this.send({ kind: 'selected', checksum })
    return own.differences
  }
}
