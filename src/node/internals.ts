import { TsunagiError } from '../base/errors.ts'
import { NODE_INTERNALS } from '../base/node-argument.ts'
import { type Atom, atom, type Pid, type Term } from '../erlang/term/index.ts'
import type { LocalNode } from './local-node.ts'
import type { NodeInternals } from './node-internals.ts'

/** Returns the internals on which Tsunagi's own layers are built. No public type mentions them. */
export function internalsOf(node: Pick<LocalNode, 'name'>): NodeInternals {
  return (node as unknown as { readonly [NODE_INTERNALS]: NodeInternals })[NODE_INTERNALS]
}

/**
 * Sends a message to a named process on a peer, if that peer is connected. The message may be lost: a link that cannot
 * take it is about to close, and the sender must start over on the next one.
 */
export function notifyPeer(node: NodeInternals, from: Pid, peer: string, name: Atom, message: Term): void {
  try {
    node.linkTo(atom(peer))?.send.sendToName(from, name, message)
  } catch (error) {
    if (!(error instanceof TsunagiError)) throw error
  }
}

/** The key of a store's `StoreEngine.id`, for adapters. */
export const STORE_ID = Symbol.for('tsunagi.store-id')
