import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { CallDeadlines } from '../../erlang/process/call-deadlines.ts'
import type { Atom } from '../../erlang/term/index.ts'
import type { CallTransport } from '../protocol/transport.ts'
import type { WireMessage } from '../protocol/wire.ts'
import type { OutlierDetector } from './outliers.ts'

/** One sending of a call, which is waiting for replies. */
export interface Attempt {
  /** Identifies the attempt in messages. */
  readonly id: number
  /** The node that the replies must come from. */
  readonly node: Atom
  readonly call: {
    receive(attempt: Attempt, message: WireMessage, bytes: number): void
    disconnected(attempt: Attempt): void
    fail(error: unknown): void
  }
}

/** The half of a node's `CallChannel` that outgoing calls use. */
export interface CallerChannel {
  readonly core: NodeCore
  readonly transport: CallTransport
  readonly deadlines: CallDeadlines
  readonly outliers: OutlierDetector
  readonly isLeaving: boolean
  readonly isClosed: boolean
  /** The number of unsettled calls that were made before the node started leaving. Each call counts itself. */
  callsToDrain: number
  /** Makes an attempt with a new id, whose replies go to `call`. */
  track(node: Atom, call: Attempt['call']): Attempt
  untrack(id: number): void
}
