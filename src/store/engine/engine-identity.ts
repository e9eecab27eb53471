// A store on a server engine tells its peers where it keeps its data, with the message
//
//   {tsunagi_store, engine, Json}
//
// where `Json` is a binary that holds an `EngineIdentity`.
import { atom, type Term } from '../../erlang/term/index.ts'

export const STORE_TAG = atom('tsunagi_store')
export const ANNOUNCEMENT = atom('engine')

/** Where a node keeps a store. */
export interface EngineIdentity {
  readonly engine: string
  /** The server's address, without credentials. */
  readonly server?: string | undefined
  /** The id that is stored in the server, once it is known. */
  readonly serverId?: string | undefined
  /** The sender's store works, but does not list the receiver among its nodes. */
  readonly lacksReceiver?: boolean
}

export const EMBEDDED_IDENTITY: EngineIdentity = { engine: 'mesh' }

const MAX_IDENTITY_BYTES = 4096
const MISMATCH_ADVICE = 'Give all nodes the same `stores` option or TSUNAGI_STORE'

export function packIdentity(identity: EngineIdentity): Uint8Array {
  return Buffer.from(JSON.stringify(identity))
}

/** Returns undefined for a malformed announcement. */
export function unpackIdentity(bytes: Term): EngineIdentity | undefined {
  if (!(bytes instanceof Uint8Array) || bytes.length > MAX_IDENTITY_BYTES) return undefined
  try {
    const { engine, server, serverId, lacksReceiver } = JSON.parse(Buffer.from(bytes).toString())
    const isValid = [engine, server ?? '', serverId ?? ''].every((it) => typeof it === 'string')
    if (!isValid) return undefined
    return {
      engine,
      server: server ?? undefined,
      serverId: serverId ?? undefined,
      lacksReceiver: lacksReceiver === true,
    }
  } catch {
    return undefined
  }
}

/**
 * Explains why a peer does not share the store, or returns undefined if it may. Addresses are not compared, because one
 * server can have several, for example behind a pooler.
 */
export function describeMismatch(own: EngineIdentity, peer: EngineIdentity): string | undefined {
  if (own.engine !== peer.engine) {
    return `it uses the ${describeEngine(peer)}, and this node the ${describeEngine(own)}. ${MISMATCH_ADVICE}`
  }

  const areKnown = own.serverId !== undefined && peer.serverId !== undefined
  if (!areKnown || own.serverId === peer.serverId) return undefined
  const difference = `its ${describeEngine(peer)} holds different data than this node's ${describeEngine(own)}`
  // A flush gives the store a new id, which each node learns in its own time.
  const flush = own.server === peer.server ? 'If the server was just emptied, this ends by itself. Otherwise: ' : ''
  return `${difference}. ${flush}${MISMATCH_ADVICE}`
}

/** Whether a peer was excluded for a reason that {@link describeMismatch} gave. */
export function isMismatch(reason: string): boolean {
  return reason.endsWith(MISMATCH_ADVICE)
}

/** Explains why a peer does not share the store although both servers have the same id. */
export function describeCopy(own: EngineIdentity, peer: EngineIdentity): string {
  return (
    `its ${describeEngine(peer)} and this node's ${describeEngine(own)} are separate copies, as after a restore to a ` +
    'new server, so locks and writes are not shared. Restart the nodes that use the outdated server'
  )
}

function describeEngine({ engine, server }: EngineIdentity): string {
  return server === undefined ? `${engine} engine` : `${engine} engine at ${server}`
}
