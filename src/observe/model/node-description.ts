// The common form for responses from Tsunagi and BEAM nodes. It holds no state.
import type { LinkView, NodeProcesses, NodeView } from '../schema/view.ts'

/**
 * The part of a {@link NodeView} that the node itself reports. `visibility` is null for BEAM nodes, which don't report
 * theirs.
 */
export type NodeFacts = Omit<NodeView, 'name' | 'self' | 'state' | 'since' | 'left' | 'answer' | 'seenBy'>

export const UNKNOWN_FACTS: NodeFacts = {
  runtime: 'unknown',
  version: null,
  versions: {},
  visibility: null,
  startedAt: null,
  creation: null,
  eventLoop: null,
  memory: null,
  cpu: null,
  processes: null,
  os: null,
  supplies: [],
  listening: null,
  servesEpmd: null,
  certificates: [],
  traffic: null,
  actions: false,
}

/** What a response from either kind of node says about it. */
export interface NodeDescription {
  /** Omitted facts are unknown. */
  readonly facts: Partial<NodeFacts>
  readonly links: readonly LinkView[]
  /** Undefined keeps the previous value. */
  readonly processes: NodeProcesses | undefined
}
