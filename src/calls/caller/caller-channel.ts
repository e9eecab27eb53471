import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { CallDeadlines } from '../../erlang/process/call-deadlines.ts'
import type { Atom } from '../../erlang/term/index.ts'
import type { CallTransport } from '../protocol/transport.ts'
import type { WireMessage } from '../protocol/wire.ts'
import type { OutlierDetector } from './outliers.ts'

/** An outgoing call that is waiting for replies. */
export interface TrackedCall {
  /** The node that the replies must come from. */
  readonly node: Atom | undefined
  receive(message: WireMessage, bytes: number): void
  disconnected(): void
  fail(error: unknown): void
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
  /** Routes the replies with an id to `call`, and returns the id. The default is the id for a new attempt. */
  track(call: TrackedCall, id?: number): number
  untrack(id: number): void
}
