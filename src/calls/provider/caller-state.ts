import { type Deferred, deferred } from '../../base/wait.ts'
import type { Link } from '../../erlang/link/link.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { Atom } from '../../erlang/term/index.ts'
import { IdMap } from '../protocol/id-map.ts'
import type { CallTransport } from '../protocol/transport.ts'
import { ASK_TIME } from '../protocol/wire.ts'
import type { ServedCalls } from './served-calls.ts'

/** A call that seems to have been under way for this long may instead show that the clocks have drifted. */
const MAX_UNCHECKED_DELAY_MS = 100

/** The calls from one node, for as long as its connection lasts. */
export class CallerState<Call> {
  readonly core: NodeCore
  readonly transport: CallTransport
  readonly served: ServedCalls
  readonly node: Atom
  /** A canceled call stays here until its method returns, so that it still counts toward the limit. */
  readonly calls = new IdMap<Call>()
  /** How many of the calls are open streams. They have their own limit, so that they never block other calls. */
  streams = 0
  lastId = 0
  /** Undefined for local calls. */
  readonly #link: Link | undefined
  /** The replies and new calls that wait for room on the connection, in order. */
  readonly #backlog: (() => void)[] = []
  /** This node's monotonic clock minus the caller's, plus at most the shortest delay of a message. */
  #clockOffset: number
  #askedTimeAt: number | undefined
  #catchingUp: Deferred<void> | undefined

  constructor(served: ServedCalls, transport: CallTransport, node: Atom) {
    this.served = served
    this.core = served.core
    this.transport = transport
    this.node = node
    this.#link = this.core.peers.linkTo(node)
    this.#clockOffset = node === this.core.self ? 0 : Number.POSITIVE_INFINITY
  }

  // Deadlines. A timeout that started on arrival would ignore the time that a call has spent in the sockets of a busy
  // node, and wall clocks may disagree. So the callee estimates the offset between the two monotonic clocks, as in
  // Cristian's algorithm: every message gives an upper bound, and a round trip gives a lower bound.

  /** Converts the time at which the caller made a call to this node's clock. */
  toLocalTime(startedAt: number, now: number): number {
    const offset = now - startedAt
    if (offset < this.#clockOffset) this.#clockOffset = offset
    else if (offset > this.#clockOffset + MAX_UNCHECKED_DELAY_MS) this.askTime()
    return startedAt + this.#clockOffset
  }

  askTime(): void {
    if (this.#askedTimeAt !== undefined || this.#link === undefined) return
    this.#askedTimeAt = this.core.options.clock.now()
    this.transport.notify(this.node, [ASK_TIME, 0])
  }

  /** Handles a `time` message. */
  receiveTime(time: number): void {
    if (this.#askedTimeAt === undefined) return
    const [lowest, highest] = [this.#askedTimeAt - time, this.core.options.clock.now() - time]
    if (this.#clockOffset < lowest || this.#clockOffset > highest) this.#clockOffset = highest
    this.#askedTimeAt = undefined
    this.stopCatchingUp()
  }

  /** Holds new calls back for one round trip, so that the `cancel` messages that were delayed with them arrive first. */
  catchUp(): void {
    if (this.#link === undefined) return
    this.#catchingUp ??= deferred()
    this.askTime()
  }

  stopCatchingUp(): void {
    this.#catchingUp?.resolve()
    this.#catchingUp = undefined
  }

  // Backpressure

  /** Whether replies must wait. Half of `limits.linkMax` is left to other senders, which cannot wait. */
  get isCongested(): boolean {
    const sender = this.#link?.send
    return sender?.full === true && sender.queuedBytes > this.core.options.limits.linkMax / 2
  }

  /** Whether new calls must wait, so that they neither add to the waiting replies nor overtake earlier calls. */
  get hasBacklog(): boolean {
    return this.#backlog.length > 0 || this.#catchingUp !== undefined
  }

  /** Calls `work`, which must not throw, when the connection has room or has closed. */
  defer(work: () => void): void {
    if (this.#backlog.push(work) === 1) void this.#flush()
  }

  async #flush(): Promise<void> {
    while (this.#backlog.length > 0) {
      const obstacle = this.#catchingUp?.promise ?? this.transport.whenWritable(this.node)
      if (obstacle !== undefined) await obstacle
      else {
        this.#backlog[0]?.()
        this.#backlog.shift()
      }
    }
  }
}
