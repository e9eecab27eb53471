import { setMaxListeners } from 'node:events'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { ObservedNode } from '../report/observed-node.ts'
import type { Report } from '../schema/report.ts'
import { PARTS, type Part } from '../schema/requests.ts'
import { BeamClient, type BeamIdentity, describeBeam } from './beam-node.ts'
import type { KnownNode } from './known-node.ts'
import { HIDDEN_DETAILS, redactBeam, redactReport } from './redaction.ts'
import { ObserveRequestError, type ObserveRequestOptions, requestReport } from './report-client.ts'

/** The reason in the answer of a Tsunagi node that has no report service. */
export const NOT_OBSERVABLE = 'it does not report its state (observable: false)'

const REQUEST_TIMEOUT_MS = 5000
/** How long to wait before polling a node again after it rejected a request or sent an invalid response. */
const RETRY_AFTER_REJECTION_MS = 30_000

export interface PollerEvents {
  /** Whether to redact each response as it arrives; see `redaction.ts`. */
  readonly isRedacted: boolean
  /** A report has arrived; `node` already reflects it. */
  onReport(node: KnownNode, report: Report): void
  /** A BEAM node has gained or lost a link. */
  onPeerChange(node: KnownNode, peer: string, isUp: boolean): void
}

export interface PollOptions {
  readonly parts: readonly Part[]
  readonly watched: boolean
  /** The polling interval for BEAM nodes, in milliseconds. */
  readonly beamInterval: number
}

/** Requests reports from Tsunagi nodes, and the same facts by `rpc` from BEAM nodes. */
export class NodePoller {
  readonly #node: ObservedNode
  readonly #events: PollerEvents
  readonly #wallNow: () => number
  readonly #closing = new AbortController()
  /** The nodes to which a request is in flight. */
  readonly #pending = new Set<KnownNode>()
  /** When each node was last polled, on the monotonic clock. */
  readonly #requestedAt = new WeakMap<KnownNode, number>()
  /** The static properties of each BEAM node. */
  readonly #identities = new WeakMap<KnownNode, BeamIdentity>()

  constructor(node: ObservedNode, wallNow: () => number, events: PollerEvents) {
    this.#node = node
    this.#wallNow = wallNow
    this.#events = events
    // Each pending request adds a listener.
    setMaxListeners(0, this.#closing.signal)
  }

  get options(): ObserveRequestOptions {
    return { timeout: REQUEST_TIMEOUT_MS, signal: this.#closing.signal }
  }

  /**
   * Polls a node, unless it is not yet due or a request is still in flight. Resolves when the request succeeds or
   * fails, and never rejects.
   */
  async poll(known: KnownNode, options: PollOptions): Promise<void> {
    if (this.#pending.has(known) || known.state !== 'connected') return

    const now = internalsOf(this.#node).clock.now()
    const { state } = known.answer
    const isBeam = known.confirmed && known.isBeam
    const interval =
      state === 'refused' || state === 'invalid' ? RETRY_AFTER_REJECTION_MS : isBeam ? options.beamInterval : 0

    // Rounds can come slightly early.
    if (now - (this.#requestedAt.get(known) ?? Number.NEGATIVE_INFINITY) < interval * 0.9) return

    this.#pending.add(known)
    this.#requestedAt.set(known, now)
    try {
      if (isBeam || !(await this.#pollReport(known, options))) await this.#pollBeam(known)
    } catch (error) {
      if (this.#closing.signal.aborted) return
      if (!(error instanceof ObserveRequestError)) return this.#fail(known, error)
      if (error.state === 'none') return known.fail('waiting', error.message)
      // A rejection may quote the peer's error.
      const isHidden = this.#events.isRedacted && error.state !== 'late' && error.message !== NOT_OBSERVABLE
      known.fail(error.state === 'absent' ? 'refused' : error.state, isHidden ? HIDDEN_DETAILS : error.message)
    } finally {
      this.#pending.delete(known)
    }
  }

  /** Aborts pending requests. Idempotent. */
  close(): void {
    this.#closing.abort()
  }

  /** Returns false if the node has no report service, which is the case for BEAM nodes. */
  async #pollReport(known: KnownNode, { parts, watched }: PollOptions): Promise<boolean> {
    try {
      const question = { parts: known.confirmed ? parts : PARTS, ...known.reports.lastEvent, watched }
      const askedAt = this.#wallNow()
      const received = await requestReport(this.#node, known.name, question, this.options, (origin) => {
        return known.compareClocks(origin, this.#wallNow(), askedAt)
      })
      if (this.#closing.signal.aborted || known.state !== 'connected') return true
      const report = this.#events.isRedacted ? redactReport(received) : received
      known.applyReport(report, this.#wallNow())
      this.#events.onReport(known, report)
      return true
    } catch (error) {
      if (!(error instanceof ObserveRequestError) || error.state !== 'absent') throw error
      if (!internalsOf(this.#node).isOurs(atom(known.name))) return false
      throw new ObserveRequestError('refused', NOT_OBSERVABLE)
    }
  }

  async #pollBeam(known: KnownNode): Promise<void> {
    const { name } = known
    const client = new BeamClient(this.#node, name, this.options)
    const identity = (known.confirmed ? this.#identities.get(known) : undefined) ?? (await client.identify())
    const before = known.sees
    const state = await client.readState()
    if (this.#closing.signal.aborted || known.state !== 'connected') return
    this.#identities.set(known, identity)
    const description = describeBeam(name, identity, state)
    known.responded(this.#events.isRedacted ? redactBeam(description) : description, this.#wallNow())
    if (before === undefined || known.sees === undefined) return
    for (const peer of known.sees) if (!before.has(peer)) this.#events.onPeerChange(known, peer, true)
    for (const peer of before) if (!known.sees.has(peer)) this.#events.onPeerChange(known, peer, false)
  }

  /** An unexpected response must not crash this node. */
  #fail(known: KnownNode, error: unknown): void {
    internalsOf(this.#node).logger.error({ node: known.name, err: error }, `could not read the report of ${known.name}`)
    known.fail('invalid', 'its response could not be read')
  }
}
